package dev.lockstep.cli.cluster;

import dev.lockstep.cli.common.OptionFile;
import dev.lockstep.cli.common.UsageError;
import dev.lockstep.nbd.Address;
import java.nio.file.Path;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.stream.Collectors;
import java.util.stream.Stream;

/// An etcd cluster that `cluster init` and `cluster join` configure on some of the hosts.
///
/// @param members the client addresses; the peer port of each member is the next one
record ManagedEtcd(List<Address.Tcp> members) {
    /// The name of the directory of the certificates and of etcd's settings, beside the host's configuration.
    static final String DIRECTORY = "cluster.etcd";

    /// The name of the file with etcd's settings, as environment variables.
    static final String SETTINGS = "etcd.env";

    private static final int CLIENT_PORT = 2379;

    /// Parses the value of `--etcd-hosts`.
    static ManagedEtcd parse(String text) {
        List<Address.Tcp> members = Stream.of(text.split(",", -1))
                .map(String::strip)
                .map(each -> HostAddress.parse("--etcd-hosts", each, CLIENT_PORT))
                .toList();
        if (members.stream().map(Address.Tcp::host).distinct().count() != members.size()) {
            throw new UsageError("--etcd-hosts names a host twice");
        }
        if (members.size() % 2 == 0) {
            throw new UsageError(
                    "--etcd-hosts has %d addresses, but etcd needs a majority of its members; name 3 or 5 hosts, or 1 for a trial"
                            .formatted(members.size()));
        }
        return new ManagedEtcd(members);
    }

    /// Returns the value of `--etcd-hosts`.
    String hosts() {
        return members.stream()
                .map(member -> member.port() == CLIENT_PORT ? member.host() : member.toString())
                .collect(Collectors.joining(","));
    }

    /// Returns the value of `--etcd`.
    String url() {
        return members.stream().map(Address.Tcp::toString).collect(Collectors.joining(",", "etcd://", ""));
    }

    /// Returns the member at an IP address.
    Optional<Address.Tcp> memberAt(String address) {
        return members.stream().filter(member -> member.host().equals(address)).findFirst();
    }

    /// Returns the settings of one member.
    ///
    /// @param certificates the directory of its certificates
    /// @param data the parent of its data directory
    String settings(Address.Tcp self, ClusterKey key, Path certificates, Path data) {
        // A new cluster on the same hosts must not open the data of an earlier one.
        String cluster = "lockstep-" + key.fingerprint();
        Map<String, Object> values = new LinkedHashMap<>();
        values.put("NAME", name(self));
        values.put("DATA_DIR", data.resolve(cluster));
        values.put("LISTEN_CLIENT_URLS", "https://" + self);
        values.put("ADVERTISE_CLIENT_URLS", "https://" + self);
        values.put("LISTEN_PEER_URLS", peerUrl(self));
        values.put("INITIAL_ADVERTISE_PEER_URLS", peerUrl(self));
        values.put(
                "INITIAL_CLUSTER",
                members.stream()
                        .map(member -> name(member) + "=" + peerUrl(member))
                        .collect(Collectors.joining(",")));
        values.put("INITIAL_CLUSTER_TOKEN", cluster);
        values.put("AUTO_COMPACTION_RETENTION", "24h");
        for (String prefix : List.of("", "PEER_")) {
            values.put(prefix + "CERT_FILE", certificates.resolve("server-cert.pem"));
            values.put(prefix + "KEY_FILE", certificates.resolve("server-key.pem"));
            values.put(prefix + "TRUSTED_CA_FILE", certificates.resolve("ca-cert.pem"));
            values.put(prefix + "CLIENT_CERT_AUTH", true);
        }
        return values.entrySet().stream()
                .map(each -> "ETCD_%s=%s\n".formatted(each.getKey(), OptionFile.quote(each.getValue())))
                .collect(Collectors.joining());
    }

    private String name(Address.Tcp member) {
        return "lockstep" + (members.indexOf(member) + 1);
    }

    private static String peerUrl(Address.Tcp member) {
        return "https://" + new Address.Tcp(member.host(), member.port() + 1);
    }
}
