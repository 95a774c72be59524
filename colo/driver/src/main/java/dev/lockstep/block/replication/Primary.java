package dev.lockstep.block.replication;

import dev.lockstep.block.Abandonment;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.IoAction;
import dev.lockstep.block.Pending;
import dev.lockstep.block.Units;
import dev.lockstep.block.graph.Abortable;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.graph.Graph;
import dev.lockstep.block.graph.Node;
import dev.lockstep.block.quorum.QuorumDevice;
import java.nio.ByteBuffer;
import java.time.Duration;
import java.util.Arrays;
import java.util.Collections;
import java.util.List;
import java.util.Objects;
import java.util.Queue;
import java.util.Set;
import java.util.concurrent.ConcurrentLinkedQueue;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicLong;
import java.util.concurrent.locks.ReentrantLock;
import java.util.function.Consumer;
import org.jspecify.annotations.Nullable;

/// A primary's link to its replica. It detects a replica that fails, hangs, differs or is removed. Thread-safe.
///
/// Nothing is forwarded after the first failure, so the replica stays crash-consistent.
final class Primary implements Role {
    /// How long a graph change waits for an unresponsive replica: half of the drain time-out.
    private static final Duration DRAIN_TIMEOUT = Duration.ofSeconds(5);

    private static final Duration PROBE_INTERVAL = Duration.ofSeconds(2);
    private static final String REMEDY = "Take no checkpoint; delete this node, and resynchronise the secondary";
    private static final String COMPARING = "the disks are being compared. Take no checkpoint until that ends";

    private final Graph graph;
    private final Node node;
    private final ReplicationDevice device;
    private final Gate replica;
    private final Consumer<Node> onAttach;

    /// Whether the node was opened on a link to another host. A replica may also be local from the start.
    private final boolean isRemote;

    private final Abandonment calls = new Abandonment();
    private final CountDownLatch closed = new CountDownLatch(1);
    private final Queue<CountDownLatch> drains = new ConcurrentLinkedQueue<>();

    /// Guards changes of the three fields below.
    private final ReentrantLock lock = new ReentrantLock();

    private @Nullable Attachment attachment;
    private volatile @Nullable ReplicaCheck check;

    /// The attachment during which the replica was found equal to the guest's disk.
    private volatile @Nullable Attachment verified;

    /// The beginnings of up to about two acknowledged writes, oldest first, which the probe reads back.
    private final List<Sample> samples = new CopyOnWriteArrayList<>();

    private final AtomicLong sampleSerial = new AtomicLong();

    /// @param serial distinguishes a later write of the same data, before which the replica may have had other data
    private record Sample(long serial, long offset, ByteBuffer data) {}

    /// The edge through which a quorum writes to the replica. A replica that is added again has a new one.
    ///
    /// @param reconnections of the link, after each of which the peer may have another disk
    /// @param links the nodes that carry the writes to the peer, which a snapshot or mirror can replace
    private record Attachment(Node quorum, Gate edge, long reconnections, Set<Node> links) {}

    /// @param onAttach receives each quorum that the running replica joins
    Primary(Graph graph, Node node, ReplicationDevice device, Consumer<Node> onAttach) {
        this.onAttach = onAttach;
        this.graph = graph;
        this.node = node;
        this.device = device;
        replica = device.file();
        isRemote = !WritePath.links(graph, node).isEmpty();
    }

    private @Nullable Attachment findAttachment() {
        for (Node parent : graph.nodes()) {
            for (Gate edge : parent.children().values()) {
                Node child = graph.target(edge);
                if (parent.bare() instanceof QuorumDevice
                        && edge.isWriteOnly()
                        && child != null
                        && graph.isAbove(child, node)) {
                    return new Attachment(parent, edge, reconnections(node), Set.copyOf(WritePath.links(graph, node)));
                }
            }
        }
        return null;
    }

    private long reconnections(Node parent) {
        long count = parent.bare() instanceof Abortable remote ? remote.reconnections() : 0;
        for (Gate edge : parent.children().values()) {
            Node child = graph.target(edge);
            count += child == null ? 0 : reconnections(child);
        }
        return count;
    }

