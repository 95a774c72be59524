package dev.lockstep.block.job;

import dev.lockstep.block.bitmap.ClusterBitmap;

/// The dirty bitmap of a mirror. Any thread may add ranges; one thread takes them.
final class DirtyClusters {
    private final long diskBytes;

    /// The granularity in bytes.
    private final int unit;

    private volatile ClusterBitmap current;

    DirtyClusters(long diskBytes, int unit) {
        this.diskBytes = diskBytes;
        this.unit = unit;
        current = new ClusterBitmap(Math.ceilDiv(diskBytes, (long) unit));
    }

    /// Marks a range that has just been written. If the bitmap is taken meanwhile, the range is marked in the next
    /// one too.
    void add(long offset, long length) {
        if (length == 0) {
            return;
        }
        ClusterBitmap set;
        do {
            set = current;
            set.set(offset / unit, (offset + length - 1) / unit + 1);
        } while (set != current);
    }

    /// Marks clusters. Only the thread that takes the bitmap may call this.
    void addAll(ClusterBitmap clusters) {
        current.setAll(clusters);
    }

    /// Clears the clusters that lie entirely in a range that is about to be read.
    void remove(long offset, long length) {
        ClusterBitmap set = current;
        long end = offset + length;
        long after = end == diskBytes ? set.size() : end / unit;
        long first = Math.ceilDiv(offset, (long) unit);
        if (first < after) {
            long _ = set.clear(first, after);
        }
    }

    int unit() {
        return unit;
    }

    long bytes() {
        return current.count() * unit;
    }

    /// Returns the current bitmap and starts an empty one.
    ClusterBitmap take() {
        ClusterBitmap taken = current;
        current = new ClusterBitmap(taken.size());
        return taken;
    }
}
