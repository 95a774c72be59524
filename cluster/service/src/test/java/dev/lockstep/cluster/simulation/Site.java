package dev.lockstep.cluster.simulation;

import dev.lockstep.cluster.ClusterClient;
import dev.lockstep.cluster.ClusterStatus;
import dev.lockstep.cluster.catalog.HostRecord;
import dev.lockstep.cluster.catalog.VolumeRecord;
import dev.lockstep.cluster.host.HostConfig;
import dev.lockstep.cluster.simulation.etcd.SimulatedEtcd;
import dev.lockstep.cluster.simulation.etcd.SimulatedKeys;
import dev.lockstep.cluster.simulation.libvirt.Hypervisors;
import dev.lockstep.cluster.simulation.node.NodeFabric;
import dev.lockstep.nbd.Address;
import dev.lockstep.runtime.Deadline;
import java.io.IOException;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Set;
import java.util.TreeMap;
import java.util.function.Consumer;
import tools.jackson.databind.node.ObjectNode;

/// The hosts of a simulated cluster, with their etcd, network, disks and libvirt.
public final class Site {
    /// The NBD socket of every host. No file can be created beside it.
    public static final Path SOCKET = Path.of("/dev/null/nbd.sock");

    public static final Address EXPORT = new Address.Unix(SOCKET);
    public static final List<String> NAMES = List.of("alpha", "bravo", "charlie", "delta", "echo");

    private static final Duration HEARTBEAT_TIMEOUT = Duration.ofSeconds(4);
    private static final Duration REPLACE_AFTER = Duration.ofMinutes(10);

    /// A place at which a host can crash, or a message can be lost.
    public enum Point {
        /// A host is about to write to etcd.
        WRITE,
        /// etcd has stored a host's write, and has yet to reply.
        WRITTEN,
        /// A host has received a call.
        REQUEST,
        /// A host has executed a call, and has yet to reply.
        REPLY
    }

    /// Runs on a thread of the host's process, which it may kill.
    public interface Interceptor {
        /// Runs when a host has reached a point.
        ///
        /// @param subject etcd's method, or the name of the call
        /// @throws IOException to lose the message
        void reach(SimulatedHost host, Point point, String subject) throws IOException;
    }

    public interface Scenario {
        void run(Site site) throws IOException, InterruptedException;
    }

    private final Path directory;
    private final Topology topology = new Topology();
    private final SimulatedEtcd etcd;
    private final SimulatedKeys keys;
    private final SimulatedFiles files;
    private final NodeFabric nodes;
    private final Hypervisors hypervisors;
    private final Map<String, SimulatedHost> hosts = new TreeMap<>();
    private final Set<String> witnesses = new HashSet<>();
    private Interceptor interceptor = (_, _, _) -> {};
    private Consumer<VolumeRecord> deletions = _ -> {};

    /// Starts a cluster, and returns when nothing needs attention.
    ///
    /// @param runsEtcd whether the first three hosts are the members of etcd, or the first of fewer
    public Site(Path directory, int hostCount, boolean runsEtcd) throws IOException, InterruptedException {
        this.directory = directory;
        etcd = new SimulatedEtcd(
                topology, runsEtcd ? NAMES.subList(0, hostCount < 3 ? 1 : 3) : List.of(SimulatedEtcd.EXTERNAL));
        keys = new SimulatedKeys(etcd, directory.resolve("keys"), NAMES.subList(0, hostCount));
        nodes = new NodeFabric(topology, keys::accepts);
        files = SimulatedFiles.install();
        hypervisors = new Hypervisors(topology, nodes::open, (from, address) -> {
            SimulatedHost to = host(Topology.machineAt(((Address.Tcp) address).host()));
            return topology.connects(from, to.name()) && to.refuses();
        });
        etcd.setInterceptor(new SimulatedEtcd.Interceptor() {
            @Override
            public void before(String machine, String method, ObjectNode request) throws IOException {
                reachInEtcd(machine, Point.WRITE, method);
            }

            @Override
            public void after(String machine, String method, ObjectNode request) throws IOException {
                reachInEtcd(machine, Point.WRITTEN, method);
            }
        });
        for (String name : NAMES.subList(0, hostCount)) {
            add(name).awaitStart();
        }
        Deadline deadline = Deadline.after(Duration.ofMinutes(1));
        try (ClusterClient client = hosts().getFirst().client()) {
            for (ClusterStatus status = client.status();
                    status.hosts().size() < hostCount || status.needsAttention();
                    status = client.status()) {
                if (!deadline.pause(Duration.ofMillis(500))) {
                    throw new IOException("the cluster has not formed: " + status.attention());
                }
            }
        }
    }