    boolean isRunning() {
        return device.stage() == Stage.RUNNING && closed.getCount() > 0;
    }

    /// Whether the replica has all writes of its quorum.
    boolean isInSync() {
        Attachment now = findAttachment();
        return isRunning() && now != null && now.equals(verified);
    }

    /// Returns why the replica may lack writes, so that a checkpoint would be wrong; null if no reason is known.
    @Nullable
    String problem() {
        if (drains.isEmpty()) {
            trackQuorum();
        }
        ReplicationDevice.State state = device.state();
        if (state.error() != null) {
            return state.error();
        }
        if (state.stage() == Stage.STOPPED) {
            return "replication is stopped, so the replica receives no writes. Take no checkpoint until it runs again";
        }
        // The first comparison is not an error: it can take hours, and managers fail over on an error.
        return findAttachment() == null && !graph.isReached(node)
                ? "the replica is in no quorum, so it receives no writes. Add it with x-blockdev-change"
                : null;
    }

    /// Reports a replica that has left its quorum, and begins to check one that has joined or reconnected.
    void trackQuorum() {
        lock.lock();
        try {
            Attachment now = findAttachment();
            if (!isRunning() || Objects.equals(now, attachment)) {
                return;
            }
            if (now != null && attachment != null && now.reconnections() > attachment.reconnections()) {
                device.move(Stage.RUNNING, Stage.RUNNING, "the link has reconnected, so " + COMPARING);
            }
            if (now != null && attachment != null && !now.links().equals(attachment.links())) {
                device.move(Stage.RUNNING, Stage.RUNNING, "the link was replaced, so " + COMPARING);
            }
            cancelCheck();
            attachment = now;
            if (now == null) {
                device.move(
                        Stage.RUNNING,
                        Stage.RUNNING,
                        "the replica was removed from its quorum, so it may lack writes. " + REMEDY);
            } else {
                onAttach.accept(now.quorum());
                ReplicaCheck next = new ReplicaCheck(graph, now.quorum(), replica, this);
                check = next;
                Thread.ofVirtual().name("replica-check").start(next);
            }
        } finally {
            lock.unlock();
        }
    }

    /// Fails unless the replica receives the writes of the quorum's guest, and no others.
    void requireWritePath(Node quorum) throws BlockException {
        WritePath.requireNoBypass(graph, node);
        WritePath.requireTargetDisk(graph, node, "");
        if (isRemote && WritePath.links(graph, node).isEmpty()) {
            throw new BlockException(Kind.INVALID, "a snapshot or mirror has replaced its link with a local image");
        }
        if (replica.capabilities().readOnly() && !quorum.device().capabilities().readOnly()) {
            throw new BlockException(
                    Kind.READ_ONLY, replica.description() + " is read-only; export the target disk with writable=on");
        }
        for (Node other : graph.nodes()) {
            if (other.bare() instanceof ReplicationDevice peer
                    && peer.role() instanceof Primary primary
                    && primary.isRunning()
                    && !graph.isAbove(quorum, other)
                    && graph.isReached(other)
                    && !Collections.disjoint(exports(), primary.exports())) {
                throw new BlockException(
                        Kind.INVALID,
                        "node '%s' writes to the same export; give each disk its own".formatted(other.name()));
            }
        }
    }

    private List<String> exports() {
        return WritePath.links(graph, node).stream()
                .map(link -> link.bare().description())
                .toList();
    }

    private void cancelCheck() {
        lock.lock();
        try {
            ReplicaCheck running = check;
            if (running != null) {
                running.cancel();
            }
            attachment = null;
            verified = null;
            samples.clear();
        } finally {
            lock.unlock();
        }
    }

    /// Ends the check, so that it has no edge when the graph closes. The replica still receives writes.
    void endCheck(Duration timeout) {
        ReplicaCheck last = check;
        if (last != null) {
            last.cancel();
            last.await(timeout);
        }
    }

    void awaitCheck(Duration timeout) {
        ReplicaCheck last = check;
        if (last != null) {
            last.await(timeout);
        }
    }

