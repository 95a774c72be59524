package dev.lockstep.cluster.simulation.etcd;

import dev.lockstep.cluster.access.ClusterKey;
import dev.lockstep.cluster.access.HostKeys;
import dev.lockstep.cluster.access.JoinToken;
import dev.lockstep.cluster.access.KeyFiles;
import dev.lockstep.cluster.access.KeyRing;
import dev.lockstep.cluster.access.VolumeKey;
import dev.lockstep.cluster.call.Connection;
import dev.lockstep.cluster.etcd.EtcdMember;
import dev.lockstep.cluster.host.HostConfig;
import dev.lockstep.cluster.keys.KeyCalls;
import dev.lockstep.cluster.setup.AddressChange;
import dev.lockstep.cluster.simulation.Simulator;
import dev.lockstep.colo.arbiter.ArbiterOptions;
import dev.lockstep.nbd.Address;
import dev.lockstep.runtime.Time;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.StandardCopyOption;
import java.time.Duration;
import java.util.Arrays;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Set;
import java.util.TreeMap;
import java.util.stream.Collectors;

/// The keys and the configuration of the simulated hosts.
///
/// Each host has a real key file. Its certificates are empty files: a member of an etcd that `cluster init` has
/// configured trusts the keys that its host had when the member started.
public final class SimulatedKeys {
    private static final int LISTEN_PORT = 10900;
    private static final Duration RESTART_TIME = Duration.ofSeconds(1);
    private static final Duration TOKEN_VALIDITY = Duration.ofHours(1);

    private final SimulatedEtcd etcd;
    private final Path directory;
    private final Map<String, KeyRing> rings = new TreeMap<>();

    /// The keys that each host had when its member of etcd started.
    private final Map<String, KeyRing> trusted = new TreeMap<>();

    private final Map<String, AddressChange.Settings> addresses = new TreeMap<>();

    /// The members of etcd that each host's `cluster join` has listed.
    private final Map<String, List<Address>> invited = new TreeMap<>();

    /// Generates a key, and gives it to some hosts.
    ///
    /// @param directory receives a subdirectory for each host
    public SimulatedKeys(SimulatedEtcd etcd, Path directory, List<String> hosts) throws IOException {
        this.etcd = etcd;
        this.directory = directory;
        KeyRing first = new KeyRing(ClusterKey.generate(), null);
        for (String host : hosts) {
            write(host, first);
            trusted.put(host, first);
            invited.put(host, etcd.options().members());
        }
        if (etcd.isManaged) {
            etcd.setTrust(this::isTrustedByMember);
            etcd.topology.onChange(
                    () -> trusted.replaceAll((host, known) -> etcd.topology.connects(host, host) ? known : ring(host)));
        }
    }

    /// Returns the configuration that the service of a host reads when it starts. Its TCP addresses have the
    /// host's name.
    public HostConfig config(
            String host,
            Path pool,
            long capacityBytes,
            Address export,
            Duration heartbeatTimeout,
            Duration replaceAfter)
            throws IOException {
        HostKeys keys = new HostKeys(files(host), new Installer(host));
        AddressChange.Settings own = addresses(host);
        return new HostConfig(
                host,
                "",
                pool,
                capacityBytes,
                export,
                own.listen(),
                own.monitor(),
                own.former(),
                null,
                new ArbiterOptions(
                        own.etcd() == null
                                ? Objects.requireNonNull(invited.get(host))
                                : List.copyOf(own.etcd().members()),
                        null,
                        null,
                        certificates(host),
                        null),
                keys.tls(),
                false,
                keys.ring().current().fingerprint(),
                heartbeatTimeout,
                replaceAfter,
                keys);
    }

    /// Returns the addresses in a host's files.
    public AddressChange.Settings addresses(String host) {
        return addresses.getOrDefault(
                host, new AddressChange.Settings(new Address.Tcp(host, LISTEN_PORT), List.of(), null, null));
    }

    public void setAddresses(String host, AddressChange.Settings next) {
        addresses.put(host, next);
    }

