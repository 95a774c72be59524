package dev.lockstep.cli.cluster;

import dev.lockstep.cli.common.ClusterOption;
import dev.lockstep.cli.common.OptionFile;
import dev.lockstep.cli.common.ServerConfig;
import dev.lockstep.cli.common.UsageError;
import dev.lockstep.cli.server.SocketAccess;
import dev.lockstep.cluster.ClusterClient;
import dev.lockstep.cluster.access.KeyFiles;
import dev.lockstep.cluster.access.KeyRing;
import dev.lockstep.cluster.catalog.HostRecord;
import dev.lockstep.cluster.etcd.EtcdMember;
import dev.lockstep.cluster.host.HostConfig;
import dev.lockstep.cluster.setup.HostSettings;
import dev.lockstep.cluster.setup.ManagedEtcd;
import dev.lockstep.cluster.setup.SystemServices;
import dev.lockstep.nbd.Address;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;
import java.util.Set;
import java.util.stream.Collectors;
import org.jspecify.annotations.Nullable;
import picocli.CommandLine.Mixin;
import picocli.CommandLine.Option;

/// The options of `cluster init` and `cluster join`, and the configuration of the host that follows from them.
final class SetupOptions {
    static final int PORT_DEFAULT = 10_900;

    private static final int METRICS_OFFSET = 3;
    private static final Path HOST_NAME = Path.of("/proc/sys/kernel/hostname");

    @Option(
            names = "--etcd-hosts",
            paramLabel = "IP,IP,IP",
            description =
                    "Configure Debian's etcd on these hosts, with TLS, instead of using an existing one (--etcd)."
                            + " Each must run `cluster init` or `cluster join`. They use the ports 2379 and 2380, or with IP:PORT that port and the next.")
    private @Nullable String etcdHosts;

    @Mixin
    private EtcdOptions etcd = new EtcdOptions();

    @Option(
            names = "--name",
            paramLabel = "NAME",
            description = "This host's name in the cluster. Default: its host name, up to the first dot.")
    private @Nullable String name;

    @Option(
            names = "--address",
            paramLabel = "IP[:PORT]",
            description =
                    "The address at which the other hosts reach this one. It uses PORT and the next two, and serves its status"
                            + " page on PORT + 3 of 127.0.0.1. Default: its entry in --etcd-hosts, or else its address on the route to the others; port "
                            + PORT_DEFAULT + ".")
    private @Nullable String address;

    @Option(
            names = "--pool",
            paramLabel = "DIR",
            description =
                    "The directory for this host's replicas. It is created if necessary. Default: /var/lib/lockstep/pool.")
    private @Nullable Path pool;

    @Mixin
    private PlacementOptions placement = new PlacementOptions();

    /// Whether the members of etcd are those of a running cluster, which may have lost some since it was founded.
    private boolean isRenumbered;

    /// The settings of one host.
    ///
    /// @param directory the directory of its configuration
    /// @param self its IP address and first port
    /// @param managed null if the cluster uses an existing etcd
    /// @param options the options of `cluster serve`, with their dashes
    record Host(
            Path directory,
            String name,
            Address.Tcp self,
            @Nullable ManagedEtcd managed,
            Map<String, String> options) implements HostSettings {
        /// The settings that no option of the set-up chooses, so that the operator changes them in the file.
        private static final Set<String> EDITABLE = Set.of("--export", SocketAccess.GROUP, "--control", "--metrics");

        @Override
        public Path configFile() {
            return ClusterOption.defaultFile();
        }

        @Override
        public ClusterClient connect() throws IOException, InterruptedException {
            return new ClusterOption().client();
        }

        @Override
        public Optional<String> findConflict(boolean joins) throws IOException {
            Map<String, List<String>> configured = OptionFile.select(configFile(), options.keySet());
            for (Map.Entry<String, String> option : options.entrySet()) {
                String key = option.getKey();
                // An invitation lists etcd's present members, which the service has learned by itself.
                boolean mayDiffer = EDITABLE.contains(key) || (joins && managed != null && key.equals(EtcdOptions.URL));
                List<String> values = configured.getOrDefault(key, List.of());
                boolean agrees = key.equals(PlacementOptions.WITNESS)
                        ? values.stream().anyMatch(OptionFile::isOn)
                        : values.contains(option.getValue());
                if (!mayDiffer && !agrees) {
                    return Optional.of(values.isEmpty() ? "no " + key : key + " " + values.getFirst());
                }
            }
            return Optional.empty();
        }

        @Override
        public String configText() {
            return options.entrySet().stream()
                    .map(option ->
                            "%s = %s\n".formatted(option.getKey().substring(2), OptionFile.quote(option.getValue())))
                    .collect(Collectors.joining("", "# Options of `lockstep cluster serve`\n", ""));
        }

        @Override
        public HostConfig config() throws IOException {
            return ServeCommand.parse(options.entrySet().stream()
                    .map(option -> option.getKey() + "=" + option.getValue())
                    .toList());
        }
    }

    /// Takes the name, the address and the pool that the command line lacks from the host's earlier set-up.
    void fillFrom(ServerConfig file) {
        name = name == null ? file.get("--name") : name;
        address = address == null ? file.get("--listen") : address;
        String configuredPool = file.get("--pool");
        pool = pool == null && configuredPool != null ? Path.of(configuredPool) : pool;
    }