    /// Publishes the result of a check, unless it was cancelled.
    ///
    /// @param problem null if the disks are equal
    void reportCheck(ReplicaCheck source, @Nullable String problem) {
        lock.lock();
        try {
            if (attachment == null || !source.equals(check)) {
                return;
            }
            if (problem == null) {
                verified = attachment;
                device.reportInSync();
            } else {
                device.move(Stage.RUNNING, Stage.RUNNING, problem + ". " + REMEDY);
            }
        } finally {
            lock.unlock();
        }
    }

    void start() {
        if (device.stage() == Stage.NEW) {
            Thread.ofVirtual().name("replica-probe").start(this::probe);
        }
        cancelCheck();
        device.enter(Stage.RUNNING, null);
    }

    /// Runs a request on the replica, and records a failure instead of passing it to the guest.
    ///
    /// @param request may outlive this call, so it must not use the caller's buffers
    void forward(IoAction<BlockException> request) {
        if (device.stage() != Stage.RUNNING) {
            return;
        }
        try {
            calls.run(device.timeout(), request);
        } catch (BlockException e) {
            fail(e);
        }
    }

    /// Awaits a request to the replica as [#forward] does.
    ///
    /// @param isAnswered whether the wait cannot block
    void await(Pending started, boolean isAnswered) {
        try {
            if (isAnswered) {
                started.await();
            } else {
                calls.await(device.timeout(), started);
            }
        } catch (BlockException e) {
            fail(e);
        }
    }

    /// Called before a range of the replica is changed.
    void dropSamples(long offset, long length) {
        samples.removeIf(it -> it.offset() < offset + length
                && offset < it.offset() + it.data().limit());
    }

    /// Called after a write has been forwarded.
    void offerSample(long offset, byte[] data) {
        if (samples.size() < 2) {
            byte[] first = Arrays.copyOf(data, Math.min(data.length, Units.SECTOR_BYTES));
            samples.add(new Sample(sampleSerial.incrementAndGet(), offset, ByteBuffer.wrap(first)));
        }
    }

    /// Compares the disks again if the replica has lost a write. The disk of a QEMU secondary's guest does that at
    /// each checkpoint, and its export shows no other difference from the target disk's.
    private void readSamples() {
        for (Sample sample : List.copyOf(samples)) {
            ByteBuffer found = ByteBuffer.allocate(sample.data().limit());
            forward(() -> replica.read(sample.offset(), found));
            if (isInSync() && !found.flip().equals(sample.data()) && samples.contains(sample)) {
                device.move(Stage.RUNNING, Stage.RUNNING, "the replica has lost a write, so " + COMPARING);
                cancelCheck();
                trackQuorum();
            } else if (samples.size() > 1) {
                samples.remove(sample);
            }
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
            if (!drains.isEmpty()) {
                continue;
            }
            trackQuorum();
            readSamples();
            if (replica.inFlight() == 0) {
                forward(() -> replica.read(0, ByteBuffer.allocate((int) Math.min(Units.SECTOR_BYTES, replica.size()))));
            }
        }
    }

    /// A replica that hangs must not block a graph change, such as its own removal.
    void beginDrain() {
        CountDownLatch drain = new CountDownLatch(1);
        drains.add(drain);
        Thread.startVirtualThread(() -> {
            if (!await(drain, DRAIN_TIMEOUT) && replica.inFlight() > 0) {
                fail(new BlockException(
                        Kind.TIMEOUT,
                        "no response within %d s during a graph change".formatted(DRAIN_TIMEOUT.toSeconds())));
            }
        });
    }

    void endDrain() {
        CountDownLatch drain = drains.poll();
        if (drain != null) {
            drain.countDown();
        }
    }

    @Override
    public void close() {
        closed.countDown();
        cancelCheck();
    }

    static boolean await(CountDownLatch latch, Duration timeout) {
        try {
            return latch.await(timeout.toNanos(), TimeUnit.NANOSECONDS);
        } catch (InterruptedException _) {
            return true;
        }
    }
}
