package dev.lockstep.colo.integrity;

import static dev.lockstep.block.checksum.ChecksumFile.BLOCK_BYTES;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.Zeroes;
import dev.lockstep.block.checksum.BlockCopy.Check;
import dev.lockstep.block.checksum.BlockCopy.Proof;
import dev.lockstep.block.checksum.ChecksumDevice;
import dev.lockstep.colo.tracking.AttachedPeer;
import java.nio.ByteBuffer;
import java.util.BitSet;

/// One peer's data in a locked range of whole blocks, and what the peer's checksums show about it. Blocks are counted
/// from the start of the range. Not thread-safe.
final class PeerCopy {
    final AttachedPeer peer;
    final boolean isInSync;

    /// Whether the peer has every write that must be kept.
    final boolean isCurrent;

    private final long offset;
    private final ByteBuffer data;
    private final int blocks;
    private final BitSet readable;
    private final BitSet checked = new BitSet();
    private final BitSet undecided = new BitSet();
    private final BitSet matching = new BitSet();

    /// The blocks that have a checksum, although it may be out of date.
    private final BitSet covered = new BitSet();

    private boolean hasChecks;

    /// Reads the data.
    PeerCopy(AttachedPeer peer, long offset, int length) {
        this.peer = peer;
        this.offset = offset;
        isInSync = peer.inSync;
        isCurrent = isInSync || peer.repairSource;
        data = ByteBuffer.allocate(length);
        blocks = Math.ceilDiv(length, BLOCK_BYTES);
        readable = read(peer.gate, data);
    }

    /// Returns the blocks that an export can read.
    private BitSet read(BlockDevice export, ByteBuffer target) {
        BitSet read = new BitSet();
        boolean isWhole = blocks > 1 && LocalCopy.read(export, offset, target);
        for (int block = 0; block < blocks; block++) {
            read.set(block, isWhole || LocalCopy.read(export, offset(block), RangeCopies.block(target, block)));
        }
        return read;
    }

    private long offset(int block) {
        return offset + (long) block * BLOCK_BYTES;
    }

    boolean isReadable(int block) {
        return readable.get(block);
    }

    ByteBuffer block(int block) {
        return RangeCopies.block(data, block);
    }

    /// Whether the peer is in sync, and has the data that the primary has last written to a block.
    boolean isLastWrittenBy(ChecksumDevice primary, int block) throws BlockException {
        return isInSync && isReadable(block) && primary.evidence().isLastWritten(offset(block), block(block));
    }

    /// Returns what the peer's checksum shows about a readable block. The first call queries the peer.
    Check check(int block, Proof proof) {
        if (!hasChecks) {
            hasChecks = true;
            queryChecks();
        }
        if (checked.get(block)) {
            return undecided.get(block) ? Check.DISPUTED : Check.CHECKED;
        }
        if (covered.get(block)) {
            return matching.get(block) ? Check.MATCHING : Check.UNSETTLED;
        }
        // Zeroes match a missing checksum, and a partial write gives one to any data.
        return matching.get(block) && !Zeroes.fill(block(block)) && proof != Proof.REFUTED
                ? Check.MATCHING
                : Check.UNCHECKED;
    }

    private void queryChecks() {
        try (BlockDevice scrub = peer.exports.open(ScrubDevice.EXPORT_SUFFIX)) {
            undecided.or(ScrubDevice.undecided(scrub, offset, data.limit()));
            ByteBuffer digests = ByteBuffer.allocate(blocks * BlockDigest.BYTES);
            scrub.read(ScrubDevice.position(offset), digests.duplicate());
            long unchecked = -1;
            for (int block = 0; block < blocks; block++) {
                checked.set(block, new BlockDigest(digests.getLong()).isChecked());
                if (unchecked < offset(block)) {
                    unchecked = ScrubDevice.nextUnchecked(scrub, offset(block));
                }
                covered.set(block, unchecked > offset(block));
            }
            if (!checked.equals(readable)) {
                try (BlockDevice verified = peer.exports.open(RecoveryExport.EXPORT_SUFFIX)) {
                    matching.or(read(verified, ByteBuffer.allocate(data.limit())));
                }
            }
        } catch (BlockException _) {
            // The peer reports its own failure.
        }
    }
}
