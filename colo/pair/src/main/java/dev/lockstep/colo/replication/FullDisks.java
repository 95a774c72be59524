package dev.lockstep.colo.replication;

import static dev.lockstep.block.Units.SECTOR_BYTES;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.Zeroes;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.quorum.QuorumEvent.Operation;
import dev.lockstep.colo.tracking.AttachedPeer;
import dev.lockstep.colo.tracking.LocalDisk;
import dev.lockstep.colo.tracking.OutOfSyncTracker;
import dev.lockstep.colo.tracking.PairListener;
import java.nio.ByteBuffer;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.concurrent.locks.ReentrantLock;
import org.jspecify.annotations.Nullable;

/// Settles a write for which some members have no space. Thread-safe.
///
/// If the minimum number of members has stored the write, the volume continues without the full ones. Otherwise the
/// write fails with `NO_SPACE` and its range is made equal on all disks, so that every session continues. That needs no
/// space: a sector that is zero on a full disk is released on all disks, and every other sector is allocated there.
/// If a full disk rejects even that, because its snapshots need space, all disks take its content.
public final class FullDisks {
    /// How much of a range is compared at a time.
    private static final int STEP_BYTES = 1 << 20;

    private final Gate local;
    private final OutOfSyncTracker outOfSync;
    private final AckPolicy ackPolicy;
    private final PairListener listener;

    /// Guards changes of `localLeaves` and the loss of full peers, so that concurrent writes together keep the minimum.
    private final ReentrantLock lock = new ReentrantLock();

    /// Whether the primary is giving up its role because its disk is full.
    private volatile boolean localLeaves;

    /// The minimum number of members; 0 for a pair, in which a full disk counts as failed.
    public volatile int minimum;

    FullDisks(LocalDisk disk, AckPolicy ackPolicy, PairListener listener) {
        this.local = disk.gate();
        this.outOfSync = disk.outOfSync();
        this.ackPolicy = ackPolicy;
        this.listener = listener;
    }

    /// Examines a write that all disks have finished. The caller has locked and marked its range.
    ///
    /// @param isDurable whether the write has FUA
    /// @throws BlockException if too few members have space for it. The caller has nothing more to track
    void settle(ReplicatedRequest request, long offset, long length, boolean isDurable) throws BlockException {
        if (minimum == 0 || request.succeeded() || (request.localFailure != null && !isFull(request.localFailure))) {
            return;
        }
        AckPolicy.Policy policy = ackPolicy.policy();
        List<AttachedPeer> required = policy.peers().stream()
                .filter(peer -> policy.needed().sessions().contains(peer.session))
                .toList();
        List<AttachedPeer> full = new ArrayList<>(required);
        full.removeIf(peer -> !isFull(request.failureOf(peer.session)));
        if ((request.localFailure == null && full.isEmpty()) || leaveIfSpare(request, required)) {
            return;
        }
        if (isDurable) {
            // The error may come from the sync. That member's disk has failed, and the write waits as a flush would.
            ReplicatedRequest flush = ReplicatedRequest.flush().runOn(full);
            full.removeIf(peer -> !flush.isDoneOn(peer.session));
            if (request.localFailure == null && full.isEmpty()) {
                return;
            }
        }
        request.loseFailedPeers(listener, peer -> !full.contains(peer));
        outOfSync.add(offset, length);
        try {
            for (long at = offset; at < offset + length; ) {
                long end = Math.min(offset + length, (at / STEP_BYTES + 1) * STEP_BYTES);
                equalise(at, (int) (end - at), policy.peers(), full);
                at = end;
            }
        } catch (BlockException e) {
            OutOfSyncTracker.add(outOfSync.differing, offset, length);
            listener.localFull(request.failure(e));
            throw e;
        }
        BlockException error = noSpace(request.localFailure != null, full, offset, length);
        listener.rejected(request.failure(error));
        throw error;
    }

    private static boolean isFull(@Nullable BlockException failure) {
        return failure != null && failure.kind() == Kind.NO_SPACE;
    }

    /// Gives up the disks that have failed a request if enough others have stored it, and returns whether it did.
    private boolean leaveIfSpare(ReplicatedRequest request, List<AttachedPeer> required) {
        BlockException localFailure = request.localFailure;
        lock.lock();
        try {
            long stored = required.stream()
                    .filter(peer -> request.isDoneOn(peer.session) && peer.gate.failure() == null)
                    .count();
            if (stored + (localFailure == null && !localLeaves ? 1 : 0) < minimum) {
                return false;
            }
            request.loseFailedPeers(listener);
            localLeaves |= localFailure != null;
            return true;
        } finally {
            lock.unlock();
        }
    }

    /// Gives up the primary role if [#settle] has decided so. The caller holds no range of [OutOfSyncTracker#ranges].
    ///
    /// The writes in flight are settled first, and later ones reach no peer. The successors are therefore
    /// equal, and need no space to reconcile.
    void handOverIfFull(PairListener.Failure failure) {
        if (localLeaves && isFull(failure.cause())) {
            try (var _ = outOfSync.ranges.exclusive(0, local.size())) {
                listener.localFull(failure);
                for (AttachedPeer peer : ackPolicy.policy().peers()) {
                    boolean _ = peer.lose(new BlockException(Kind.GONE, "the primary's disk is full"));
                }
            }
        }
    }

