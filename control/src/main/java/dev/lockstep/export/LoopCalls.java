package dev.lockstep.export;

import dev.lockstep.block.BlockException;
import dev.lockstep.unix.LoopThreads;
import java.util.concurrent.Semaphore;
import java.util.function.BooleanSupplier;
import org.jspecify.annotations.Nullable;

/// The fast-path calls of an export's loop. If one hangs, another thread takes over the loop. The call keeps its
/// buffer, and all others are declined until it returns. Confined to the loop.
public final class LoopCalls {
    private final LoopThreads threads;
    private LateResult nextLate = new LateResult();
    private @Nullable LateResult lastLate;
    private boolean isInCall;

    private static final class LateResult {
        final Semaphore ended = new Semaphore(0);
        volatile boolean succeeded;

        boolean await() {
            ended.acquireUninterruptibly();
            ended.release();
            return succeeded;
        }
    }

    /// A request that should not block. It must not use the loop's state.
    public interface Call {
        /// Returns false if the disk declines.
        boolean run() throws BlockException;
    }

    public LoopCalls(LoopThreads threads) {
        this.threads = threads;
    }

    /// Whether a call of an earlier leader has not returned yet.
    public boolean isHung() {
        return lastLate != null && lastLate.ended.availablePermits() == 0;
    }

    /// Runs a call, and throws [LoopThreads.LeadLost] if the loop has been taken over meanwhile.
    public boolean run(Call call) throws BlockException {
        if (isHung()) {
            return false;
        }
        LateResult late = nextLate;
        boolean succeeded = false;
        isInCall = true;
        long number = threads.beginCall();
        try {
            succeeded = call.run();
            return succeeded;
        } finally {
            end(number, late, succeeded);
        }
    }

    private void end(long number, LateResult late, boolean succeeded) {
        if (!threads.endCall(number)) {
            late.succeeded = succeeded;
            late.ended.release();
            throw new LoopThreads.LeadLost();
        }
        isInCall = false;
    }

    /// Begins a turn. If the last one hangs in a call, returns a function with which any thread can await its success.
    public @Nullable BooleanSupplier takeOver() {
        if (!isInCall) {
            return null;
        }
        isInCall = false;
        lastLate = nextLate;
        nextLate = new LateResult();
        return lastLate::await;
    }
}
