package dev.lockstep.block.checksum;

import java.nio.ByteBuffer;
import java.util.Map;

/// Finds other copies of damaged blocks. A copy is used only if it matches the requested checksum.
@FunctionalInterface
public interface BlockSource {
    /// Returns the blocks that it has found, by their offsets. It may block; the filter holds no lock meanwhile.
    ///
    /// @param checksums the checksum of each wanted block, by its offset in bytes
    Map<Long, ByteBuffer> fetch(Map<Long, Integer> checksums);

    /// Whether the source's present data is right even where the stored checksum is not. It does not block.
    default boolean isAuthoritative() {
        return false;
    }
}
