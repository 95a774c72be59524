package dev.lockstep.colo.primary;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.Extent;
import dev.lockstep.block.checksum.BadBlock;
import dev.lockstep.block.filter.TrackingFilter;
import dev.lockstep.block.graph.Abortable;
import dev.lockstep.colo.actor.Actor;
import dev.lockstep.colo.machine.Event;
import dev.lockstep.colo.machine.ReplicaState;
import dev.lockstep.colo.replication.PairDevice;
import java.nio.ByteBuffer;
import java.util.List;
import java.util.function.Predicate;
import org.jspecify.annotations.Nullable;

/// Holds a primary's reads while its peer may have been promoted, and reports failures of the write-intent
/// bitmap as failures of the disk.
public final class ServingFilter extends TrackingFilter implements Abortable {
    private final PairDevice pair;
    private final Actor actor;
    private final long timeoutNanos;
    private volatile @Nullable BlockException aborted;

    /// @param timeoutNanos how long a read may be held
    public ServingFilter(PairDevice pair, Actor actor, long timeoutNanos) {
        super(pair);
        this.pair = pair;
        this.actor = actor;
        this.timeoutNanos = timeoutNanos;
    }

    // A valid lease at any time during a request shows that the disk had every write that was acknowledged before it.
    // A read checks it last, because it may have waited for a write that was never acknowledged.

    @Override
    public void read(long offset, ByteBuffer target) throws BlockException {
        await(node -> !node.awaitsComparison(), "the members are still comparing their disks after a crash");
        child.read(offset, target.duplicate());
        awaitLease();
        target.position(target.limit());
    }

    @Override
    public boolean readNow(long offset, ByteBuffer target) throws BlockException {
        int position = target.position();
        if (!actor.node().awaitsComparison() && child.readNow(offset, target) && mayRead(actor.node())) {
            return true;
        }
        target.position(position);
        return false;
    }

    @Override
    public List<Extent> extents(long offset, long length) throws BlockException {
        awaitLease();
        return child.extents(offset, length);
    }

    /// The pair device never passes on a failure of the peer, so an I/O error comes from this host.
    @Override
    protected void finish(long offset, long length, @Nullable BlockException failure) {
        if (failure != null && failure.kind() == Kind.IO && aborted == null && !BadBlock.isCauseOf(failure)) {
            actor.post(new Event.DiskFailed(failure.getMessage(), false));
        }
    }

    @Override
    public void abort(BlockException cause) {
        aborted = cause;
        pair.abort(cause);
    }

    private static boolean mayRead(ReplicaState node) {
        return node.mayRead(node.settings().arbitrated() ? System.nanoTime() : 0);
    }

    private void awaitLease() throws BlockException {
        await(ServingFilter::mayRead, "this node reaches neither its peer nor the arbiter");
    }

    private void await(Predicate<ReplicaState> condition, String obstacle) throws BlockException {
        if (condition.test(actor.node())) {
            return;
        }
        boolean valid = actor.await(node -> aborted != null || condition.test(node), timeoutNanos);
        BlockException cause = aborted;
        if (cause != null) {
            throw cause.again();
        }
        if (!valid) {
            throw new BlockException(
                    Kind.TIMEOUT, "%s: the read was held because %s".formatted(description(), obstacle));
        }
    }
}
