package dev.lockstep.block.replication;

import dev.lockstep.block.AbandonableCalls;
import dev.lockstep.block.AbandonableCalls.Call;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.Units;
import dev.lockstep.block.graph.Abortable;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.graph.Graph;
import dev.lockstep.block.graph.Node;
import java.nio.ByteBuffer;
import java.time.Duration;
import java.util.Queue;
import java.util.concurrent.ConcurrentLinkedQueue;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.TimeUnit;

/// A primary's link to its replica. It detects a replica that fails, hangs or is removed. Thread-safe.
///
/// Nothing is forwarded after the first failure, so the replica stays crash-consistent.
final class Primary implements Role {
    /// How long a graph change waits for an unresponsive replica: half of the drain time-out.
    private static final Duration DRAIN_TIMEOUT = Duration.ofSeconds(5);

    private static final Duration PROBE_INTERVAL = Duration.ofSeconds(2);
    private static final String REMEDY = "Take no checkpoint; delete this node, and resynchronise the secondary";

    private final Graph graph;
    private final Node node;
    private final ReplicationDevice device;
    private final Gate replica;
    private final AbandonableCalls calls = new AbandonableCalls();
    private final CountDownLatch closed = new CountDownLatch(1);
    private final Queue<Drain> drains = new ConcurrentLinkedQueue<>();

    private record Drain(CountDownLatch end, boolean hadParent) {}

    Primary(Graph graph, Node node, ReplicationDevice device) {
        this.graph = graph;
        this.node = node;
        this.device = device;
        replica = device.file();
    }

    static boolean hasParent(Graph graph, Node node) {
        return graph.nodes().stream()
                .flatMap(parent -> parent.children().values().stream())
                .anyMatch(edge -> node.equals(graph.target(edge)));
    }

    void start() {
        if (device.stage() == Stage.NEW) {
            Thread.ofVirtual().name("replica-probe").start(this::probe);
        }
        device.enter(Stage.RUNNING, null);
    }

    /// Runs a request on the replica, and records a failure instead of passing it to the guest.
    ///
    /// @param request may outlive this call, so it must not use the caller's buffers
    void forward(Call request) {
        if (device.stage() != Stage.RUNNING) {
            return;
        }
        try {
            calls.run(device.timeout(), request);
        } catch (BlockException e) {
            fail(e);
        }
    }

    private void fail(BlockException cause) {
        if (closed.getCount() == 0) {
            return;
        }
        device.move(
                Stage.RUNNING,
                Stage.FAILED,
                "the replica has failed, and receives no further writes: %s. %s".formatted(cause.getMessage(), REMEDY));
        if (cause.kind() == Kind.TIMEOUT) {
            // The link stays unusable, because a late write could undo a newer one.
            replica.fail(cause);
            calls.abandon(cause);
            abortBelow(node, cause);
        }
    }

    private void abortBelow(Node parent, BlockException cause) {
        for (Gate edge : parent.children().values()) {
            Node child = graph.target(edge);
            if (child != null && graph.users(child).size() == 1) {
                if (child.bare() instanceof Abortable abortable) {
                    abortable.abort(cause);
                }
                abortBelow(child, cause);
            }
        }
    }

    /// Detects the loss of the replica while the guest is idle.
    private void probe() {
        while (!await(closed, PROBE_INTERVAL)) {
            if (drains.isEmpty() && replica.inFlight() == 0) {
                forward(() -> replica.read(0, ByteBuffer.allocate((int) Math.min(Units.SECTOR_BYTES, replica.size()))));
            }
        }
    }

    /// A replica that hangs must not block a graph change, such as its own removal.
    void beginDrain() {
        Drain drain = new Drain(new CountDownLatch(1), hasParent(graph, node));
        drains.add(drain);
        Thread.startVirtualThread(() -> {
            if (!await(drain.end(), DRAIN_TIMEOUT) && replica.inFlight() > 0) {
                fail(new BlockException(
                        Kind.TIMEOUT,
                        "no response within %d s during a graph change".formatted(DRAIN_TIMEOUT.toSeconds())));
            }
        });
    }

    void endDrain() {
        Drain drain = drains.poll();
        if (drain == null) {
            return;
        }
        drain.end().countDown();
        if (drain.hadParent() && !hasParent(graph, node)) {
            device.move(
                    Stage.RUNNING,
                    Stage.RUNNING,
                    "the replica was removed from its quorum, so it may lack writes. " + REMEDY);
        }
    }

    @Override
    public void close() {
        closed.countDown();
    }

    private static boolean await(CountDownLatch latch, Duration timeout) {
        try {
            return latch.await(timeout.toNanos(), TimeUnit.NANOSECONDS);
        } catch (InterruptedException _) {
            return true;
        }
    }
}
