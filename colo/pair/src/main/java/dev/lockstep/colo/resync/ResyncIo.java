package dev.lockstep.colo.resync;

import static dev.lockstep.block.checksum.ChecksumFile.BLOCK_BYTES;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.CopyBuffers;
import dev.lockstep.block.Extent;
import dev.lockstep.block.IoConsumer;
import dev.lockstep.block.Pending;
import dev.lockstep.block.RangeLock;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.Zeroes;
import dev.lockstep.block.bitmap.ClusterBitmap;
import dev.lockstep.block.checksum.BadBlock;
import dev.lockstep.block.checksum.ChecksumDevice;
import dev.lockstep.block.copy.ExtentCursor;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.quorum.QuorumEvent.Operation;
import dev.lockstep.colo.Side;
import dev.lockstep.colo.integrity.BlockChecksums;
import dev.lockstep.colo.integrity.BlockRecovery;
import dev.lockstep.colo.integrity.LocalCopy;
import dev.lockstep.colo.integrity.PieceCopies;
import dev.lockstep.colo.integrity.RangeCopies;
import dev.lockstep.colo.replication.PairDevice;
import dev.lockstep.colo.tracking.AttachedPeer;
import dev.lockstep.colo.tracking.OutOfSyncTracker;
import dev.lockstep.colo.tracking.PairListener;
import dev.lockstep.colo.tracking.PairListener.Failure;
import java.nio.ByteBuffer;
import java.util.ArrayList;
import java.util.BitSet;
import java.util.List;
import org.jspecify.annotations.Nullable;

/// Copies and compares ranges of the local disk and one peer's. The guest's writes to a range wait meanwhile.
public final class ResyncIo {
    /// How many clusters [#copyBack] compares at a time: 1 MiB.
    private static final int COPY_BACK_CLUSTERS = 16;

    private final LocalCopy localCopy;
    private final Gate local;
    private final OutOfSyncTracker outOfSync;
    private final RangeLock ranges;
    private final AttachedPeer replica;
    private final PairListener listener;

    public ResyncIo(PairDevice pair, AttachedPeer replica) {
        this(pair.localCopy, pair.outOfSync(), replica, pair.listener);
    }

    ResyncIo(LocalCopy localCopy, OutOfSyncTracker outOfSync, AttachedPeer replica, PairListener listener) {
        this.localCopy = localCopy;
        this.local = localCopy.gate;
        this.outOfSync = outOfSync;
        this.ranges = outOfSync.ranges;
        this.replica = replica;
        this.listener = listener;
    }

    /// Copies as many bytes as remain in the buffer from the local disk to the peer.
    ///
    /// @param compares whether to send only the blocks whose checksums differ, if the peer offers checksums
    /// @return how many bytes it has sent, at most
    long copy(long offset, ByteBuffer buffer, boolean compares) throws BlockException {
        Gate checksums = compares ? replica.checksums() : null;
        if (localCopy.checksums().isEmpty() || (offset | buffer.remaining()) % BLOCK_BYTES == 0) {
            long sent = copyBlocks(offset, buffer.slice(), checksums);
            buffer.position(buffer.limit());
            return sent;
        }
        // A verdict needs whole blocks.
        long from = offset / BLOCK_BYTES * BLOCK_BYTES;
        long end = Math.min(local.size(), Math.ceilDiv(offset + buffer.remaining(), BLOCK_BYTES) * BLOCK_BYTES);
        ByteBuffer blocks = ByteBuffer.allocate((int) (end - from));
        long sent = copyBlocks(from, blocks, checksums);
        buffer.put(blocks.slice((int) (offset - from), buffer.remaining()));
        return sent;
    }