    /// Lets the command that has founded the cluster be repeated after `cluster set-address`, by taking the addresses
    /// from the host's earlier set-up. Returns whether they replace any that the command line has.
    boolean followAddressChange(ServerConfig file) throws IOException {
        String listen = file.get("--listen");
        String members = file.get(EtcdOptions.URL);
        if (listen == null || members == null) {
            return false;
        }
        Address.Tcp present = HostAddress.parse("listen", listen, PORT_DEFAULT);
        Address.Tcp given = address == null ? present : HostAddress.parse("--address", address, PORT_DEFAULT);
        // `cluster set-address` writes this file.
        isRenumbered = EtcdOptions.isManaged(file)
                && Files.exists(Path.of(Objects.requireNonNull(file.get(EtcdOptions.CERTIFICATES)), KeyFiles.SOURCES));
        boolean replaces = false;
        if (address == null || isRenumbered || !HostAddress.isLocal(given.host())) {
            replaces = !given.equals(present);
            address = listen;
        }
        if (isRenumbered && etcdHosts != null) {
            ManagedEtcd founded = EtcdOptions.parseHosts(etcdHosts);
            etcdHosts = members.replaceFirst("^etcd://", "");
            replaces |= !founded.equals(EtcdOptions.parseHosts(etcdHosts));
        }
        return replaces;
    }

    /// Returns the settings of this host.
    ///
    /// @param other a host of the cluster; null if this is the first
    Host host(Address.@Nullable Tcp other) throws IOException {
        if ((etcdHosts == null) == etcd.given().isEmpty()) {
            throw new UsageError(
                    "pass either --etcd-hosts, to configure etcd on three hosts, or --etcd and its options, to use an existing one");
        }
        ManagedEtcd managed = etcdHosts == null ? null : EtcdOptions.parseHosts(etcdHosts);
        boolean founds = other == null && !isRenumbered;
        if (managed != null && founds && managed.members().size() % 2 == 0) {
            throw new UsageError(
                    "--etcd-hosts has %d addresses, but etcd needs a majority of its members; name 3 or 5 hosts, or 1 for a trial"
                            .formatted(managed.members().size()));
        }
        Address.Tcp self = self(managed, other);
        if (managed != null && founds && managed.memberAt(self.host()).isEmpty()) {
            throw new UsageError("--address is not in --etcd-hosts; run `cluster init` on one of those hosts");
        }
        Path directory = Objects.requireNonNull(ClusterOption.defaultFile().getParent());
        String chosen = name == null ? Files.readString(HOST_NAME).strip().replaceFirst("\\..*", "") : name;
        Map<String, String> options = new LinkedHashMap<>();
        Host host = new Host(directory, chosen, self, managed, options);

        options.put("--name", chosen);
        if (!placement.zone().isEmpty()) {
            options.put("--zone", placement.zone());
        }
        Path usualPool = (host.isService() ? SystemServices.DATA : directory).resolve("pool");
        options.put("--pool", (pool == null ? usualPool : pool.toAbsolutePath().normalize()).toString());
        if (placement.capacityBytes() == HostRecord.WITNESS_CAPACITY) {
            options.put(PlacementOptions.WITNESS, "true");
        } else if (placement.capacityBytes() != 0) {
            options.put("--capacity", Long.toString(placement.capacityBytes()));
        }
        Path sockets = host.isService() ? SystemServices.SOCKETS : directory;
        options.put("--export", "unix:" + sockets.resolve("cluster.sock"));
        if (host.isService()) {
            options.put(SocketAccess.GROUP, SystemServices.CLIENT_GROUP);
        }
        options.put("--control", "unix:" + sockets.resolve("cluster.mon"));
        options.put("--listen", self.toString());
        options.put("--monitor", host.monitor().toString());
        options.put("--tls-psk", directory.resolve(KeyRing.FILE).toString());
        options.putAll(etcd.given());
        if (managed != null) {
            options.put(EtcdOptions.URL, managed.url());
            options.put(
                    EtcdOptions.CERTIFICATES,
                    directory.resolve(EtcdMember.DIRECTORY).toString());
        }
        options.put(
                "--metrics",
                (self.host().startsWith("127.") ? self.host() : "127.0.0.1") + ":" + (self.port() + METRICS_OFFSET));
        return host;
    }

    private Address.Tcp self(@Nullable ManagedEtcd managed, Address.@Nullable Tcp other) throws IOException {
        if (address != null) {
            Address.Tcp given = HostAddress.parse("--address", address, PORT_DEFAULT);
            if (!HostAddress.isLocal(given.host())) {
                throw new UsageError("--address %s is not an address of this host".formatted(given.host()));
            }
            return given;
        }
        List<Address.Tcp> members = managed == null ? List.of() : managed.members();
        for (Address.Tcp member : members) {
            if (HostAddress.isLocal(member.host())) {
                return new Address.Tcp(member.host(), PORT_DEFAULT);
            }
        }
        if (other == null && managed != null) {
            throw new UsageError("--etcd-hosts has no address of this host; run `cluster init` on one of those hosts");
        }
        List<Address> others = other == null ? etcd.arbiter().members() : List.of(other);
        for (Address each : others) {
            if (each instanceof Address.Tcp target && !target.isLoopback()) {
                return new Address.Tcp(HostAddress.facing(target), PORT_DEFAULT);
            }
        }
        throw new UsageError("cannot tell at which address the other hosts reach this one; pass --address");
    }
}
