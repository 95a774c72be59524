package dev.lockstep.colo.replication;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.filter.FilterDevice;
import dev.lockstep.block.graph.Gate;
import java.util.Set;
import java.util.concurrent.Semaphore;

/// Splits long zero and discard requests of the guest.
///
/// A checkpoint waits for the requests in flight, and the secondary must save what they overwrite. At
/// most [#STEP_BYTES] of such requests are therefore in flight, and checkpoints fit between the steps.
public final class RequestSplitter extends FilterDevice {
    /// A step must finish well within the peer's I/O time-out. At 100 MB/s it takes a third of a
    /// second.
    public static final int STEP_BYTES = 32 << 20;

    /// The unit in which steps are counted, which limits the number of small ones.
    private static final int CLUSTER_BYTES = 64 << 10;

    private final Semaphore clusters = new Semaphore(STEP_BYTES / CLUSTER_BYTES, true);

    /// Creates a splitter in front of the guest's gate.
    public RequestSplitter(Gate guest) {
        super(guest);
    }

    private interface Step {
        void run(long offset, long length, boolean first) throws BlockException;
    }

    /// Only the first step may be rejected as not fast, because later ones follow a change.
    @Override
    public void zero(long offset, long length, Set<WriteFlag> flags) throws BlockException {
        Set<WriteFlag> rest = WriteFlag.without(flags, WriteFlag.FAST);
        inSteps(offset, length, (from, bytes, first) -> child.zero(from, bytes, first ? flags : rest));
    }

    @Override
    public void discard(long offset, long length) throws BlockException {
        inSteps(offset, length, (from, bytes, _) -> child.discard(from, bytes));
    }

    private void inSteps(long offset, long length, Step step) throws BlockException {
        for (long done = 0; done < length; ) {
            long bytes = Math.min(STEP_BYTES, length - done);
            int taken = (int) Math.ceilDiv(bytes, (long) CLUSTER_BYTES);
            clusters.acquireUninterruptibly(taken);
            try {
                step.run(offset + done, bytes, done == 0);
            } finally {
                clusters.release(taken);
            }
            done += bytes;
        }
    }
}
