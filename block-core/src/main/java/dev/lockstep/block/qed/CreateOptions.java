package dev.lockstep.block.qed;

import static dev.lockstep.block.Units.SECTOR_BYTES;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import java.nio.charset.StandardCharsets;
import org.jspecify.annotations.Nullable;

/// The parameters of a new QED image, named as in `qemu-img create -o`.
///
/// @param size the virtual disk size, rounded up to a multiple of 512 bytes
/// @param clusterSize in bytes, a power of two from 4 KiB to 64 MiB
/// @param tableSize clusters per table, a power of two from 2 to 16; QEMU rejects 1 as corrupt
/// @param backingFile the name to record, or null
/// @param backingFormat its format, or null; only `raw` can be recorded
public record CreateOptions(
        long size,
        int clusterSize,
        int tableSize,
        @Nullable String backingFile,
        @Nullable String backingFormat) {
    /// 64 KiB.
    public static final int CLUSTER_SIZE_DEFAULT = 64 << 10;

    /// With clusters of 64 KiB an L2 table maps 2 GiB.
    public static final int TABLE_SIZE_DEFAULT = 4;

    /// Rounds the size. The options are validated when the image is created.
    public CreateOptions {
        size = size < 0 ? size : (size + SECTOR_BYTES - 1) & -SECTOR_BYTES;
    }

    /// Returns a copy with another disk size.
    public CreateOptions withSize(long bytes) {
        return new CreateOptions(bytes, clusterSize, tableSize, backingFile, backingFormat);
    }

    /// Returns the header of the new image.
    ///
    /// @throws BlockException if the options are invalid
    Header header() throws BlockException {
        require(
                Integer.bitCount(clusterSize) == 1
                        && clusterSize >= 1 << Header.CLUSTER_BITS_MIN
                        && clusterSize <= 1 << Header.CLUSTER_BITS_MAX,
                "cluster_size must be a power of two from 4096 to 64M");
        require(
                Integer.bitCount(tableSize) == 1 && tableSize > 1 && tableSize <= Header.TABLE_CLUSTERS_MAX,
                "table_size must be 2, 4, 8 or 16");
        int clusterBits = Integer.numberOfTrailingZeros(clusterSize);
        long max = Header.sizeMax(clusterBits, tableSize);
        require(
                size >= 0 && size <= max,
                "the maximum size with this cluster_size and table_size is %d bytes".formatted(max));
        String name = backingFile;
        require(
                name == null || name.getBytes(StandardCharsets.UTF_8).length <= Header.NAME_BYTES_MAX,
                "the backing file name is longer than %d bytes".formatted(Header.NAME_BYTES_MAX));
        Header bare = new Header(clusterBits, tableSize, 1, 0, 0, 0, 1L << clusterBits, size, 0, null);
        return bare.withBacking(name, "raw".equals(backingFormat));
    }

    private static void require(boolean possible, String rule) throws BlockException {
        if (!possible) {
            throw new BlockException(Kind.INVALID, "cannot create the QED image: " + rule);
        }
    }
}