    /// Makes a range equal on all disks. A peer that fails is lost.
    ///
    /// @throws BlockException if the local disk fails
    private void equalise(long offset, int length, List<AttachedPeer> peers, List<AttachedPeer> full)
            throws BlockException {
        ByteBuffer ours = read(local, offset, length);
        ByteBuffer wanted = ByteBuffer.allocate(length).put(0, ours, 0, length);
        Map<AttachedPeer, ByteBuffer> theirs = new HashMap<>();
        for (AttachedPeer peer : peers) {
            try {
                ByteBuffer found = read(peer.gate, offset, length);
                theirs.put(peer, found);
                for (Run run : full.contains(peer) ? runs(offset, found) : List.<Run>of()) {
                    if (run.zero) {
                        Zeroes.put(run.of(wanted));
                    }
                }
            } catch (BlockException e) {
                peer.lose(new PairListener.Failure(Operation.READ, offset, length, e), listener);
            }
        }
        // A disk that has no space for a snapshot's before-images cannot change at all, so the others follow it.
        Map<Gate, ByteBuffer> contents = new LinkedHashMap<>(Map.of(local, ours));
        theirs.forEach((peer, found) -> contents.put(peer.gate, found));
        Map<Gate, BlockException> failures = rewrite(contents, offset, wanted, false);
        for (Gate disk : contents.keySet()) {
            if (isFull(failures.get(disk))) {
                ByteBuffer kept = Objects.requireNonNull(contents.get(disk));
                failures = rewrite(contents, offset, ByteBuffer.allocate(length).put(0, kept, 0, length), true);
            }
        }
        for (AttachedPeer peer : theirs.keySet()) {
            BlockException failure = failures.get(peer.gate);
            if (failure != null) {
                peer.lose(new PairListener.Failure(Operation.WRITE, offset, length, failure), listener);
            }
        }
        BlockException localFailure = failures.get(local);
        if (localFailure != null) {
            throw localFailure;
        }
    }

    /// Writes to each disk the sectors in which it differs, and returns the failures.
    ///
    /// @param contents what each disk held before the first call
    /// @param isRepeated whether the disks must be read again
    private static Map<Gate, BlockException> rewrite(
            Map<Gate, ByteBuffer> contents, long offset, ByteBuffer wanted, boolean isRepeated) {
        Map<Gate, BlockException> failures = new HashMap<>();
        contents.forEach((disk, found) -> {
            try {
                if (isRepeated) {
                    disk.read(offset, found.duplicate());
                }
                rewrite(disk, offset, found, wanted);
            } catch (BlockException e) {
                failures.put(disk, e);
            }
        });
        return failures;
    }

    private static ByteBuffer read(Gate disk, long offset, int length) throws BlockException {
        ByteBuffer bytes = ByteBuffer.allocate(length);
        disk.read(offset, bytes);
        return bytes.clear();
    }

    private static void rewrite(Gate disk, long offset, ByteBuffer found, ByteBuffer wanted) throws BlockException {
        for (Run run : runs(offset, wanted)) {
            if (run.of(found).equals(run.of(wanted))) {
                continue;
            }
            if (run.zero) {
                disk.zero(offset + run.from, run.to - run.from, WriteFlag.UNMAP);
            } else {
                disk.write(offset + run.from, run.of(wanted), WriteFlag.NONE);
            }
        }
    }

    /// Adjacent sectors of a buffer that are all zero, or of which none is.
    private record Run(int from, int to, boolean zero) {
        ByteBuffer of(ByteBuffer bytes) {
            return bytes.slice(from, to - from);
        }
    }

    /// @param offset where the buffer begins on the disk
    private static List<Run> runs(long offset, ByteBuffer bytes) {
        List<Run> runs = new ArrayList<>();
        for (int from = 0; from < bytes.limit(); ) {
            int to = (int) Math.min(bytes.limit(), from + SECTOR_BYTES - (offset + from) % SECTOR_BYTES);
            boolean zero = Zeroes.fill(bytes, from, to - from);
            boolean extending = !runs.isEmpty() && runs.getLast().zero == zero;
            runs.add(new Run(extending ? runs.removeLast().from : from, to, zero));
            from = to;
        }
        return runs;
    }

    private BlockException noSpace(boolean localFull, List<AttachedPeer> full, long offset, long length) {
        List<String> names = new ArrayList<>(localFull ? List.of("the primary") : List.of());
        full.forEach(peer -> names.add(peer.member));
        return BlockException.at(
                Kind.NO_SPACE,
                local,
                "write",
                offset,
                length,
                "No space left on %s; free space there, delete snapshots, or discard data"
                        .formatted(String.join(" and ", names)));
    }
}