    private long copyBlocks(long offset, ByteBuffer bytes, @Nullable Gate checksums) throws BlockException {
        BlockRecovery recovery = new BlockRecovery(localCopy, replica);
        int length = bytes.remaining();
        boolean needsVerdict = recovery.needsVerdict(offset, length);
        try (var _ = needsVerdict ? ranges.exclusive(offset, length) : ranges.shared(offset, length)) {
            List<Side.Range> differing = new ArrayList<>();
            if (!BadBlock.tryRead((at, data) -> differing.addAll(compare(checksums, at, data)), offset, bytes)) {
                onPeer(offset, length, _ -> recovery.readAroundBadBlocks(offset, bytes, differing));
            }
            onPeer(offset, length, _ -> recovery.omitUndecided(offset, length, differing));
            BitSet disputed = needsVerdict ? recovery.correctPrimary(offset, bytes, differing) : new BitSet();
            // Members compare every range in which the peer has data.
            if (checksums != null || outOfSync.isPair()) {
                recovery.reportOverwrites(offset, bytes, differing);
            }
            onPeer(offset, length, peer -> {
                disputed.or(recovery.undecidedLocally(offset, length));
                recovery.adoptDisputed(offset, disputed, differing);
                send(peer, offset, bytes, differing);
                recovery.markDisputed(offset, disputed);
            });
            return differing.stream().mapToLong(Side.Range::length).sum();
        }
    }

    /// Copies the first known bad block in some clusters. A resync to a peer that cannot mark it as lost then fails at
    /// once, and its retries do not copy the rest of the disk again and again.
    void copyFirstBadBlock(ClusterBitmap clusters) throws BlockException {
        for (Extent bad : localCopy.checksums().map(ChecksumDevice::badBlocks).orElse(List.of())) {
            long cluster = clusters.nextSet(bad.offset() / OutOfSyncTracker.CLUSTER_BYTES);
            long offset = Math.max(bad.offset(), cluster * OutOfSyncTracker.CLUSTER_BYTES);
            if (offset < bad.end()) {
                copy(offset, ByteBuffer.allocate((int) Math.min(BLOCK_BYTES, bad.end() - offset)), true);
                return;
            }
        }
    }

    /// Reads a locked range of the local disk, and returns the parts in which the peer may differ.
    private List<Side.Range> compare(@Nullable Gate checksums, long offset, ByteBuffer bytes) throws BlockException {
        if (checksums == null) {
            localCopy.readLocked(offset, bytes.duplicate());
            return List.of(new Side.Range(offset, bytes.remaining()));
        }
        return BlockChecksums.compare(checksums, offset, bytes, () -> localCopy.readLocked(offset, bytes.duplicate()));
    }

    /// Writes parts of a buffer to the peer, all at once.
    private static void send(Gate peer, long offset, ByteBuffer bytes, List<Side.Range> parts) throws BlockException {
        List<Pending> started = new ArrayList<>();
        try {
            for (Side.Range part : parts) {
                ByteBuffer data = bytes.slice((int) (part.offset() - offset), (int) part.length());
                started.add(
                        Zeroes.fill(data)
                                ? peer.startZero(part.offset(), part.length(), WriteFlag.UNMAP)
                                : peer.startWrite(part.offset(), data, WriteFlag.NONE));
            }
        } finally {
            PieceCopies.awaitAll(started);
        }
    }

    /// Copies the out-of-sync clusters that differ from the peer to the local disk. The guest is held, and the
    /// clusters stay out of sync.
    public void copyBack() throws BlockException {
        ClusterBitmap marked = outOfSync.tracking().all();
        ByteBuffer ours = CopyBuffers.allocate(COPY_BACK_CLUSTERS * OutOfSyncTracker.CLUSTER_BYTES);
        ByteBuffer theirs = CopyBuffers.allocate(ours.capacity());
        long size = local.size();
        List<ExtentCursor> maps =
                List.of(new ExtentCursor(local::extents, size), new ExtentCursor(replica.gate::extents, size));
        long first = marked.nextSet(0);
        while (first < marked.size()) {
            long offset = first * OutOfSyncTracker.CLUSTER_BYTES;
            long end = ExtentCursor.holeEnd(maps, offset) / OutOfSyncTracker.CLUSTER_BYTES;
            if (end == first) {
                end = marked.nextClear(first, Math.min(marked.size(), first + COPY_BACK_CLUSTERS));
                int length = (int) (Math.min(size, end * OutOfSyncTracker.CLUSTER_BYTES) - offset);
                copyBack(offset, ours.slice(0, length), theirs.slice(0, length));
            }
            first = marked.nextSet(end);
        }
    }

