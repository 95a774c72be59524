package dev.lockstep.colo.primary;

import dev.lockstep.block.BlockException;
import dev.lockstep.colo.machine.Acknowledgement;
import java.util.concurrent.locks.Condition;
import java.util.concurrent.locks.ReentrantLock;
import java.util.function.Predicate;
import java.util.function.UnaryOperator;
import org.jspecify.annotations.Nullable;

/// The condition for acknowledging a pair's requests, and the wait for a change of it. Thread-safe.
final class AckPolicy {
    /// Guards: every change of `policy` and `aborted`. `decided` wakes requests that wait for one.
    private final ReentrantLock lock = new ReentrantLock();

    private final Condition decided = lock.newCondition();
    private volatile Policy policy = new Policy(Acknowledgement.LOCAL_ONLY, null);
    private volatile @Nullable BlockException aborted;

    /// How long a request waits for a decision before it fails.
    volatile long timeoutNanos = Long.MAX_VALUE;

    /// A snapshot of the policy, which each request reads once.
    ///
    /// @param replica the attached peer; null if there is none
    record Policy(Acknowledgement needed, @Nullable AttachedPeer replica) {
        /// Returns whether a request that reached the local disk but not `missed` may be acknowledged.
        boolean permits(@Nullable AttachedPeer missed) {
            return needed.isLocalOnly() || (!needed.holds() && replica != null && replica != missed);
        }
    }

    Policy policy() {
        return policy;
    }

    /// Attaches a peer, or none.
    void peer(@Nullable AttachedPeer replica) {
        change(now -> new Policy(now.needed, replica));
    }

    /// Sets the condition for all requests, including those that wait.
    void need(Acknowledgement needed) {
        change(now -> new Policy(needed, now.replica));
    }

    /// Fails all present and future waits. Used at shutdown.
    void abort(BlockException cause) {
        lock.lock();
        try {
            aborted = cause;
            decided.signalAll();
        } finally {
            lock.unlock();
        }
    }

    /// Waits until a request that reached only the local disk may be acknowledged.
    ///
    /// @param missed the peer that failed it; null if there was none. A peer attached later receives it
    ///     in its resync
    void awaitAcknowledgement(@Nullable AttachedPeer missed) throws BlockException {
        if (policy.needed.isLocalOnly()) {
            return;
        }
        awaitUntil(now -> now.permits(missed));
    }

    /// Delays a new request while writes are suspended.
    void awaitNoHold() throws BlockException {
        if (policy.needed.holds()) {
            awaitUntil(now -> !now.needed.holds());
        }
    }

    private void awaitUntil(Predicate<Policy> decision) throws BlockException {
        long begin = System.nanoTime();
        boolean interrupted = false;
        lock.lock();
        try {
            while (!decision.test(policy)) {
                BlockException cause = aborted;
                if (cause != null) {
                    throw cause.again();
                }
                long left = timeoutNanos - (System.nanoTime() - begin);
                if (left <= 0) {
                    throw new BlockException(
                            BlockException.Kind.TIMEOUT,
                            "the write was held because this node may not continue without its peer");
                }
                try {
                    long _ = decided.awaitNanos(left);
                } catch (InterruptedException _) {
                    interrupted = true;
                }
            }
        } finally {
            lock.unlock();
            if (interrupted) {
                Thread.currentThread().interrupt();
            }
        }
    }

    private void change(UnaryOperator<Policy> change) {
        lock.lock();
        try {
            policy = change.apply(policy);
            decided.signalAll();
        } finally {
            lock.unlock();
        }
    }
}