    /// Whether a host accepts a new connection from another.
    public boolean accepts(String server, String client) {
        KeyRing accepted = ring(server);
        KeyRing offered = ring(client);
        return accepted.equals(offered)
                || Arrays.equals(accepted.secret(offered.identity()), offered.secret(offered.identity()));
    }

    /// Returns the failure of a connection that is not accepted.
    public static IOException rejection(Address server) {
        return new IOException("TLS handshake with %s failed: the pre-shared keys differ".formatted(server));
    }

    /// Does what `cluster invite` on one host and `cluster join` do for the keys of another, which is new or has
    /// missed a rotation. A service that is running notices the new key.
    ///
    /// @param toInviter a connection that needs no key
    public void join(String host, String inviter, Connection toInviter) throws IOException, InterruptedException {
        JoinToken token = JoinToken.issue(ring(inviter).current(), Time.now().plus(TOKEN_VALIDITY));
        String key = toInviter
                .call(KeyCalls.REDEEM, new KeyCalls.Redeem(token.text()))
                .key();
        write(host, new KeyRing(ClusterKey.parse(key), null));
        invited.put(host, etcd.options().members());
        restartMember(host);
    }

    /// Does what `cluster add-etcd` does on a host after its service has added the member.
    public void startMember(String host) throws IOException {
        etcd.startMember(host);
        write(host, ring(host));
        restartMember(host);
    }

    private KeyRing ring(String host) {
        return Objects.requireNonNull(rings.get(host), host);
    }

    /// Each end needs the authority of the other's certificate, which a member reads again at each handshake.
    private boolean isTrustedByMember(String client, String member) {
        KeyRing offered = rings.get(client);
        KeyRing authorities = trusted.get(member);
        return offered == null
                || (authorities != null
                        && authorities.all().contains(offered.current())
                        && offered.all().contains(ring(member).current()));
    }

    private Path certificates(String host) {
        return directory.resolve(host).resolve(etcd.isManaged ? EtcdMember.DIRECTORY : "certificates");
    }

    private KeyFiles files(String host) {
        return new KeyFiles(
                directory.resolve(host).resolve(KeyRing.FILE),
                etcd.isManaged ? certificates(host) : null,
                addresses(host).listen().host(),
                null,
                null);
    }

    private void write(String host, KeyRing ring) throws IOException {
        Files.createDirectories(certificates(host));
        Files.writeString(certificates(host).resolve("client-cert.pem"), "");
        if (etcd.hasMemberOn(host)) {
            Files.writeString(certificates(host).resolve("server-key.pem"), "");
        }
        // The service notices the new inode, even if the time and the size are the same.
        Path next = Files.writeString(directory.resolve(host).resolve("next"), ring.text());
        Files.move(next, files(host).keyFile(), StandardCopyOption.REPLACE_EXISTING);
        rings.put(host, ring);
        etcd.elect();
    }

    public void restartMember(String host) {
        etcd.bind(host, addresses(host).listen().host());
        trusted.put(host, ring(host));
        etcd.setStopped(host, true);
        Simulator.Timer _ = Simulator.current().after(RESTART_TIME, () -> etcd.setStopped(host, false));
    }

    /// Replaces the helper that runs as root.
    private final class Installer implements HostKeys.Installer {
        @Override
        public void install(VolumeKey key) {
            throw new UnsupportedOperationException("the simulation does not model encryption");
        }

        private final String host;

        Installer(String host) {
            this.host = host;
        }

        @Override
        public void install(KeyRing ring) throws IOException {
            write(host, ring);
        }

        @Override
        public boolean restartEtcd() {
            restartMember(host);
            return true;
        }

        @Override
        public Set<String> trustedKeys(Address member) {
            return etcd.listens(host)
                    ? Objects.requireNonNull(trusted.get(host)).all().stream()
                            .map(ClusterKey::fingerprint)
                            .collect(Collectors.toSet())
                    : Set.of();
        }
    }
}
