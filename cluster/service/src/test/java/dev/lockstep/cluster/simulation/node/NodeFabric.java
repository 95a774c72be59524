package dev.lockstep.cluster.simulation.node;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.cluster.host.HostConfig;
import dev.lockstep.cluster.simulation.SimulatedProcess;
import dev.lockstep.cluster.simulation.Simulator;
import dev.lockstep.cluster.simulation.Topology;
import dev.lockstep.colo.arbiter.EtcdClient;
import dev.lockstep.colo.machine.Nonce;
import dev.lockstep.colo.node.Nodes;
import dev.lockstep.nbd.Address;
import dev.lockstep.nbd.client.RemoteOptions;
import dev.lockstep.qmp.VolumeSelector;
import dev.lockstep.runtime.Deadline;
import dev.lockstep.runtime.Notifier;
import java.io.IOException;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Collection;
import java.util.Collections;
import java.util.Comparator;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Set;
import java.util.TreeMap;
import java.util.function.BiPredicate;
import java.util.function.BooleanSupplier;
import org.jspecify.annotations.Nullable;

/// The nodes of all hosts in one history: what their replicas have stored, and the calls between them.
public final class NodeFabric {
    /// How often a waiting thread tests a condition that only time changes, and a lost packet is sent again.
    private static final Duration RETRY = Duration.ofMillis(500);

    /// A replica whose directory exists.
    ///
    /// @param consistent whether its state file describes a complete copy of the volume, which may be outdated
    /// @param snapshots the IDs of the snapshots that it holds durably, oldest first
    public record Copy(String host, boolean consistent, List<String> snapshots) {}

    private final Topology topology;
    private final BiPredicate<String, String> acceptsKey;
    private final Simulator simulator = Simulator.current();
    private final Notifier changes = new Notifier();

    /// The last process of each machine, which may have ended.
    private final Map<String, SimulatedNodes> hosts = new TreeMap<>();

    private final List<StoredReplica> replicas = new ArrayList<>();
    private final Set<String> failing = new HashSet<>();
    private final Set<String> full = new HashSet<>();

    private final Set<String> hangingStarts = new HashSet<>();

    /// @param acceptsKey whether the first of two hosts accepts the key of the second
    public NodeFabric(Topology topology, BiPredicate<String, String> acceptsKey) {
        this.topology = topology;
        this.acceptsKey = acceptsKey;
        topology.onChange(() -> {
            replicas.stream().filter(it -> !connects(it.machine, it.machine)).forEach(it -> it.image.loseUnflushed());
            signal();
        });
    }

    /// Starts the nodes of a host. They end when the process of the calling thread is killed.
    public Nodes start(HostConfig config, EtcdClient etcd) {
        SimulatedNodes host = new SimulatedNodes(this, config, etcd);
        hosts.put(config.name(), host);
        return host;
    }

    /// Connects to an export of the machine's own client socket, or of a host's `listen` address. The connection ends
    /// when the process of the calling thread is killed.
    public BlockDevice open(String fromMachine, RemoteOptions options) throws IOException {
        boolean isLocal = options.address() instanceof Address.Unix;
        SimulatedNodes host = hosts.values().stream()
                .filter(it -> isLocal
                        ? it.name.equals(fromMachine)
                        : it.config.listen().equals(options.address()))
                .findFirst()
                .orElseThrow(() -> new BlockException(Kind.GONE, options.address() + ": Connection refused"));
        return SimulatedClient.open(fromMachine, host, options, isLocal);
    }

    /// Whether the nodes of a machine exchange heartbeats or routes with a host, and that host does not answer.
    public boolean isFailing(String fromMachine, Address monitor) {
        SimulatedNodes from = hosts.get(fromMachine);
        return from != null
                && hosts.values().stream()
                        .anyMatch(it ->
                                it.config.monitor().equals(monitor) && !it.answers(fromMachine) && from.needs(it.name));
    }

    /// Sets whether the writes and flushes of a machine's replicas fail. A failed flush loses the unflushed writes.
    ///
    /// @param machine its name, or the path of one of its drives
    public void setDiskFailing(String machine, boolean fails) {
        boolean _ = fails ? failing.add(machine) : failing.remove(machine);
    }

    /// Sets whether a machine's replicas can allocate no space, for their images or their snapshots.
    ///
    /// @param machine its name, or the path of one of its drives
    public void setDiskFull(String machine, boolean isFull) {
        boolean _ = isFull ? full.add(machine) : full.remove(machine);
    }

    /// Sets whether the start of a node blocks on the drive with a path.
    public void setStartsHanging(String drive, boolean hang) {
        boolean _ = hang ? hangingStarts.add(drive) : hangingStarts.remove(drive);
    }

    void awaitDrive(Nodes.Setup setup) {
        boolean _ = await(() -> hangingStarts.stream().noneMatch(setup.image()::startsWith), Duration.ofDays(1));
    }

    /// Silently changes a byte of a machine's replica, and of the snapshots that share that block with it.
    public void corrupt(String machine, String volumeName, long offset) {
        replicas.stream()
                .filter(it -> it.machine.equals(machine) && it.volume.name().equals(volumeName) && it.exists())
                .forEach(it -> it.image.corrupt(offset));
    }

