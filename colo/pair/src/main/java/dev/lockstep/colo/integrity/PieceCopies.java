package dev.lockstep.colo.integrity;

import static dev.lockstep.colo.integrity.BlockChecksums.BLOCK_BYTES;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.Pending;
import dev.lockstep.block.checksum.BlockCopy;
import dev.lockstep.block.checksum.BlockCopy.Check;
import dev.lockstep.block.checksum.BlockCopy.Proof;
import dev.lockstep.block.checksum.BlockVerdict;
import dev.lockstep.block.checksum.BlockVerdict.Voters;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.colo.tracking.AttachedPeer;
import java.nio.ByteBuffer;
import java.util.ArrayList;
import java.util.BitSet;
import java.util.List;
import java.util.Optional;
import java.util.stream.IntStream;
import org.jspecify.annotations.Nullable;

/// The digests of one piece of the disk on the primary, which is copy 0, and on its peers. Not thread-safe.
///
/// They come from each node's [ScrubDevice]. A peer whose device could not be opened sends its data instead.
public final class PieceCopies {
    /// The largest piece. A guest's write to it waits while it is compared.
    public static final int BYTES_MAX = 1 << 20;

    private final LocalCopy local;
    private final BlockDevice localScrub;
    private final List<AttachedPeer> peers;
    private List<ByteBuffer> digests = List.of();
    private long offset;
    private int length;

    public PieceCopies(LocalCopy local, List<AttachedPeer> peers) {
        this.local = local;
        this.localScrub = ScrubDevice.ofPrimary(local);
        this.peers = peers;
    }

    /// Reads a piece that begins at a block, and that the caller has locked. A failed request to a peer is thrown, and
    /// does not detach it.
    ///
    /// @return whether all copies are readable and equal
    public boolean read(long pieceOffset, int pieceLength) throws BlockException {
        offset = pieceOffset;
        length = pieceLength;
        digests = IntStream.rangeClosed(0, peers.size())
                .mapToObj(_ -> ByteBuffer.allocate(blocks() * BlockDigest.BYTES))
                .toList();
        List<Pending> pending = new ArrayList<>();
        try {
            for (int copy = 1; copy < digests.size(); copy++) {
                pending.add(startRead(peers.get(copy - 1), digests.get(copy).duplicate()));
            }
            localScrub.read(ScrubDevice.position(offset), digests.getFirst().duplicate());
        } finally {
            awaitAll(pending);
        }
        return IntStream.range(0, blocks())
                .mapToObj(this::block)
                .allMatch(copies -> copies.stream().allMatch(copies.getFirst()::hasSameData));
    }

    /// Returns the verdict on each block of the piece.
    public List<BlockVerdict> verdicts(Voters voters, int preferred) throws BlockException {
        List<BitSet> undecided = new ArrayList<>();
        for (int copy = 0; copy < digests.size(); copy++) {
            BlockDevice scrub = scrub(copy);
            undecided.add(scrub == null ? new BitSet() : ScrubDevice.undecided(scrub, offset, length));
        }
        PairEvidence pair =
                local.isPair() && peers.size() == 1 ? new PairEvidence(local, peers.getFirst(), this) : null;
        List<BlockVerdict> verdicts = new ArrayList<>();
        for (int block = 0; block < blocks(); block++) {
            List<BlockCopy> copies = new ArrayList<>();
            for (int copy = 0; copy < digests.size(); copy++) {
                copies.add(evidence(copy, block, undecided.get(copy).get(block)));
            }
            verdicts.add(
                    pair == null
                            ? BlockVerdict.of(copies, voters, preferred)
                            : pair.verdict(block, copies, voters, preferred));
        }
        return verdicts;
    }

    /// Whether a copy's node has recorded one of the blocks from `from` to before `to` as undecided.
    public boolean isUndecided(int copy, int from, int to) throws BlockException {
        BlockDevice scrub = scrub(copy);
        return scrub != null
                && !ScrubDevice.undecided(scrub, offset(from), length(from, to)).isEmpty();
    }

    private @Nullable BlockDevice scrub(int copy) {
        return copy == 0 ? localScrub : peers.get(copy - 1).scrub();
    }

