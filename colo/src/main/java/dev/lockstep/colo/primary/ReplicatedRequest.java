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

    private @Nullable Pending pending;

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

    /// Starts the request on the peer, after the local disk has completed it, and waits up to 2 ms.
    ///
    /// @return whether the peer succeeded in that time; if not, the caller must call [#awaitPeer]
    boolean succeedsSoon(BeginOnPeer onPeer) {
        begin(onPeer);
        return pending != null && pending.succeedsWithin(InlineWaits.NANOS);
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
            pending = onPeer.begin(replica.gate);
        } catch (BlockException e) {
            peerFailure = e;
        }
    }

    /// Returns when the peer has done the request or failed.
    void awaitPeer() {
        if (pending == null) {
            return;
        }
        try {
            pending.await();
        } catch (BlockException e) {
            peerFailure = e;
        }
    }
}
