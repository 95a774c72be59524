package dev.lockstep.export.vhost;

import static dev.lockstep.block.Units.SECTOR_BYTES;

import java.nio.ByteBuffer;
import java.nio.ByteOrder;

/// The properties of the virtio block device that a guest sees.
///
/// @param serial the serial number, of which the guest sees 20 bytes
/// @param blockBytes the logical block size
/// @param queues the most queues that the front end may start
public record DeviceOptions(String serial, long blockBytes, long queues) {
    /// The protocol has 8 bits for the number of a queue.
    public static final int QUEUES_MAX = 256;

    static final long F_FLUSH = 1L << 9;

    /// The size of the configuration space, which is zero beyond the known fields.
    static final int CONFIG_BYTES = 256;

    /// The longest discard or write-zeroes request: 1 GiB.
    static final int RANGE_SECTORS_MAX = 1 << 21;

    private static final long F_SEG_MAX = 1L << 2;
    private static final long F_READ_ONLY = 1L << 5;
    private static final long F_BLOCK_SIZE = 1L << 6;
    private static final long F_MULTIQUEUE = 1L << 12;
    private static final long F_DISCARD = 1L << 13;
    private static final long F_WRITE_ZEROES = 1L << 14;

    private static final int BLOCK_BYTES_MAX = 2 << 20;

    /// With the header and the status, a request fits QEMU's default ring without indirect descriptors.
    private static final int SEGMENTS_MAX = 128 - 2;

    /// Checks the ranges.
    public DeviceOptions {
        if (Long.bitCount(blockBytes) != 1 || blockBytes < SECTOR_BYTES || blockBytes > BLOCK_BYTES_MAX) {
            throw new IllegalArgumentException(
                    "logical-block-size is %d, but must be a power of 2 from 512 to 2 MiB".formatted(blockBytes));
        }
        if (queues < 1 || queues > QUEUES_MAX) {
            throw new IllegalArgumentException(
                    "num-queues is %d, but must be greater than 0 and at most %d".formatted(queues, QUEUES_MAX));
        }
    }

    /// Returns the feature bits of the block device. `FLUSH` without `CONFIG_WCE` reports a write-back cache.
    static long features(boolean readOnly) {
        long common = F_SEG_MAX | F_BLOCK_SIZE | F_FLUSH | F_MULTIQUEUE;
        return common | (readOnly ? F_READ_ONLY : F_DISCARD | F_WRITE_ZEROES);
    }

    /// Returns `struct virtio_blk_config` for a disk.
    ByteBuffer config(long diskBytes) {
        return ByteBuffer.allocate(CONFIG_BYTES)
                .order(ByteOrder.LITTLE_ENDIAN)
                .putLong(0, (diskBytes & -blockBytes) / SECTOR_BYTES) // capacity
                .putInt(12, SEGMENTS_MAX) // seg_max
                .putInt(20, (int) blockBytes) // blk_size
                .put(32, (byte) 1) // writeback
                .putShort(34, (short) queues) // num_queues
                .putInt(36, RANGE_SECTORS_MAX) // max_discard_sectors
                .putInt(40, 1) // max_discard_seg
                .putInt(44, (int) blockBytes / SECTOR_BYTES) // discard_sector_alignment
                .putInt(48, RANGE_SECTORS_MAX) // max_write_zeroes_sectors
                .putInt(52, 1) // max_write_zeroes_seg
                .put(56, (byte) 1); // write_zeroes_may_unmap
    }
}
