package dev.lockstep.colo.replication;

import dev.lockstep.block.BlockException;
import dev.lockstep.colo.machine.Acknowledgement;
import dev.lockstep.colo.machine.Nonce;
import dev.lockstep.colo.tracking.AttachedPeer;
import dev.lockstep.colo.tracking.PairListener;
import java.util.List;
import java.util.concurrent.locks.Condition;
import java.util.concurrent.locks.ReentrantLock;
import java.util.function.Predicate;
import java.util.function.UnaryOperator;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;

/// The attached peers, the condition for acknowledging requests, and the wait for a change of either. Thread-safe.
final class AckPolicy {
    /// Guards: every change of `policy` and `aborted`. `decided` wakes requests that wait for one.
    private final ReentrantLock lock = new ReentrantLock();

    private final Condition decided = lock.newCondition();
    private volatile Policy policy = Policy.of(Acknowledgement.LOCAL_ONLY, List.of());
    private volatile @Nullable BlockException aborted;

    /// How long a request waits for a decision before it fails.
    volatile long timeoutNanos = Long.MAX_VALUE;

    /// A snapshot of the policy, which each request reads once.
    ///
    /// @param peers the attached peers, to which every request goes
    /// @param isSteady whether requests are acknowledged, and by exactly the attached peers
    record Policy(Acknowledgement needed, List<AttachedPeer> peers, boolean isSteady) {
        static Policy of(Acknowledgement needed, List<AttachedPeer> peers) {
            return new Policy(
                    needed,
                    peers,
                    !needed.holds()
                            && needed.sessions().size() == peers.size()
                            && peers.stream().allMatch(peer -> needed.sessions().contains(peer.session)));
        }

        /// Returns whether a request that the local disk has completed may be acknowledged.
        boolean permits(ReplicatedRequest request) {
            for (Nonce session : needed.sessions()) {
                if (!request.isDoneOn(session)) {
                    return false;
                }
            }
            return !needed.holds();
        }

        /// Whether writes wait for a peer to return, or for the decision to continue without it.
        boolean lacksPeer() {
            return needed.holds()
                    || peers.stream()
                                    .filter(it -> needed.sessions().contains(it.session) && it.gate.failure() == null)
                                    .count()
                            < needed.sessions().size();
        }

        /// Returns the peers that must complete a request, and were attached after it began.
        List<AttachedPeer> missedBy(ReplicatedRequest request) {
            return peers.stream()
                    .filter(peer -> needed.sessions().contains(peer.session) && !request.wasSentTo(peer.session))
                    .toList();
        }
    }

    Policy policy() {
        return policy;
    }

    /// Returns whether another policy has applied since a snapshot, even if the present one is equal to it again.
    @SuppressWarnings("ReferenceEquality")
    boolean hasChangedSince(Policy snapshot) {
        return policy != snapshot;
    }

    void attach(AttachedPeer peer) {
        change(now -> Policy.of(
                now.needed, Stream.concat(now.peers.stream(), Stream.of(peer)).toList()));
    }

    void detach(AttachedPeer peer) {
        change(now -> Policy.of(
                now.needed, now.peers.stream().filter(it -> it != peer).toList()));
    }

    /// Sets the condition for all requests, including those that wait.
    void need(Acknowledgement needed) {
        change(now -> needed.equals(now.needed) ? now : Policy.of(needed, now.peers));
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

    /// Waits until a request that the local disk has completed may be acknowledged, and meanwhile sends it to the
    /// required peers that it has missed. The caller keeps other writes from its range.
    void awaitAcknowledgement(ReplicatedRequest request, PairListener listener) throws BlockException {
        if (policy.permits(request)) {
            return;
        }
        long begin = System.nanoTime();
        while (true) {
            Policy now = awaitUntil(
                    it -> it.permits(request) || !it.missedBy(request).isEmpty(), begin);
            if (now.permits(request)) {
                return;
            }
            request.runOn(now.missedBy(request)).loseFailedPeers(listener);
        }
    }

    /// Delays a new request while writes are suspended.
    void awaitNoHold() throws BlockException {
        if (policy.needed.holds()) {
            Policy _ = awaitUntil(now -> !now.needed.holds(), System.nanoTime());
        }
    }

    /// Waits after a read that no peer could repair, if a write would wait for a peer too.
    ///
    /// @param tried the policy at the start of the read
    /// @param begin when the read first failed, by [System#nanoTime]
    /// @return whether the peers have changed, so that the read should be repeated
    boolean awaitPeers(Policy tried, long begin) throws BlockException {
        try {
            return !awaitUntil(now -> !now.equals(tried) || !now.lacksPeer(), begin)
                    .equals(tried);
        } catch (BlockException e) {
            if (e.kind() != BlockException.Kind.TIMEOUT) {
                throw e;
            }
            return false;
        }
    }

    /// @param begin when the request began to wait, by [System#nanoTime]
    private Policy awaitUntil(Predicate<Policy> decision, long begin) throws BlockException {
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
            return policy;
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
