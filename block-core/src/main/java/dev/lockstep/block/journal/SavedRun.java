package dev.lockstep.block.journal;

/// Consecutive clusters whose before-images are in one entry of a segment.
///
/// @param key the [#key] of the first cluster
/// @param count the number of clusters
/// @param position the offset of the data in the segment's file, or [#ZEROES], or [#LOST]
public record SavedRun(long key, int count, long position) {
    /// The granularity of the journal.
    public static final int CLUSTER_BYTES = 4096;

    /// The position of a run whose clusters held zeroes.
    static final long ZEROES = 0;

    /// The position of a run whose clusters were already damaged in the image when they were overwritten.
    public static final long LOST = -1;

    private static final int VOLUME_SHIFT = 48;

    /// Returns the key of a cluster. Keys order the clusters of all volumes of a machine.
    public static long key(int volume, long cluster) {
        return (long) volume << VOLUME_SHIFT | cluster;
    }

    /// Returns the volume number of a key.
    public static int volume(long key) {
        return (int) (key >>> VOLUME_SHIFT);
    }

    /// Returns the byte offset of a key in its volume.
    public static long offset(long key) {
        return (key & (1L << VOLUME_SHIFT) - 1) * CLUSTER_BYTES;
    }

    /// Returns the key after the last cluster.
    public long end() {
        return key + count;
    }

    public boolean isZeroes() {
        return position == ZEROES;
    }
}