    private BlockCopy evidence(int copy, int block, boolean isUndecided) throws BlockException {
        BlockDigest digest = block(block).get(copy);
        if (!digest.isReadable()) {
            return BlockCopy.BAD;
        }
        Proof proof = Proof.NONE;
        if (copy > 0 && local.isBad(offset(block))) {
            ByteBuffer data = ByteBuffer.allocate(length(block, block + 1));
            if (!LocalCopy.read(peers.get(copy - 1).gate, offset(block), data)) {
                return BlockCopy.BAD;
            }
            proof = local.weigh(offset(block), data);
        }
        Check check = !digest.isChecked() ? Check.UNCHECKED : isUndecided ? Check.DISPUTED : Check.CHECKED;
        return new BlockCopy(digest.content(), check, proof, true);
    }

    /// Reads the blocks that no drive has like a client, which repairs those that a page cache still holds.
    ///
    /// @return whether one has been repaired
    public boolean restoreFromCaches() throws BlockException {
        boolean restored = false;
        List<BlockVerdict> verdicts = verdicts(Voters.NONE, BlockVerdict.NONE);
        for (int block = 0; block < blocks(); block++) {
            if (verdicts.get(block).isLost()) {
                restored |= local.tryRead(offset(block), ByteBuffer.allocate(length(block, block + 1))) == null;
            }
        }
        return restored;
    }

    private Pending startRead(AttachedPeer peer, ByteBuffer target) throws BlockException {
        Gate scrub = peer.scrub();
        // On a larger disk, the digest of the last block covers more than the primary has.
        if (scrub != null && (length % BLOCK_BYTES == 0 || peer.gate.size() == offset + length)) {
            return scrub.startRead(ScrubDevice.position(offset), target);
        }
        return () -> readWithoutScrubDevice(peer, target);
    }

    private void readWithoutScrubDevice(AttachedPeer peer, ByteBuffer target) throws BlockException {
        ByteBuffer data = ByteBuffer.allocate(length);
        peer.gate.read(offset, data.duplicate());
        for (int block = 0; block < blocks(); block++) {
            target.putLong(digest(data, 0, block).bits());
        }
    }

    /// Returns the digest of a block in data that begins with the block `first`.
    private BlockDigest digest(ByteBuffer data, int first, int block) {
        return BlockDigest.of(data.slice((block - first) * BLOCK_BYTES, length(block, block + 1)));
    }

    /// Counts the repair of a copy's blocks from `from` to before `to` on its node, which has counted the unreadable
    /// ones itself.
    public void countRepair(int copy, int from, int to) throws BlockException {
        BlockDevice scrub = scrub(copy);
        for (int block = from; block < to; block++) {
            if (scrub != null && block(block).get(copy).isReadable()) {
                ScrubDevice.countOutvoted(scrub, offset(block), length(block, block + 1));
            }
        }
    }

    /// Returns the number of blocks in the piece. The last one may be partial.
    int blocks() {
        return Math.ceilDiv(length, BLOCK_BYTES);
    }

    /// Returns the offset of a block on the disk.
    public long offset(int block) {
        return offset + (long) block * BLOCK_BYTES;
    }

    /// Returns the size in bytes of the blocks from `from` to before `to`.
    public int length(int from, int to) {
        return Math.min(length, to * BLOCK_BYTES) - from * BLOCK_BYTES;
    }

    /// Returns each copy's digest of a block.
    public List<BlockDigest> block(int block) {
        return digests.stream()
                .map(it -> new BlockDigest(it.getLong(block * BlockDigest.BYTES)))
                .toList();
    }

    /// Reads one copy of the blocks from `from` to before `to`, through the page cache. The result is empty if the data
    /// is not what the drive has returned.
    public Optional<ByteBuffer> fetch(int copy, int from, int to) throws BlockException {
        ByteBuffer data = ByteBuffer.allocate(length(from, to));
        if (copy > 0) {
            peers.get(copy - 1).gate.read(offset(from), data.duplicate());
        } else if (local.tryRead(offset(from), data.duplicate()) != null) {
            return Optional.empty();
        }
        boolean unchanged = IntStream.range(from, to)
                .allMatch(block ->
                        digest(data, from, block).hasSameData(block(block).get(copy)));
        return unchanged ? Optional.of(data) : Optional.empty();
    }

    /// Waits for all requests, and throws the last failure.
    public static void awaitAll(List<Pending> requests) throws BlockException {
        BlockException failure = null;
        for (Pending request : requests) {
            try {
                request.await();
            } catch (BlockException e) {
                failure = e;
            }
        }
        if (failure != null) {
            throw failure;
        }
    }
}
