package dev.lockstep.block.qcow2.layout;

/// What the bits of an L1 or L2 entry mean. An extended entry has a second word: the bitmap of its
/// subclusters. (qcow2.txt, "Cluster mapping".)
public final class L2Entry {
    /// The COPIED flag: the referenced cluster has a refcount of exactly one, so it may be written in place.
    public static final long COPIED = 1L << 63;

    /// The cluster is compressed.
    public static final long COMPRESSED = 1L << 62;

    /// The cluster reads as zeroes (standard entries of version 3).
    public static final long ZERO = 1;

    /// Where a standard cluster or a table begins.
    public static final long OFFSET_MASK = 0x00ff_ffff_ffff_fe00L;

    /// All subclusters are allocated.
    public static final long ALL_ALLOCATED = 0xffff_ffffL;

    /// All subclusters read as zeroes.
    public static final long ALL_ZERO = 0xffff_ffffL << 32;

    private static final long RESERVED_MASK = 0x3f00_0000_0000_01feL;
    private static final long L1_RESERVED_MASK = 0x7f00_0000_0000_01ffL;

    private L2Entry() {}

    /// Returns the offset of the cluster or table, or 0 if there is none.
    public static long offset(long word) {
        return word & OFFSET_MASK;
    }

    /// Whether the referenced cluster may be written in place.
    public static boolean isCopied(long word) {
        return (word & COPIED) != 0;
    }

    /// Whether the cluster is compressed.
    public static boolean isCompressed(long word) {
        return (word & COMPRESSED) != 0;
    }

    /// Where the compressed bytes begin.
    public static long compressedOffset(long word, int clusterBits) {
        return word & ((1L << compressedShift(clusterBits)) - 1) & 0x00ff_ffff_ffff_ffffL;
    }

    /// How many bytes of the file, up to the end of a sector, may belong to the compressed cluster.
    public static int compressedBytes(long word, int clusterBits) {
        int shift = compressedShift(clusterBits);
        int sectors = (int) ((word & (COMPRESSED - 1)) >>> shift) + 1;
        return sectors * 512 - (int) (compressedOffset(word, clusterBits) & 511);
    }

    /// Returns the entry of a compressed cluster.
    ///
    /// @param offset the file offset of the compressed data, which need not be aligned
    /// @param bytes its length, at least 1
    public static long compressed(long offset, int bytes, int clusterBits) {
        long sectors = ((offset + bytes - 1) >>> 9) - (offset >>> 9);
        return COMPRESSED | (sectors << compressedShift(clusterBits)) | offset;
    }

    /// Returns the lowest offset that the entry of a compressed cluster cannot represent.
    public static long compressedLimit(int clusterBits) {
        return 1L << Math.min(56, compressedShift(clusterBits));
    }

    /// Returns whether a standard L2 entry has reserved bits set.
    public static boolean isDamaged(long word, Geometry geometry) {
        if (isCompressed(word)) {
            return isCopied(word);
        }
        long reserved = geometry.extended() ? RESERVED_MASK | ZERO : RESERVED_MASK;
        return (word & reserved) != 0 || (offset(word) & (geometry.clusterBytes() - 1)) != 0;
    }

    /// Returns whether an L1 entry has reserved bits set or an invalid table offset.
    public static boolean isDamagedL1(long word, Geometry geometry) {
        return (word & L1_RESERVED_MASK) != 0
                || (word != 0 && offset(word) == 0)
                || (offset(word) & (geometry.clusterBytes() - 1)) != 0;
    }

    /// Returns whether a subcluster is marked as both allocated and zero.
    public static boolean isDamagedBitmap(long bitmap) {
        return (bitmap & (bitmap >>> 32) & ALL_ALLOCATED) != 0;
    }

    private static int compressedShift(int clusterBits) {
        return 62 - (clusterBits - 8);
    }
}