    /// Returns the replicas of a volume that have been started and whose directories exist, running or not.
    public List<Copy> copies(String volumeId) {
        return replicas.stream()
                .filter(it -> it.volume.id().equals(volumeId) && it.exists())
                .map(StoredReplica::describe)
                .sorted(Comparator.comparing(Copy::host))
                .toList();
    }

    /// Returns what is stored in a replica's directory, which is nothing if that is new.
    StoredReplica load(String machine, VolumeSelector volume, Nodes.Setup setup) throws IOException {
        replicas.removeIf(it -> it.stateFile.equals(setup.state()) && !it.exists());
        for (StoredReplica replica : replicas) {
            if (replica.stateFile.equals(setup.state())) {
                return replica;
            }
        }
        replicas.add(new StoredReplica(this, machine, volume, setup));
        return replicas.getLast();
    }

    /// Copies a stopped replica to the empty directory of an image.
    void copy(StoredReplica source, Path image) throws IOException {
        replicas.removeIf(it -> it.stateFile.resolveSibling(image.getFileName()).equals(image));
        replicas.add(source.copyTo(this, image));
    }

    boolean isDiskFailing(String machine, String drive) {
        return failing.contains(machine) || failing.contains(drive);
    }

    boolean isDiskFull(String machine, String drive) {
        return full.contains(machine) || full.contains(drive);
    }

    /// The nodes use the cluster's key too, so a host that has missed a rotation is cut off.
    boolean connects(String one, String other) {
        return topology.connects(one, other) && (acceptsKey.test(one, other) || acceptsKey.test(other, one));
    }

    @Nullable
    SimulatedNodes host(String machine) {
        return hosts.get(machine);
    }

    Collection<SimulatedNodes> hosts() {
        return hosts.values();
    }

    Nonce nonce() {
        return new Nonce(simulator.random().nextLong(), simulator.random().nextLong());
    }

    /// Wakes the threads in [#await].
    void signal() {
        changes.signal();
    }

    /// Waits for a condition on any simulated node, and returns whether it holds. Like a request to a disk, it does not
    /// react to an interrupt.
    boolean await(BooleanSupplier condition, Duration timeout) {
        Deadline deadline = Deadline.after(timeout);
        boolean interrupted = false;
        try {
            while (true) {
                try {
                    return awaitInterruptibly(condition, deadline.left());
                } catch (InterruptedException _) {
                    interrupted = true;
                }
            }
        } finally {
            if (interrupted) {
                Thread.currentThread().interrupt();
            }
        }
    }

    boolean awaitInterruptibly(BooleanSupplier condition, Duration timeout) throws InterruptedException {
        Deadline deadline = Deadline.after(timeout);
        while (!changes.await(condition, Collections.min(List.of(deadline.left(), RETRY)))) {
            if (deadline.hasPassed()) {
                return false;
            }
        }
        return true;
    }

    /// Runs an action when a packet has arrived. It is sent again while the link is down and it is still wanted.
    void deliver(String from, String to, BooleanSupplier wanted, Runnable arrival) {
        simulator.after(from.equals(to) ? Duration.ZERO : topology.latency(), () -> {
            if (!wanted.getAsBoolean()) {
                return;
            }
            if (connects(from, to)) {
                arrival.run();
            } else {
                simulator.after(RETRY, () -> deliver(from, to, wanted, arrival));
            }
        });
    }

    /// The work of a call, which runs on a thread of the called host.
    interface Work<T> {
        T run() throws IOException, InterruptedException;
    }

    private static final class Exchange<T> {
        @Nullable
        T result;

        @Nullable
        IOException failure;

        boolean ended;
    }

    /// Calls a host, and waits for the result.
    ///
    /// @param abandoned whether the caller has stopped waiting. Work that has begun continues
    /// @throws BlockException if the host has ended, the call is abandoned or the time-out expires
    <T> T call(String from, SimulatedNodes to, Duration timeout, BooleanSupplier abandoned, Work<T> work)
            throws IOException {
        Exchange<T> exchange = new Exchange<>();
        SimulatedProcess caller = simulator.running();
        BooleanSupplier wanted = () -> !exchange.ended && caller.isAlive();
        deliver(
                from,
                to.name,
                wanted,
                () -> to.start("call", () -> {
                    try {
                        exchange.result = work.run();
                    } catch (IOException e) {
                        exchange.failure = e;
                    }
                    deliver(to.name, from, wanted, () -> {
                        exchange.ended = true;
                        signal();
                    });
                }));
        boolean inTime = await(
                () -> exchange.ended || abandoned.getAsBoolean() || (!to.isAlive() && connects(from, to.name)),
                timeout);
        if (!exchange.ended) {
            exchange.ended = true;
            throw inTime
                    ? new BlockException(Kind.GONE, "the connection to %s has ended".formatted(to.name))
                    : new BlockException(Kind.TIMEOUT, "%s did not answer in time".formatted(to.name));
        }
        if (exchange.failure != null) {
            throw exchange.failure;
        }
        return Objects.requireNonNull(exchange.result);
    }

    static BlockException blockError(IOException cause) {
        return cause instanceof BlockException error
                ? error
                : new BlockException(Kind.IO, String.valueOf(cause.getMessage()), cause);
    }
}
