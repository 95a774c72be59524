package dev.lockstep.repagent.hub;

/// Clusters next to each other whose old bytes are in a segment of the journal.
///
/// @param key where it begins, see [#key]
/// @param count how many clusters
/// @param position the offset of the data in the segment's file, or [#ZEROES], or [#LOST]
record SavedRun(long key, int count, long position) {
    /// The unit of what is saved.
    static final int CLUSTER_BYTES = 4096;

    /// The position of a run whose clusters held zeroes.
    static final long ZEROES = 0;

    /// The position of a run whose clusters were already damaged in the image when they were overwritten.
    static final long LOST = -1;

    private static final int VOLUME_SHIFT = 48;

    /// Orders the clusters of all volumes of a machine.
    static long key(int volume, long cluster) {
        return (long) volume << VOLUME_SHIFT | cluster;
    }

    /// The volume in which a cluster lies.
    static int volume(long key) {
        return (int) (key >>> VOLUME_SHIFT);
    }

    /// Where a cluster begins on its volume.
    static long offset(long key) {
        return (key & (1L << VOLUME_SHIFT) - 1) * CLUSTER_BYTES;
    }

    /// The key after the last one.
    long end() {
        return key + count;
    }

    boolean isZeroes() {
        return position == ZEROES;
    }
}
