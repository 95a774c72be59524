package dev.lockstep.block.replication;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.Extent;
import dev.lockstep.block.ExtentLimit;
import dev.lockstep.block.IoAction;
import dev.lockstep.block.graph.Access;
import dev.lockstep.block.graph.Change;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.graph.Graph;
import dev.lockstep.block.graph.Node;
import java.nio.ByteBuffer;
import java.time.Duration;
import java.util.Set;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.atomic.AtomicLong;

/// Compares a replica that has joined a quorum with the guest's disk, while the guest runs. That finds the writes that
/// it has missed before, for example before a restart. It waits at a difference until a resync removes it.
final class ReplicaCheck implements Runnable {
    private static final int STEP_BYTES = 256 << 10;
    private static final Duration RETRY_INTERVAL = Duration.ofSeconds(2);

    private final Graph graph;
    private final Node quorum;
    private final Gate replica;
    private final Primary primary;

    /// The bytes to compare. A replica may be larger than the guest's disk.
    private final long size;

    private final CountDownLatch cancelled = new CountDownLatch(1);
    private final CountDownLatch decided = new CountDownLatch(1);
    private final CountDownLatch ended = new CountDownLatch(1);

    /// The bytes before this offset are equal.
    private long offset;

    /// The offset of the last difference that was confirmed without writes in flight.
    private long confirmed = -1;

    private interface Reading<T> {
        T from(Gate disk) throws BlockException;
    }

    ReplicaCheck(Graph graph, Node quorum, Gate replica, Primary primary) {
        this.graph = graph;
        this.quorum = quorum;
        this.replica = replica;
        this.primary = primary;
        size = Math.min(replica.size(), quorum.device().size());
    }

    @Override
    public void run() {
        try {
            while (offset < size && isWanted()) {
                try {
                    step();
                } catch (BlockException e) {
                    if (!isWanted()) {
                        return;
                    }
                    primary.reportCheck(this, "the replica may lack writes: " + e.getMessage());
                    decided.countDown();
                    boolean _ = Primary.await(cancelled, RETRY_INTERVAL);
                }
            }
            if (offset >= size) {
                primary.reportCheck(this, null);
            }
        } finally {
            decided.countDown();
            ended.countDown();
        }
    }

    private boolean isWanted() {
        return cancelled.getCount() > 0 && primary.isRunning();
    }

    void cancel() {
        cancelled.countDown();
    }

    /// Waits for the first difference or the end, or after [#cancel] only for the end.
    void await(Duration timeout) {
        boolean _ = Primary.await(cancelled.getCount() == 0 ? ended : decided, timeout);
    }

    private void step() throws BlockException {
        if (offset == 0) {
            primary.requireWritePath(quorum);
        }
        long left = size - offset;
        AtomicLong zeroes = new AtomicLong(onQuorum(disk -> zeroBytes(disk, left)));
        if (zeroes.get() > 0) {
            onReplica(() -> zeroes.set(zeroBytes(replica, zeroes.get())));
        }
        if (zeroes.get() > 0) {
            offset += zeroes.get();
            return;
        }
        int length = (int) Math.min(left, STEP_BYTES);
        if (!matches(onQuorum(disk -> read(disk, length))) && (confirmed == offset || !matchesWhenDrained(length))) {
            confirmed = offset;
            throw new BlockException(
                    Kind.IO,
                    "it differs from the guest's disk in the %d bytes at offset %d. Check that the link leads to this disk's target, not to the secondary's guest"
                            .formatted(length, offset));
        }
        offset += length;
    }

    /// A write in flight may have reached only one of the disks.
    private boolean matchesWhenDrained(int length) throws BlockException {
        try (Change change = graph.change(Replication.DRAIN_TIMEOUT, Set.of(), Set.of(quorum))) {
            return matches(read(change.gate(quorum), length));
        }
    }

    private boolean matches(ByteBuffer expected) throws BlockException {
        ByteBuffer found = ByteBuffer.allocate(expected.remaining());
        onReplica(() -> replica.read(offset, found));
        return found.flip().equals(expected);
    }

    private ByteBuffer read(Gate disk, int length) throws BlockException {
        ByteBuffer data = ByteBuffer.allocate(length);
        disk.read(offset, data);
        return data.flip();
    }

    private long zeroBytes(Gate disk, long length) throws BlockException {
        Extent first = ExtentLimit.run(true, () -> disk.extents(offset, length)).getFirst();
        return first.kind() == Extent.Kind.DATA ? 0 : first.length();
    }

    /// The edge lasts for one request, so that the quorum can be deleted.
    private <T> T onQuorum(Reading<T> reading) throws BlockException {
        Gate disk;
        try {
            disk = graph.connect(quorum, "the check of its replica", Access.shared(true));
        } catch (IllegalArgumentException e) {
            throw new BlockException(Kind.GONE, "its quorum was deleted or reopened", e);
        }
        try {
            return reading.from(disk);
        } finally {
            graph.disconnect(disk);
        }
    }

    private void onReplica(IoAction<BlockException> request) throws BlockException {
        primary.forward(request);
        if (!isWanted()) {
            throw new BlockException(Kind.GONE, "the comparison was interrupted");
        }
    }
}
