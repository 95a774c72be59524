package dev.lockstep.cluster.setup;

import dev.lockstep.block.text.TextFile;
import dev.lockstep.cluster.access.ClusterKey;
import dev.lockstep.cluster.access.KeyFiles;
import dev.lockstep.cluster.access.KeyRing;
import dev.lockstep.cluster.access.SetupFiles;
import dev.lockstep.cluster.etcd.EtcdMember;
import dev.lockstep.nbd.Address;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.stream.Collectors;
import org.jspecify.annotations.Nullable;

/// An etcd cluster that `cluster init` and `cluster join` configure on some of the hosts.
///
/// @param members the client addresses; the peer port of each member is the next one
public record ManagedEtcd(List<Address.Tcp> members) {
    public static final int CLIENT_PORT = 2379;

    /// Set on a renumbered host: the members in another network connect from addresses that their certificates lack.
    private static final String SKIP_SOURCE_CHECK = "EXPERIMENTAL_PEER_SKIP_CLIENT_SAN_VERIFICATION";

    public static ManagedEtcd of(List<EtcdMember> members) {
        return new ManagedEtcd(members.stream().map(EtcdMember::address).toList());
    }

    /// Returns the file with a member's settings, as environment variables.
    ///
    /// @param directory the directory of the host's configuration
    public static Path settingsFile(Path directory) {
        return directory.resolve(EtcdMember.DIRECTORY).resolve("etcd.env");
    }

    /// Returns the value of `--etcd-hosts`.
    public String hosts() {
        return members.stream()
                .map(member -> member.port() == CLIENT_PORT ? member.host() : member.toString())
                .collect(Collectors.joining(","));
    }

    /// Returns the value of `--etcd`.
    public String url() {
        return members.stream().map(Address.Tcp::toString).collect(Collectors.joining(",", "etcd://", ""));
    }

    /// Returns the member at an IP address.
    public Optional<Address.Tcp> memberAt(String address) {
        return members.stream().filter(member -> member.host().equals(address)).findFirst();
    }

    /// Writes the certificate and the settings of this host's member.
    ///
    /// @param directory the directory of the host's configuration; its path has no single quote
    /// @param id the ID with which the member was added to a running etcd; null for a founding member
    public void writeMember(SetupFiles files, Path directory, ClusterKey key, Address.Tcp self, @Nullable String id)
            throws IOException {
        boolean isService = SystemServices.manages(directory);
        Path certificates = directory.resolve(EtcdMember.DIRECTORY);
        SystemServices.keyFiles(directory.resolve(KeyRing.FILE), certificates, self.host())
                .writeMember(files, key);
        files.write(
                settingsFile(directory),
                settings(self, key, id, certificates, isService ? SystemServices.ETCD_DATA : certificates));
    }

    private String settings(Address.Tcp self, ClusterKey key, @Nullable String id, Path certificates, Path data) {
        // A new cluster or a new member must not open the data of an earlier one on the same host.
        String cluster = "lockstep-" + key.fingerprint();
        Map<String, Object> values = addressSettings(self);

        values.put("DATA_DIR", data.resolve(id == null ? cluster : cluster + "-" + id));

        values.put("INITIAL_CLUSTER_STATE", id == null ? "new" : "existing");
        values.put("INITIAL_CLUSTER_TOKEN", cluster);
        if (Files.exists(certificates.resolve(KeyFiles.SOURCES))) {
            values.put(SKIP_SOURCE_CHECK, true);
        }
        values.put("AUTO_COMPACTION_RETENTION", "24h");
        for (String prefix : List.of("", "PEER_")) {
            values.put(prefix + "CERT_FILE", certificates.resolve("server-cert.pem"));
            values.put(prefix + "KEY_FILE", certificates.resolve("server-key.pem"));
            values.put(prefix + "TRUSTED_CA_FILE", certificates.resolve("ca-cert.pem"));
            values.put(prefix + "CLIENT_CERT_AUTH", true);
        }
        return format(values);
    }

    private Map<String, Object> addressSettings(Address.Tcp self) {
        Map<String, Object> values = new LinkedHashMap<>();
        values.put("NAME", name(self));
        values.put("LISTEN_CLIENT_URLS", "https://" + self);
        values.put("ADVERTISE_CLIENT_URLS", "https://" + self);
        values.put("LISTEN_PEER_URLS", peerUrl(self));
        values.put("INITIAL_ADVERTISE_PEER_URLS", peerUrl(self));
        values.put(
                "INITIAL_CLUSTER",
                members.stream()
                        .map(member -> name(member) + "=" + peerUrl(member))
                        .collect(Collectors.joining(",")));
        return values;
    }

    /// Replaces the addresses in the settings of this host's member, and keeps its data directory and all other lines.
    public void renumberMember(SetupFiles files, Path directory, Address.Tcp self) throws IOException {
        Map<String, Object> values = addressSettings(self);
        values.put(SKIP_SOURCE_CHECK, true);
        String kept = TextFile.read(settingsFile(directory)).lines().stream()
                .map(line -> line.text() + "\n")
                .filter(line -> values.keySet().stream().noneMatch(key -> line.startsWith("ETCD_" + key + "=")))
                .collect(Collectors.joining());
        files.write(settingsFile(directory), format(values) + kept);
    }

    /// Returns whether the settings of this host's member have an address.
    public static boolean isConfiguredAt(Path directory, Address.Tcp self) throws IOException {
        return TextFile.read(settingsFile(directory))
                .lenientText()
                .contains(format(Map.of("LISTEN_PEER_URLS", peerUrl(self))));
    }

    private static String format(Map<String, Object> values) {
        return values.entrySet().stream()
                .map(each -> "ETCD_%s='%s'\n".formatted(each.getKey(), each.getValue()))
                .collect(Collectors.joining());
    }

    private static String name(Address.Tcp member) {
        return "lockstep-" + member.host();
    }

    private static String peerUrl(Address.Tcp member) {
        return "https://" + new Address.Tcp(member.host(), member.port() + 1);
    }
}