    /// Runs a scenario on a new cluster with an etcd of its own. A failure has the end of the trace.
    public static void run(long seed, int hostCount, Scenario scenario) throws IOException {
        run(seed, hostCount, false, scenario);
    }

    /// Runs a scenario on a new cluster, whose first three hosts may be the members of etcd.
    public static void run(long seed, int hostCount, boolean runsEtcd, Scenario scenario) throws IOException {
        List<String> trace = new ArrayList<>();
        try (Scratch scratch = new Scratch()) {
            Simulator.run(seed, trace::add, () -> scenario.run(new Site(scratch.path(), hostCount, runsEtcd)));
        } catch (AssertionError e) {
            throw new AssertionError(
                    e.getMessage() + "\n"
                            + String.join("\n", trace.subList(Math.max(0, trace.size() - 100), trace.size())),
                    e);
        }
    }

    /// Prepares a further host, and starts its service.
    public SimulatedHost add(String name) throws IOException {
        SimulatedHost host = new SimulatedHost(this, name, directory.resolve(name));
        hosts.put(name, host);
        host.start();
        return host;
    }

    /// Sets a host's option `--witness`, and restarts its service.
    public void setWitness(String name, boolean witness) throws InterruptedException {
        boolean _ = witness ? witnesses.add(name) : witnesses.remove(name);
        host(name).stop();
        host(name).start();
        host(name).awaitStart();
    }

    HostConfig configure(String host, Path pool) throws IOException {
        return keys.config(
                host,
                pool,
                witnesses.contains(host) ? HostRecord.WITNESS_CAPACITY : 0,
                EXPORT,
                HEARTBEAT_TIMEOUT,
                REPLACE_AFTER);
    }

    public List<SimulatedHost> hosts() {
        return List.copyOf(hosts.values());
    }

    public SimulatedHost host(String name) {
        return Objects.requireNonNull(hosts.get(name), name);
    }

    /// Returns a directory that all hosts share.
    public Path shared() {
        return directory.resolve("shared");
    }

    /// Returns the server of [#shared] or of a directory below it, whose faults affect the repositories there.
    public SimulatedFileServer fileServer(Path mounted) {
        return files.server(mounted);
    }

    public Topology topology() {
        return topology;
    }

    public SimulatedEtcd etcd() {
        return etcd;
    }

    public SimulatedKeys keys() {
        return keys;
    }

    public NodeFabric nodes() {
        return nodes;
    }

    public Hypervisors hypervisors() {
        return hypervisors;
    }

    public void setInterceptor(Interceptor next) {
        interceptor = next;
    }

    /// Sets what runs after a host has deleted its replica of a volume.
    public void onDeletion(Consumer<VolumeRecord> listener) {
        deletions = listener;
    }

    void replicaDeleted(VolumeRecord volume) {
        deletions.accept(volume);
    }

    private void reachInEtcd(String machine, Point point, String method) throws IOException {
        if (hosts.containsKey(machine)
                && Set.of("kv/txn", "kv/put", "kv/deleterange").contains(method)) {
            reach(machine, point, method);
        }
    }

    void reach(String host, Point point, String subject) throws IOException {
        interceptor.reach(host(host), point, subject);
    }
}
