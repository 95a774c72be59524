package dev.lockstep.colo.primary;

import static dev.lockstep.colo.primary.BlockChecksums.BLOCK_BYTES;
import static dev.lockstep.colo.primary.BlockChecksums.CHECKSUM_BYTES;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.Pending;
import dev.lockstep.block.Zeroes;
import dev.lockstep.block.graph.Gate;
import java.nio.ByteBuffer;
import java.util.ArrayList;
import java.util.BitSet;
import java.util.List;
import org.jspecify.annotations.Nullable;

/// The content of one piece of the disk on the primary, which is copy 0, and on its peers. Not thread-safe.
///
/// A peer whose [BlockChecksums] are open sends only the blocks that differ from the primary's. The checksums also
/// reveal the blocks that it cannot read; a request for those would end its session.
final class PieceCopies {
    /// The largest piece. A guest's write to it waits while it is compared.
    static final int BYTES_MAX = 1 << 20;

    private final LocalCopy local;
    private final List<AttachedPeer> peers;
    private final List<Copy> copies = new ArrayList<>();
    private long offset;
    private int length;

    private static final class Copy {
        /// On the heap, because a background pass would use up direct memory long before a collection.
        final ByteBuffer data = ByteBuffer.allocate(BYTES_MAX);

        final BitSet unreadable = new BitSet();
    }

    PieceCopies(LocalCopy local, List<AttachedPeer> peers) {
        this.local = local;
        this.peers = peers;
    }

    /// Reads a piece that begins at a block, and that the caller has locked. A failed request to a peer is thrown, and
    /// does not detach it.
    ///
    /// @return whether all copies are readable and equal
    boolean read(long pieceOffset, int pieceLength) throws BlockException {
        offset = pieceOffset;
        length = pieceLength;
        while (copies.size() <= peers.size()) {
            copies.add(new Copy());
        }
        copies.forEach(copy -> copy.unreadable.clear());
        List<ByteBuffer> checksums = new ArrayList<>();
        List<Pending> pending = new ArrayList<>();
        for (AttachedPeer peer : peers) {
            Gate export = peer.checksums();
            ByteBuffer theirs = ByteBuffer.allocate(export == null ? 0 : length / BLOCK_BYTES * CHECKSUM_BYTES);
            checksums.add(theirs);
            pending.add(
                    export == null || !theirs.hasRemaining()
                            ? Pending.DONE
                            : export.startRead(offset / BLOCK_BYTES * CHECKSUM_BYTES, theirs.duplicate()));
        }
        ByteBuffer ours = ByteBuffer.allocate(length / BLOCK_BYTES * CHECKSUM_BYTES);
        try {
            readLocal();
            if (checksums.stream().anyMatch(ByteBuffer::hasRemaining)) {
                BlockChecksums.compute(slice(0, 0, length / BLOCK_BYTES), ours.duplicate());
            }
        } finally {
            ResyncIo.awaitAll(pending);
        }
        boolean equal = copies.getFirst().unreadable.isEmpty();
        for (int copy = 1; copy < copies.size(); copy++) {
            readPeer(copy, ours, checksums.get(copy - 1));
            equal &= copies.get(copy).unreadable.isEmpty()
                    && slice(copy, 0, blocks()).equals(slice(0, 0, blocks()));
        }
        return equal;
    }

    private void readLocal() throws BlockException {
        if (local.tryRead(offset, slice(0, 0, blocks())) != null) {
            for (int block = 0; block < blocks(); block++) {
                boolean failed = local.tryRead(offset(block), slice(0, block, block + 1)) != null;
                copies.getFirst().unreadable.set(block, failed);
            }
        }
    }

    private void readPeer(int copy, ByteBuffer ours, ByteBuffer theirs) throws BlockException {
        BitSet wanted = new BitSet();
        wanted.set(0, blocks());
        for (int block = 0; block < theirs.capacity() / CHECKSUM_BYTES; block++) {
            ByteBuffer checksum = theirs.slice(block * CHECKSUM_BYTES, CHECKSUM_BYTES);
            if (Zeroes.fill(checksum)) {
                copies.get(copy).unreadable.set(block);
                wanted.clear(block);
            } else if (checksum.equals(ours.slice(block * CHECKSUM_BYTES, CHECKSUM_BYTES))) {
                slice(copy, block, block + 1).put(slice(0, block, block + 1));
                wanted.clear(block);
            }
        }
        for (int from = wanted.nextSetBit(0), to; from >= 0; from = wanted.nextSetBit(to)) {
            to = wanted.nextClearBit(from);
            peers.get(copy - 1).gate.read(offset(from), slice(copy, from, to));
        }
    }

    /// Returns the number of blocks in the piece. The last one may be partial.
    int blocks() {
        return Math.ceilDiv(length, BLOCK_BYTES);
    }

    /// Returns the offset of a block on the disk.
    long offset(int block) {
        return offset + (long) block * BLOCK_BYTES;
    }

    /// Returns each copy of a block; null for one that cannot be read.
    List<@Nullable ByteBuffer> block(int block) {
        List<@Nullable ByteBuffer> contents = new ArrayList<>();
        for (int copy = 0; copy < copies.size(); copy++) {
            contents.add(copies.get(copy).unreadable.get(block) ? null : slice(copy, block, block + 1));
        }
        return contents;
    }

    /// Returns one copy of the blocks from `from` to before `to`.
    ByteBuffer slice(int copy, int from, int to) {
        return copies.get(copy).data.slice(from * BLOCK_BYTES, Math.min(length, to * BLOCK_BYTES) - from * BLOCK_BYTES);
    }
}
