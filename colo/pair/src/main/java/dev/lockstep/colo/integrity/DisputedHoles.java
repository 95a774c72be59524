package dev.lockstep.colo.integrity;

import static dev.lockstep.block.checksum.ChecksumFile.BLOCK_BYTES;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.Extent;
import dev.lockstep.block.checksum.ChecksumDevice;
import dev.lockstep.block.copy.ExtentCursor;
import dev.lockstep.block.copy.Selection;
import dev.lockstep.colo.tracking.AttachedPeer;
import java.util.HashMap;
import java.util.Map;

/// Finds the holes of the primary that may be damage, during one resync. Skipping one would leave the target with a
/// checked hole, which counts as proof against the member that has the data. Not thread-safe.
public final class DisputedHoles {
    private final LocalCopy local;
    private final Map<AttachedPeer, ExtentCursor> extents = new HashMap<>();

    public DisputedHoles(LocalCopy local) {
        this.local = local;
    }

    /// Returns the first part of a hole, and whether it needs a verdict or is undecided.
    public Selection.Part firstPart(long offset, long length) {
        ChecksumDevice checksums = local.checksums().orElse(null);
        if (checksums == null) {
            return new Selection.Part(length, false);
        }
        long plain = length;
        for (AttachedPeer peer : local.peers()) {
            if (peer.inSync && checksums.evidence().hasUnverified(offset, plain)) {
                Extent theirs = extentOf(peer, offset, plain);
                plain = Math.min(plain, theirs.length());
                if (theirs.kind() == Extent.Kind.DATA) {
                    return new Selection.Part(plain, true);
                }
            }
        }
        while (plain > BLOCK_BYTES && checksums.isUndecided(offset, plain)) {
            plain = Math.ceilDiv(plain, 2 * BLOCK_BYTES) * BLOCK_BYTES;
        }
        return new Selection.Part(plain, checksums.isUndecided(offset, plain));
    }

    private Extent extentOf(AttachedPeer peer, long offset, long length) {
        try {
            return extents.computeIfAbsent(peer, _ -> new ExtentCursor(peer.gate::extents, local.gate.size()))
                    .at(offset);
        } catch (BlockException _) {
            // The peer reports its own failure, and has no vote.
            return Extent.of(offset, length, Extent.Kind.HOLE);
        }
    }
}
