package dev.lockstep.colo.replication;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.Pending;
import dev.lockstep.block.WriteRecord;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.quorum.QuorumEvent.Operation;
import dev.lockstep.colo.machine.Nonce;
import dev.lockstep.colo.tracking.AttachedPeer;
import dev.lockstep.colo.tracking.PairListener;
import java.nio.ByteBuffer;
import java.util.ArrayList;
import java.util.List;
import java.util.function.Predicate;
import java.util.function.Supplier;
import org.jspecify.annotations.Nullable;

/// One request on several disks: started on every peer, run locally, then awaited on the peers. Failures are
/// recorded, not thrown, and one does not stop the request on another disk. One thread at a time uses an instance.
public final class ReplicatedRequest {
    private final Operation operation;
    private final long offset;
    private final long length;
    private final BeginOnPeer onPeer;
    private final List<Part> parts = new ArrayList<>(2);

    @Nullable
    public BlockException localFailure;

    /// The first failure of a peer.
    @Nullable
    public BlockException peerFailure;

    private @Nullable Pending localPending;
    private boolean peersHadRecentWrites = true;

    /// The request on one peer.
    private static final class Part {
        final AttachedPeer peer;

        @Nullable
        Pending pending;

        @Nullable
        BlockException failure;

        Part(AttachedPeer peer) {
            this.peer = peer;
        }
    }

    /// Creates a request. A flush has no range.
    ReplicatedRequest(Operation operation, long offset, long length, BeginOnPeer onPeer) {
        this.operation = operation;
        this.offset = offset;
        this.length = length;
        this.onPeer = onPeer;
    }

    /// Creates a flush.
    static ReplicatedRequest flush() {
        return new ReplicatedRequest(Operation.FLUSH, 0, 0, Gate::startFlush);
    }

    /// Begins the request on a peer. It may be called several times.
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

    /// Runs the request on all disks concurrently, and returns when all have finished.
    ReplicatedRequest runTogether(List<AttachedPeer> peers, OnLocal onLocal) {
        begin(peers, onPeer);
        try {
            tryLocal(onLocal);
        } finally {
            awaitPeers();
        }
        return this;
    }

    /// Starts the request on all disks, and returns when all have finished. The peers are slower and are awaited
    /// first, so the local disk seldom costs another wake-up.
    ReplicatedRequest startTogether(List<AttachedPeer> peers, BeginOnLocal onLocal) {
        begin(peers, onPeer);
        try {
            tryLocal(() -> localPending = onLocal.begin());
        } finally {
            awaitPeers();
        }
        return awaitLocal(() -> {});
    }

    /// Starts a write as a record, without blocking. [#finish] must follow.
    ///
    /// @param onLocal starts the local write, or returns null if that needs a thread
    /// @param isPeersFirst whether the local write begins only when the peers have completed theirs
    void startNow(
            WriteRecord record,
            ByteBuffer data,
            List<AttachedPeer> peers,
            Supplier<@Nullable Pending> onLocal,
            boolean isPeersFirst) {
        begin(peers, peer -> {
            Pending started = peer.startWriteNow(record, offset, data);
            if (started != null) {
                return started;
            }
            record.block();
            return () -> onPeer.begin(peer).await();
        });
        Runnable startLocal = () -> {
            localPending = onLocal.get();
            if (localPending == null) {
                record.block();
            }
        };
        if (isPeersFirst) {
            record.afterReplies(startLocal);
        } else {
            startLocal.run();
        }
    }

    /// Returns when all disks have finished the write of [#startNow].
    ///
    /// @param onLocal does the local write, unless that has been started
    ReplicatedRequest finish(OnLocal onLocal) {
        awaitPeers();
        return awaitLocal(onLocal);
    }

    private ReplicatedRequest awaitLocal(OnLocal unlessStarted) {
        tryLocal(localPending == null ? unlessStarted : localPending::await);
        return this;
    }

    /// Does the request on the local disk and then on the peers, unless the local disk refused it.
    ReplicatedRequest runInTurn(List<AttachedPeer> peers, OnLocal onLocal) {
        tryLocal(onLocal);
        return refused() ? this : runOn(peers);
    }

    /// Does the request on the peers, and then on the local disk.
    ReplicatedRequest runPeersFirst(List<AttachedPeer> peers, OnLocal onLocal) {
        runOn(peers).tryLocal(onLocal);
        return this;
    }

    /// Runs the request on peers that have not had it yet, and returns when they have finished.
    ReplicatedRequest runOn(List<AttachedPeer> peers) {
        begin(peers, onPeer);
        awaitPeers();
        return this;
    }

    /// Returns whether the local disk rejected the request as unsupported, without changing anything.
    boolean refused() {
        return localFailure != null && localFailure.kind() == Kind.UNSUPPORTED;
    }

    /// Returns whether no disk has failed the request.
    public boolean succeeded() {
        return localFailure == null && peerFailure == null;
    }

    /// Returns whether the request has succeeded on all disks, and every peer had the earlier writes when it began.
    boolean coversPeers() {
        return succeeded() && hasPeers() && peersHadRecentWrites;
    }

    /// Returns whether the request went to any peer.
    boolean hasPeers() {
        return !parts.isEmpty();
    }

    /// Returns whether the request went to the peer of a session.
    boolean wasSentTo(Nonce session) {
        return part(session) != null;
    }

    /// Returns whether the peer of a session completed the request.
    boolean isDoneOn(Nonce session) {
        Part part = part(session);
        return part != null && part.failure == null;
    }

    /// Returns why the peer of a session failed the request; null if it did not, or did not receive it.
    @Nullable
    BlockException failureOf(Nonce session) {
        Part part = part(session);
        return part == null ? null : part.failure;
    }

    private @Nullable Part part(Nonce session) {
        for (Part part : parts) {
            if (part.peer.session.equals(session)) {
                return part;
            }
        }
        return null;
    }

    /// Marks the peers that failed the request as lost.
    ReplicatedRequest loseFailedPeers(PairListener listener) {
        return loseFailedPeers(listener, _ -> true);
    }

    /// Marks the chosen peers as lost if they failed the request.
    ReplicatedRequest loseFailedPeers(PairListener listener, Predicate<AttachedPeer> chosen) {
        for (Part part : parts) {
            if (part.failure != null && chosen.test(part.peer)) {
                part.peer.lose(failure(part.failure), listener);
            }
        }
        return this;
    }

    /// Describes a failure of this request.
    PairListener.Failure failure(BlockException cause) {
        return new PairListener.Failure(operation, offset, length, cause);
    }

    private void tryLocal(OnLocal onLocal) {
        try {
            onLocal.run();
        } catch (BlockException e) {
            localFailure = e;
        }
    }

    private void begin(List<AttachedPeer> peers, BeginOnPeer start) {
        for (AttachedPeer peer : peers) {
            Part part = new Part(peer);
            parts.add(part);
            peersHadRecentWrites &= peer.hasRecentWrites;
            try {
                part.pending = start.begin(peer.gate);
            } catch (BlockException e) {
                failed(part, e);
            }
        }
    }

    /// Returns when each peer has done the request or failed.
    private void awaitPeers() {
        for (Part part : parts) {
            Pending pending = part.pending;
            part.pending = null;
            try {
                if (pending != null) {
                    pending.await();
                }
            } catch (BlockException e) {
                failed(part, e);
            }
        }
    }

    private void failed(Part part, BlockException cause) {
        part.failure = cause;
        if (peerFailure == null) {
            peerFailure = cause;
        }
    }
}
