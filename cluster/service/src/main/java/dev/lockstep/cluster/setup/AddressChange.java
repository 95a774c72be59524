package dev.lockstep.cluster.setup;

import dev.lockstep.block.Closer;
import dev.lockstep.cluster.ClusterClient;
import dev.lockstep.cluster.access.KeyFiles;
import dev.lockstep.cluster.call.Call;
import dev.lockstep.cluster.call.Network;
import dev.lockstep.cluster.catalog.Catalog;
import dev.lockstep.cluster.catalog.HostRecord;
import dev.lockstep.cluster.etcd.EtcdMembers;
import dev.lockstep.cluster.host.HostCalls;
import dev.lockstep.cluster.host.HostConfig;
import dev.lockstep.control.command.Argument;
import dev.lockstep.control.command.Command.Nothing;
import dev.lockstep.nbd.Address;
import dev.lockstep.runtime.Task;
import java.io.Closeable;
import java.io.IOException;
import java.time.Duration;
import java.util.List;
import java.util.Objects;
import java.util.Set;
import java.util.TreeSet;
import java.util.stream.Collectors;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;

/// Gives this host another address: the steps of `cluster set-address`, which need no running service.
///
/// It changes only this host's files. They list the former addresses until the restarted service has replaced those in
/// the catalog and in etcd's members. Each run decides again, so it completes or reverses an interrupted one.
public final class AddressChange {
    private static final Duration CONNECT_TIMEOUT = Duration.ofSeconds(5);

    public record Check(
            @Argument("The host's name.") String name,
            @Argument("Its new address, as IP:PORT.") String listen,

            @Argument("The new addresses at which it has a monitor for this check.")
            List<String> probed,

            @Argument("Proceed even if clients have to wait, or a host is offline.")
            boolean force) {}

    public static final Call<Check, Nothing> CHECK = Call.command(
            "x-host-address-check", "Checks that a host may change its address now.", Check.class, Nothing.class);

    public static final Call<Nothing, String[]> REMAINING = Call.command(
            "x-host-address-remaining",
            "Returns what has yet to follow this host to its address.",
            Nothing.class,
            String[].class);

    /// The addresses in a host's files.
    ///
    /// @param former the values of `listen` that the cluster may still have
    /// @param etcd null if the cluster uses an existing etcd
    /// @param member the host's member of that etcd; null if it has none
    public record Settings(
            Address.Tcp listen,
            List<Address> former,
            @Nullable ManagedEtcd etcd,
            Address.@Nullable Tcp member) {
        public Address.Tcp monitor() {
            return nextPort(listen);
        }
    }

    /// The machine on which the command runs.
    public interface Machine {
        boolean hasAddress(String ip) throws IOException;

        /// Runs a monitor without commands, until the result is closed.
        Closeable listen(Address.Tcp address) throws IOException;

        /// Whether the settings of its member of etcd have an address.
        boolean hasMemberAt(Address.Tcp member) throws IOException;

        /// Stops the service, if a service manager runs it.
        void stop() throws IOException, InterruptedException;

        void write(Settings settings) throws IOException;

        /// Restarts the member of etcd, and starts the service. Returns false if the operator has to do that.
        boolean start(Settings settings) throws IOException, InterruptedException;
    }

    private final HostConfig config;
    private final Machine machine;
    private final Network network;
    private final Address.Tcp target;

    /// @param config the configuration in the host's files
    /// @param target the new value of `listen`
    public AddressChange(HostConfig config, Machine machine, Network network, Address.Tcp target) {
        this.config = config;
        this.machine = machine;
        this.network = network;
        this.target = target;
    }

