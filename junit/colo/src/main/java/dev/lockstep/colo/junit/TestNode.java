package dev.lockstep.colo.junit;

import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.filter.fault.Fault;
import dev.lockstep.block.filter.fault.FaultDevice;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.memory.MemoryDevice;
import dev.lockstep.colo.Side;
import dev.lockstep.colo.Status;
import dev.lockstep.colo.machine.FailoverTo;
import dev.lockstep.colo.machine.State;
import dev.lockstep.colo.node.NodeOptions;
import dev.lockstep.colo.node.ReplicaNode;
import dev.lockstep.nbd.Address;
import dev.lockstep.nbd.NbdErrors;
import dev.lockstep.nbd.NbdUri;
import dev.lockstep.nbd.server.ServerFault;
import java.io.IOException;
import java.io.RandomAccessFile;
import java.nio.file.Path;
import java.util.function.Predicate;
import org.jspecify.annotations.Nullable;

/// One node of a [TestPair]. Its disk, its state file and its export's address survive a restart.
///
/// Call the methods that start and stop it from one thread at a time.
public final class TestNode {
    private final String name;
    private final Path disk;
    private final NodeOptions.Builder options;

    /// Whether a primary continues without its secondary's knowledge, so that every failover needs force.
    private final boolean continuesAlone;

    /// Holds the injected faults, because the node replaces its filter at each start and demotion.
    final FaultDevice faults = new FaultDevice(new Gate(new MemoryDevice(0)));

    private volatile NbdUri uri = new NbdUri(Address.loopback(), TestPair.NAME);
    private volatile @Nullable ReplicaNode running;

    TestNode(String name, Path disk, NodeOptions.Builder options, boolean continuesAlone) {
        this.continuesAlone = continuesAlone;
        this.name = name;
        this.disk = disk;
        this.options = options.diskDecorator(image -> new Gate(new FaultDevice(faults, image)));
    }

    /// Returns the URI of the node's export, on a TCP port of the loopback interface.
    public NbdUri uri() {
        return uri;
    }

    /// Returns the running node, for checkpoints, switchovers and monitor commands.
    ///
    /// @throws IllegalStateException if it is stopped
    public ReplicaNode node() {
        ReplicaNode node = running;
        if (node == null) {
            throw new IllegalStateException("node %s is stopped; call restart() first".formatted(name));
        }
        return node;
    }

    /// Returns whether the node is running.
    public boolean isRunning() {
        return running != null;
    }

    /// Returns the status of the running node.
    public Status status() {
        return node().status();
    }

    /// Reads the node's disk file directly. This also works while the node is stopped.
    public byte[] bytes(long offset, int length) throws IOException {
        try (RandomAccessFile file = new RandomAccessFile(disk.toFile(), "r")) {
            byte[] bytes = new byte[length];
            file.seek(offset);
            file.readFully(bytes);
            return bytes;
        }
    }

    /// Injects a fault into the node's disk, in the syntax of [ServerFault#parse], such as `write,error=EIO`. It counts
    /// all requests to the disk, including those of a resync, and lasts across restarts and role changes.
    ///
    /// @throws IllegalArgumentException for `drop`, `cut` and `corrupt`, which apply to a connection
    public FaultDevice.Rule inject(String fault) {
        ServerFault parsed = ServerFault.parse(fault);
        Kind error = switch (parsed.effect()) {
            case ServerFault.Nothing _ -> null;
            case ServerFault.Refuse refusal -> NbdErrors.kind(refusal.error());
            default ->
                throw new IllegalArgumentException(
                        "cannot inject '%s' into a disk; use error= or delay=, or TestPair.partition()"
                                .formatted(fault));
        };
        return faults.add(new Fault(parsed.when(), parsed.delay(), error, parsed.late()));
    }

    /// Stops the node as if its process had been killed: connections close, and no clean shutdown is recorded.
    /// Data that it has written to its files is not lost, so this does not simulate a power failure.
    public void crash() throws IOException {
        ReplicaNode node = node();
        running = null;
        node.crash();
    }

    /// Stops the node cleanly, as SIGTERM does.
    public void stop() throws IOException {
        ReplicaNode node = node();
        running = null;
        node.close();
    }

    /// Starts the node again after [#crash] or [#stop]. It chooses its role and resynchronises automatically.
    ///
    /// @throws IllegalStateException if it is running
    public void restart() throws IOException, InterruptedException {
        if (isRunning()) {
            throw new IllegalStateException("node %s is running; call crash() or stop() first".formatted(name));
        }
        ReplicaNode node = ReplicaNode.start(options.export(uri.address()).build());
        uri = node.guestExports().getFirst();
        running = node;
    }

    /// Waits until this secondary has noticed the loss of its primary, and then promotes it with every write that it
    /// has received. With [dev.lockstep.colo.machine.OnPeerLoss#CONTINUE], it accepts that the primary may have
    /// continued alone. For other kinds of failover, use [#node].
    public void promote() throws IOException, InterruptedException {
        Status lost = await("the loss of the primary", status -> status.state() != State.RUNNING);
        boolean wasInSession = lost.state() == State.DEGRADED
                && lost.peer() != null
                && lost.peer().lastHeardMs() != null;
        Side.FailoverOutcome _ = node().failover(FailoverTo.LATEST, continuesAlone && wasInSession);
    }

    /// Waits until the node is in a state.
    ///
    /// @throws AssertionError after a minute
    public Status awaitState(State state) throws InterruptedException {
        return await("the state " + state.label(), status -> status.state() == state);
    }

    /// Waits until the node's status meets a condition, and returns that status.
    ///
    /// @throws AssertionError after a minute
    public Status await(Predicate<Status> condition) throws InterruptedException {
        return await("the condition", condition);
    }

    private Status await(String what, Predicate<Status> condition) throws InterruptedException {
        return TestPair.poll(what + " on node " + name, this::status, condition);
    }

    @Override
    public String toString() {
        return "node " + name;
    }
}
