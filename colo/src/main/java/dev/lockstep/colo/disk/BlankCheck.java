package dev.lockstep.colo.disk;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.ExtentLimit;
import dev.lockstep.block.Zeroes;
import dev.lockstep.block.graph.Gate;
import java.nio.ByteBuffer;
import java.util.Set;
import java.util.stream.Collectors;

/// Finds the disks that hold only zeroes.
///
/// @hidden
public final class BlankCheck {
    private static final int PIECE_BYTES = 1 << 20;

    /// How many allocated pieces of zeroes show that a disk is blank. A device has no holes, and could take hours.
    private static final int PIECES_MAX = 256;

    private BlankCheck() {}

    /// Returns the names of the blank disks. A disk that cannot be read is not blank.
    ///
    /// @param needsProof whether a disk with more allocated zeroes than are examined counts as having data
    public static Set<String> find(PairNodes nodes, boolean needsProof) {
        return nodes.parts().stream()
                .filter(part -> isBlank(part.edge(), needsProof))
                .map(part -> part.disk().name())
                .collect(Collectors.toSet());
    }

    public static boolean isBlank(Gate disk, boolean needsProof) {
        ByteBuffer piece = ByteBuffer.allocate(PIECE_BYTES);
        long at = ExtentLimit.firstData(disk, 0);
        try {
            for (int count = 0; count < PIECES_MAX && at < disk.size(); count++) {
                disk.read(at, piece.clear().limit((int) Math.min(PIECE_BYTES, disk.size() - at)));
                if (!Zeroes.fill(piece.flip())) {
                    return false;
                }
                at = ExtentLimit.firstData(disk, at + piece.limit());
            }
            return at >= disk.size() || !needsProof;
        } catch (BlockException _) {
            return false;
        }
    }
}