    /// Checks the address, writes the files and restarts the services, unless they run at the address already.
    ///
    /// @param saved the catalog in the host's pool, which names the other hosts
    /// @return false if the operator has to restart the services
    public boolean begin(Catalog saved, boolean force) throws IOException, InterruptedException {
        Settings next;
        try (ClusterClient cluster = connectToAnyHost(saved)) {
            if (!machine.hasAddress(target.host())) {
                throw new IOException("this host does not have that address; add it to an interface first");
            }
            Catalog catalog = cluster == null ? saved : catalogOf(cluster, saved);
            HostRecord known = catalog.presentHosts(config.name()::equals).stream()
                    .findFirst()
                    .orElseThrow(() -> new IOException(
                            "no catalog that lists this host can be read; mount its pool, or let it join the cluster"));
            if (!machine.hasAddress(EtcdMembers.ip(known.monitor())) && responds(Address.parse(known.monitor()))) {
                throw new IOException(
                        "another machine runs that host at %s; run the command there".formatted(known.listen()));
            }
            next = settings(catalog, formerAddresses(catalog, known));
            boolean isRunning = responds(next.monitor());
            if (isRunning && isWritten(next)) {
                return true;
            }
            requireEtcdMajority(catalog, known, next);
            if (cluster != null) {
                check(cluster, next, isRunning, force);
            } else if (catalog.presentHosts().size() > 1 && !force) {
                throw new IOException(
                        "no host of the cluster responds; start the others. If all have lost their addresses, run the command with --force on each host, without waiting for it to end on the previous one");
            }
        } catch (IOException e) {
            throw new IOException(
                    "cannot change the address of %s to %s: %s".formatted(config.name(), target, e.getMessage()), e);
        }
        machine.stop();
        machine.write(next);
        return machine.start(next);
    }

    /// Returns what the change waits for. If that is nothing, it removes the former addresses from the files.
    public String complete() throws IOException, InterruptedException {
        try (ClusterClient own = new ClusterClient(network.connect(nextPort(target), Call.TIMEOUT))) {
            String[] remaining = own.call(REMAINING, Call.NOTHING);
            if (remaining.length > 0) {
                return remaining[0];
            }
            machine.write(settings(catalogOf(own, Catalog.EMPTY), List.of()));
            return "";
        }
    }

    /// This host comes last, because it may have lost its network. Returns null if none responds.
    private @Nullable ClusterClient connectToAnyHost(Catalog saved) throws InterruptedException {
        Stream<Address> others =
                saved.presentHosts(it -> !it.equals(config.name())).stream().map(it -> Address.parse(it.monitor()));
        for (Address monitor :
                Stream.concat(others, Stream.of(config.monitor())).toList()) {
            ClusterClient client = connect(monitor);
            if (client != null) {
                return client;
            }
        }
        return null;
    }

    private @Nullable ClusterClient connect(Address monitor) throws InterruptedException {
        try {
            return new ClusterClient(network.connect(monitor, CONNECT_TIMEOUT));
        } catch (IOException _) {
            return null;
        }
    }

    private boolean responds(Address monitor) throws InterruptedException {
        try (ClusterClient client = connect(monitor)) {
            return client != null;
        }
    }

    private static Catalog catalogOf(ClusterClient host, Catalog saved) throws IOException, InterruptedException {
        Catalog reported = Catalog.of(host.call(HostCalls.CATALOG, Call.NOTHING).entries());
        return reported.version() > saved.version() ? reported : saved;
    }

    /// An address that another host has taken since is left out.
    private List<Address> formerAddresses(Catalog catalog, HostRecord known) {
        List<String> taken = catalog.presentHosts(it -> !it.equals(config.name())).stream()
                .map(it -> EtcdMembers.ip(it.listen()))
                .toList();
        Stream<Address> configured = Stream.concat(config.formerAddresses().stream(), Stream.of(config.listen()))
                .filter(it -> !taken.contains(ip(it)));
        return Stream.concat(configured, Stream.of(Address.parse(known.listen())))
                .filter(it -> !it.equals(target))
                .distinct()
                .toList();
    }

