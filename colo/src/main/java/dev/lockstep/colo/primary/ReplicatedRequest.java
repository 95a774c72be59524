package dev.lockstep.colo.primary;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.InlineWaits;
import dev.lockstep.block.Pending;
import dev.lockstep.block.graph.Gate;
import org.jspecify.annotations.Nullable;

/// One request on both disks: started on the peer, run locally, then awaited on the peer. Failures are
/// recorded, not thrown, and one does not stop the other disk's request.
final class ReplicatedRequest {
    /// The peer that was attached when the request began; null if there was none.
    final @Nullable AttachedPeer replica;

    @Nullable
    BlockException localFailure;

    @Nullable
    BlockException peerFailure;

    private @Nullable Pending peerPending;
    private @Nullable Pending localPending;

    ReplicatedRequest(@Nullable AttachedPeer replica) {
        this.replica = replica;
    }

    /// Begins the request on the peer.
    interface BeginOnPeer {
        Pending begin(Gate peer) throws BlockException;
    }

    /// Does the request on the local disk.
    interface OnLocal {
        void run() throws BlockException;
    }

    /// Begins the request on the local disk.
    interface BeginOnLocal {
        Pending begin() throws BlockException;
    }

    /// Runs the request on both disks concurrently, and returns when both have finished.
    ReplicatedRequest runTogether(BeginOnPeer onPeer, OnLocal onLocal) {
        begin(onPeer);
        try {
            tryLocal(onLocal);
        } finally {
            awaitPeer();
        }
        return this;
    }

    /// Does the request on the local disk and then on the peer, unless the local disk refused it.
    ReplicatedRequest runInTurn(OnLocal onLocal, BeginOnPeer onPeer) {
        tryLocal(onLocal);
        if (!refused()) {
            begin(onPeer);
            awaitPeer();
        }
        return this;
    }

    /// Starts the request on both disks, and waits up to 2 ms.
    ///
    /// @return whether both succeeded in that time; if not, the caller must call [#awaitBoth]
    boolean succeedsSoon(BeginOnPeer onPeer, BeginOnLocal onLocal) {
        long deadline = System.nanoTime() + InlineWaits.NANOS;
        begin(onPeer);
        tryLocal(() -> localPending = onLocal.begin());
        // The peer is the slower one, so the local disk seldom costs a second wake-up.
        peerPending = unlessDone(peerPending, deadline);
        localPending = unlessDone(localPending, deadline);
        return peerPending == null && localPending == null && onBoth();
    }

    private static @Nullable Pending unlessDone(@Nullable Pending request, long deadline) {
        boolean done = request == null
                || request.equals(Pending.DONE)
                || request.succeedsWithin(Math.max(0, deadline - System.nanoTime()));
        return done ? null : request;
    }

    /// Returns when both disks have finished the request that [#succeedsSoon] started.
    void awaitBoth() {
        try {
            if (localPending != null) {
                tryLocal(localPending::await);
            }
        } finally {
            awaitPeer();
        }
    }

    /// Returns whether the local disk rejected the request as unsupported, without changing anything.
    boolean refused() {
        return localFailure != null && localFailure.kind() == Kind.UNSUPPORTED;
    }

    /// Returns whether the peer completed the request.
    boolean onPeer() {
        return replica != null && peerFailure == null;
    }

    /// Returns whether both disks completed the request.
    boolean onBoth() {
        return onPeer() && localFailure == null;
    }

    private void tryLocal(OnLocal onLocal) {
        try {
            onLocal.run();
        } catch (BlockException e) {
            localFailure = e;
        }
    }

    private void begin(BeginOnPeer onPeer) {
        if (replica == null) {
            return;
        }
        try {
            peerPending = onPeer.begin(replica.gate);
        } catch (BlockException e) {
            peerFailure = e;
        }
    }

    /// Returns when the peer has done the request or failed.
    private void awaitPeer() {
        if (peerPending == null) {
            return;
        }
        try {
            peerPending.await();
        } catch (BlockException e) {
            peerFailure = e;
        }
    }
}
