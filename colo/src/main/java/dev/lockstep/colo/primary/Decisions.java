package dev.lockstep.colo.primary;

import dev.lockstep.block.BlockException;
import dev.lockstep.colo.machine.Acknowledgement;
import java.util.concurrent.locks.Condition;
import java.util.concurrent.locks.ReentrantLock;
import java.util.function.Predicate;
import java.util.function.UnaryOperator;
import org.jspecify.annotations.Nullable;

/// What a pair's requests need before they are acknowledged, and the wait until that is decided.
final class Decisions {
    /// Guards: every change of `policy` and `aborted`. `decided` wakes requests that wait for one.
    private final ReentrantLock lock = new ReentrantLock();

    private final Condition decided = lock.newCondition();
    private volatile Policy policy = new Policy(Acknowledgement.LOCAL_ONLY, null);
    private volatile @Nullable BlockException aborted;

    /// How long a request waits for a decision before it fails.
    volatile long timeoutNanos = Long.MAX_VALUE;

    /// What requests look at, once each.
    ///
    /// @param replica the peer that is attached, or null
    record Policy(Acknowledgement needed, @Nullable AttachedPeer replica) {
        /// Whether a request may be acknowledged that is on the local disk, but not on `missed`.
        boolean permits(@Nullable AttachedPeer missed) {
            return switch (needed) {
                case LOCAL_ONLY -> true;
                case BOTH -> replica != null && replica != missed;
                case HOLD -> false;
            };
        }
    }

    Policy policy() {
        return policy;
    }

    /// Attaches a peer, or none.
    void peer(@Nullable AttachedPeer replica) {
        change(now -> new Policy(now.needed, replica));
    }

    /// Decides what requests need from now on, those that wait included.
    void need(Acknowledgement needed) {
        change(now -> new Policy(needed, now.replica));
    }

    /// Fails those that wait, and those that come to: nobody will decide any more.
    void abort(BlockException cause) {
        lock.lock();
        try {
            aborted = cause;
            decided.signalAll();
        } finally {
            lock.unlock();
        }
    }

    /// @param missed the peer that did not do the request, or null if there was none. Another peer,
    ///     attached since, is given it by the copy that makes it whole
    void awaitAcknowledgement(@Nullable AttachedPeer missed) throws BlockException {
        if (policy.needed == Acknowledgement.LOCAL_ONLY) {
            return;
        }
        awaitUntil(now -> now.permits(missed));
    }

    /// Keeps a new request from beginning while nothing is acknowledged anyway.
    void awaitNoHold() throws BlockException {
        if (policy.needed == Acknowledgement.HOLD) {
            awaitUntil(now -> now.needed != Acknowledgement.HOLD);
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