    private Settings settings(Catalog catalog, List<Address> former) {
        KeyFiles keys = Objects.requireNonNull(config.keys()).files();
        if (keys.certificates() == null) {
            return new Settings(target, former, null, null);
        }
        List<String> own =
                keys.hasMember() ? former.stream().map(AddressChange::ip).toList() : List.of();
        ManagedEtcd etcd = new ManagedEtcd(
                EtcdMembers.published(catalog).orElse(config.etcd().members()).stream()
                        .map(Address.Tcp.class::cast)
                        .map(it -> own.contains(it.host()) ? new Address.Tcp(target.host(), it.port()) : it)
                        .toList());
        return new Settings(
                target,
                former,
                etcd,
                etcd.memberAt(target.host()).filter(_ -> keys.hasMember()).orElse(null));
    }

    /// Only a majority of etcd's members can store a new address, and two members that have moved without that cannot
    /// reach each other. A return to the address that the cluster knows is therefore always possible, and no other
    /// change without a majority is.
    private void requireEtcdMajority(Catalog catalog, HostRecord known, Settings next)
            throws IOException, InterruptedException {
        ManagedEtcd etcd = next.etcd();
        boolean returns = target.host().equals(EtcdMembers.ip(known.listen()))
                || EtcdMembers.published(catalog).orElse(List.of()).stream().anyMatch(it -> it.equals(next.member()));
        if (etcd == null || returns) {
            return;
        }
        List<HostRecord> others = catalog.presentHosts(it -> !it.equals(config.name())).stream()
                .filter(it -> etcd.memberAt(EtcdMembers.ip(it.listen())).isPresent())
                .toList();
        long reachable = Task.map(others, it -> responds(Address.parse(it.monitor()))).stream()
                        .filter(it -> it)
                        .count()
                + (next.member() == null ? 0 : 1);
        if (2 * reachable <= etcd.members().size()) {
            throw new IOException(
                    ("too few hosts with a member of etcd respond at the addresses that the cluster knows (%s), so etcd could not store the new one. Start them."
                                    + " If the hosts have lost their addresses, add the old ones again beside the new ones (%s on this host), restart etcd and Lockstep on each,"
                                    + " and then run this command on one host at a time")
                            .formatted(
                                    etcd.members().stream()
                                            .filter(it -> !it.equals(next.member()))
                                            .map(Address.Tcp::host)
                                            .collect(Collectors.joining(", ")),
                                    EtcdMembers.ip(known.listen())));
        }
    }

    private boolean isWritten(Settings next) throws IOException {
        return config.listen().equals(target)
                && config.formerAddresses().containsAll(next.former())
                && (next.member() == null || machine.hasMemberAt(next.member()));
    }

    /// Opens the new ports, so that the other hosts can test their routes and the firewalls.
    private void check(ClusterClient cluster, Settings next, boolean isRunning, boolean force)
            throws IOException, InterruptedException {
        Set<String> probed = new TreeSet<>(Set.of(next.monitor().toString()));
        try (Closer listeners = new Closer()) {
            for (Address.Tcp port : isRunning ? List.<Address.Tcp>of() : List.of(target, next.monitor())) {
                var _ = listeners.add(machine.listen(port));
                probed.add(port.toString());
            }
            for (Address.Tcp port :
                    next.member() == null ? List.<Address.Tcp>of() : List.of(next.member(), nextPort(next.member()))) {
                try {
                    var _ = listeners.add(machine.listen(port));
                    probed.add(port.toString());
                } catch (IOException _) {
                    // The member listens there already if only the port changes, or after an interruption.
                }
            }
            Nothing _ = cluster.call(CHECK, new Check(config.name(), target.toString(), List.copyOf(probed), force));
        }
    }

    private static String ip(Address address) {
        return EtcdMembers.ip(address.toString());
    }

    private static Address.Tcp nextPort(Address.Tcp address) {
        return new Address.Tcp(address.host(), address.port() + 1);
    }
}
