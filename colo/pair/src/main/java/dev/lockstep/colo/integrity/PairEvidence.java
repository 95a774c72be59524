package dev.lockstep.colo.integrity;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.checksum.BlockCopy;
import dev.lockstep.block.checksum.BlockCopy.Check;
import dev.lockstep.block.checksum.BlockVerdict;
import dev.lockstep.block.checksum.BlockVerdict.Voters;
import dev.lockstep.block.checksum.ChecksumDevice;
import dev.lockstep.colo.tracking.AttachedPeer;
import java.nio.ByteBuffer;
import java.util.List;
import org.jspecify.annotations.Nullable;

/// Completes the evidence for the verification of one piece of a pair. That verification also settles blocks, and a
/// digest does not show whether an unsettled block matches its checksum. Not thread-safe.
final class PairEvidence {
    private final LocalCopy local;
    private final AttachedPeer peer;
    private final PieceCopies piece;

    /// Null until a block needs it.
    private @Nullable PeerCopy peerCopy;

    PairEvidence(LocalCopy local, AttachedPeer peer, PieceCopies piece) {
        this.local = local;
        this.peer = peer;
        this.piece = piece;
    }

    /// Returns the verdict on a block of the piece.
    ///
    /// @param copies what the digests of the primary and of the secondary show
    BlockVerdict verdict(int block, List<BlockCopy> copies, Voters voters, int preferred) throws BlockException {
        BlockCopy own = copies.getFirst();
        BlockCopy other = copies.getLast();
        if (own.check() == Check.BAD || other.check() == Check.BAD || own.content() == other.content()) {
            return BlockVerdict.of(copies, voters, preferred);
        }
        Check ours = own.check() == Check.UNCHECKED ? checkLocal(block) : own.check();
        Check theirs = other.check() == Check.UNCHECKED ? checkPeer(block) : other.check();
        if (peerCopy != null
                && peerCopy.isReadable(block)
                && BlockDigest.of(peerCopy.block(block)).content() == own.content()) {
            // The secondary has repaired the block since its digest.
            return BlockVerdict.of(List.of(own, own), voters, preferred);
        }
        if (own.check() == Check.UNCHECKED && hasOnlyPeerLastWrite(block, other)) {
            return new BlockVerdict(1, List.of(0));
        }
        // The disks may never have been equal: an empty one is checked at once, and `--sync none` compares nothing.
        if (ours == Check.UNCHECKED || (theirs == Check.UNCHECKED && (voters == Voters.UNCHECKED || preferred > 0))) {
            ours = Check.UNCHECKED;
            theirs = Check.UNCHECKED;
        }
        List<Check> checks = List.of(ours, theirs);
        return BlockVerdict.of(
                List.of(BlockCopy.of(own.content(), ours), BlockCopy.of(other.content(), theirs)),
                voters,
                checks.containsAll(List.of(Check.MATCHING, Check.UNSETTLED))
                        ? checks.indexOf(Check.MATCHING)
                        : preferred);
    }

    private Check checkLocal(int block) throws BlockException {
        ChecksumDevice checksums = local.checksums().orElse(null);
        long offset = piece.offset(block);
        ByteBuffer data = piece.fetch(0, block, block + 1).orElse(null);
        return checksums == null
                        || data == null
                        || checksums.evidence().isUnchecked(offset)
                        || checksums.isUndecided(offset, 1)
                ? Check.UNCHECKED
                : checksums.evidence().check(offset, data);
    }

    /// Whether the primary's unconfirmed checksum of a block matches the secondary's data, and not its own.
    private boolean hasOnlyPeerLastWrite(int block, BlockCopy other) throws BlockException {
        ChecksumDevice checksums = local.checksums().orElse(null);
        if (checksums == null
                || !peerCopy().isLastWrittenBy(checksums, block)
                || BlockDigest.of(peerCopy().block(block)).content() != other.content()) {
            return false;
        }
        ByteBuffer data = piece.fetch(0, block, block + 1).orElse(null);
        return data != null && checksums.evidence().isMismatch(piece.offset(block), data);
    }

    private Check checkPeer(int block) {
        return peerCopy().isReadable(block) ? peerCopy().check(block, BlockCopy.Proof.NONE) : Check.UNCHECKED;
    }

    private PeerCopy peerCopy() {
        if (peerCopy == null) {
            peerCopy = new PeerCopy(peer, piece.offset(0), piece.length(0, piece.blocks()));
        }
        return peerCopy;
    }
}