    /// A block that the peer cannot read keeps its local data, which the resync then sends.
    private void copyBack(long offset, ByteBuffer ours, ByteBuffer theirs) throws BlockException {
        try {
            replica.gate.read(offset, theirs.duplicate());
        } catch (BlockException e) {
            if (e.kind() != BlockException.Kind.IO) {
                throw e;
            }
            if (ours.limit() > BLOCK_BYTES) {
                copyBackEachBlock(offset, ours, theirs);
            }
            return;
        }
        boolean isReadable = BadBlock.tryRead(local::read, offset, ours);
        if (!isReadable && ours.limit() > BLOCK_BYTES) {
            copyBackEachBlock(offset, ours, theirs);
        } else if (!isReadable) {
            local.write(offset, theirs, WriteFlag.NONE);
        } else if (!ours.equals(theirs)) {
            new BlockRecovery(localCopy, replica).keepRightBlocks(offset, ours, theirs);
            local.write(offset, theirs, WriteFlag.NONE);
        }
    }

    private void copyBackEachBlock(long offset, ByteBuffer ours, ByteBuffer theirs) throws BlockException {
        for (int block = 0; block * BLOCK_BYTES < ours.limit(); block++) {
            copyBack(
                    offset + (long) block * BLOCK_BYTES,
                    RangeCopies.block(ours, block),
                    RangeCopies.block(theirs, block));
        }
    }

    /// Zeroes a range on the peer if the local disk holds nothing but zeroes there.
    ///
    /// @return false if it holds data, or if the hole may be damage; nothing was done
    boolean copyZeroes(long offset, long length) throws BlockException {
        if (!readsAsZeroes(local, offset, length)) {
            return false;
        }
        try (var _ = ranges.shared(offset, length)) {
            BlockRecovery recovery = new BlockRecovery(localCopy, replica);
            if (!readsAsZeroes(local, offset, length)
                    || recovery.hasUndecided(offset, length)
                    || recovery.needsVerdict(offset, length)) {
                return false;
            }
            onPeer(offset, length, peer -> {
                // Zeroing a hole would only use the peer's buffers.
                if (!readsAsZeroes(peer, offset, length)) {
                    reportZeroing(recovery, offset, length);
                    peer.zero(offset, length, WriteFlag.UNMAP);
                }
            });
            return true;
        }
    }

    private static void reportZeroing(BlockRecovery recovery, long offset, long length) throws BlockException {
        if (offset % BLOCK_BYTES == 0 && recovery.hasUnconfirmed(offset, length)) {
            ByteBuffer zeroes = ByteBuffer.allocate(CopyBuffers.BYTES);
            for (long at = offset; at < offset + length; at += zeroes.limit()) {
                zeroes.limit((int) Math.min(zeroes.capacity(), offset + length - at));
                recovery.reportOverwrites(at, zeroes, List.of(new Side.Range(at, zeroes.limit())));
            }
        }
    }

    /// Returns the peer's extents from the start of a range.
    List<Extent> peerExtents(long offset, long length) throws BlockException {
        List<Extent> extents = new ArrayList<>();
        onPeer(offset, length, peer -> extents.addAll(peer.extents(offset, length)));
        return extents;
    }

    /// Overwrites a range on the peer. The caller has locked and marked it.
    public void overwrite(long offset, ByteBuffer bytes) throws BlockException {
        onPeer(offset, bytes.remaining(), peer -> peer.write(offset, bytes, WriteFlag.NONE));
    }

    private static boolean readsAsZeroes(Gate disk, long offset, long length) throws BlockException {
        long end = offset + length;
        for (long at = offset; at < end; ) {
            for (Extent extent : disk.extents(at, end - at)) {
                if (extent.kind() == Extent.Kind.DATA) {
                    return false;
                }
                at = extent.end();
            }
        }
        return true;
    }

    private void onPeer(long offset, long length, IoConsumer<Gate, BlockException> request) throws BlockException {
        try {
            request.run(replica.gate);
        } catch (BlockException e) {
            replica.lose(new Failure(Operation.WRITE, offset, length, e), listener);
            throw e;
        }
    }
}
