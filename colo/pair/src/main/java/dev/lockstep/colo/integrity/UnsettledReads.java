package dev.lockstep.colo.integrity;

import static dev.lockstep.block.checksum.ChecksumFile.BLOCK_BYTES;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.CopyBuffers;
import dev.lockstep.block.checksum.BlockCopy.Check;
import dev.lockstep.block.checksum.BlockVerdict;
import dev.lockstep.block.checksum.BlockVerdict.Voters;
import dev.lockstep.block.checksum.ChecksumDevice;
import dev.lockstep.colo.tracking.AttachedPeer;
import dev.lockstep.colo.tracking.OutOfSyncTracker;
import java.nio.ByteBuffer;
import java.util.List;
import java.util.Map;
import java.util.TreeMap;
import org.jspecify.annotations.Nullable;

/// Compares the unsettled blocks of a pair's primary with its peer before a client reads them. Unlike members, a pair
/// serves before it has compared its disks, and that comparison must not change what a client has read. It also
/// examines the unchecked blocks in which a read has met a mismatch. Thread-safe.
final class UnsettledReads {
    /// The count of mismatched blocks at which a node without a peer stops counting, which costs two further reads.
    private static final long COUNTED_BLOCKS_MAX = 1_000;

    private final LocalCopy local;
    private final OutOfSyncTracker outOfSync;

    UnsettledReads(LocalCopy local, OutOfSyncTracker outOfSync) {
        this.local = local;
        this.outOfSync = outOfSync;
    }

    /// Whether a running resync may replace a block of a range, even one that matches its checksum. It does not block.
    boolean awaitsResync(long offset, long length) {
        for (AttachedPeer peer : local.peers()) {
            if (!peer.inSync && isWitness(peer, offset, length)) {
                return true;
            }
        }
        return false;
    }

    private boolean isWitness(AttachedPeer peer, long offset, long length) {
        return peer.repairSource
                && outOfSync.isPair()
                && local.checksums()
                        .filter(it -> it.isUnsettled(offset, length))
                        .isPresent();
    }

    /// Replaces the blocks of an unlocked range for which the peer has better evidence.
    void correct(long offset, long length) throws BlockException {
        for (AttachedPeer peer : local.peers()) {
            if (isWitness(peer, offset, length)) {
                forEachPiece(offset, length, (at, data) -> correctPiece(peer, at, data));
            }
        }
    }

    /// Returns a number that grows whenever a read of the disk accepts a mismatch. It does not block.
    long acceptedMismatches() {
        ChecksumDevice checksums = local.checksums().orElse(null);
        return checksums == null ? 0 : checksums.evidence().acceptedMismatches();
    }

    /// Replaces the mismatched blocks of an unlocked range for which a peer in sync has what this node has last
    /// written. It counts those that stay, unless the peer has the same data.
    ///
    /// @return whether the range must be read again, because this or another request may have changed it
    boolean examine(long offset, long length) throws BlockException {
        ChecksumDevice checksums = local.checksums().orElse(null);
        AttachedPeer peer =
                local.peers().stream().filter(it -> it.repairSource).findFirst().orElse(null);
        if (checksums == null
                || !outOfSync.isPair()
                || (peer == null && checksums.countMismatches(0) >= COUNTED_BLOCKS_MAX)) {
            return false;
        }
        forEachPiece(offset, length, (at, data) -> examinePiece(checksums, peer, at, data));
        return true;
    }

    private void examinePiece(ChecksumDevice checksums, @Nullable AttachedPeer peer, long offset, ByteBuffer data)
            throws BlockException {
        BlockRewrites rewrites = new BlockRewrites(offset, data);
        PeerCopy copy = null;
        for (int block = 0; block * BLOCK_BYTES < data.limit(); block++) {
            long at = offset + (long) block * BLOCK_BYTES;
            ByteBuffer own = RangeCopies.block(data, block);
            if (!checksums.evidence().isMismatch(at, own)) {
                continue;
            }
            copy = copy == null && peer != null ? new PeerCopy(peer, offset, data.limit()) : copy;
            if (copy != null && copy.isLastWrittenBy(checksums, block)) {
                rewrites.add(block, copy.block(block), false, List.of(copy.peer));
                checksums.countRepairs(1);
            } else if (copy == null
                    || !copy.isReadable(block)
                    || !copy.block(block).equals(own)) {
                long _ = checksums.countMismatches(1);
            }
        }
        for (BlockRewrites.Run run : rewrites.runs()) {
            local.replace(run);
        }
    }

    /// Work on whole blocks that are locked, and have been read into a buffer from index 0 on.
    private interface PieceTask {
        void run(long offset, ByteBuffer data) throws BlockException;
    }

    private void forEachPiece(long offset, long length, PieceTask task) throws BlockException {
        long from = offset / BLOCK_BYTES * BLOCK_BYTES;
        long end = Math.min(local.gate.size(), Math.ceilDiv(offset + length, BLOCK_BYTES) * BLOCK_BYTES);
        ByteBuffer data = CopyBuffers.take();
        try {
            for (long at = from; at < end; at += data.limit()) {
                data.limit((int) Math.min(data.capacity(), end - at));
                try (var _ = outOfSync.ranges.exclusive(at, data.limit())) {
                    local.readLocked(at, data.duplicate());
                    task.run(at, data);
                }
            }
        } finally {
            CopyBuffers.giveBack(data);
        }
    }

    private void correctPiece(AttachedPeer peer, long offset, ByteBuffer data) throws BlockException {
        Map<Integer, Check> doubtful = doubtfulBlocks(peer, offset, data);
        if (doubtful.isEmpty()) {
            return;
        }
        RangeCopies copies = new RangeCopies(local, List.of(peer), offset, data);
        BlockRewrites rewrites = new BlockRewrites(offset, data);
        for (Map.Entry<Integer, Check> own : doubtful.entrySet()) {
            int block = own.getKey();
            if (BlockVerdict.of(copies.evidence(block, own.getValue()), Voters.ALL, 0)
                    .wrong()
                    .contains(0)) {
                rewrites.add(block, copies.copy(1).block(block), false, List.of(peer));
            }
        }
        for (BlockRewrites.Run run : rewrites.runs()) {
            local.replace(run);
        }
    }

    /// Returns the blocks to compare, counted from the offset, with what the local checksums show about them.
    private Map<Integer, Check> doubtfulBlocks(AttachedPeer peer, long offset, ByteBuffer data) throws BlockException {
        Map<Integer, Check> doubtful = new TreeMap<>();
        ChecksumDevice checksums = local.checksums().orElse(null);
        for (int block = 0; checksums != null && block * BLOCK_BYTES < data.limit(); block++) {
            long at = offset + (long) block * BLOCK_BYTES;
            Check own = checksums.evidence().check(at, RangeCopies.block(data, block));
            boolean isDoubtful = peer.inSync
                    ? own == Check.UNSETTLED && !checksums.evidence().isUnchecked(at)
                    : checksums.isUnsettled(at, 1);
            if (isDoubtful && !checksums.isUndecided(at, 1)) {
                doubtful.put(block, own);
            }
        }
        return doubtful;
    }
}
