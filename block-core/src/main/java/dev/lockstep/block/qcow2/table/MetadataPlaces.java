package dev.lockstep.block.qcow2.table;

import java.util.List;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;

/// The positions of an image's metadata, including nearly all L2 tables. Used for overlap checks:
/// neither guest data nor new allocations may be placed there, whatever the refcounts and mappings of a
/// corrupt image claim. Thread-safe.
final class MetadataPlaces {
    /// All refcount blocks, and the L2 tables that were read or made, by cluster.
    private final Set<Long> clusters = ConcurrentHashMap.newKeySet();

    private volatile List<HostRange> fixed = List.of();

    /// Records the header and the tables that it points to.
    void fixed(List<HostRange> tables) {
        fixed = List.copyOf(tables);
    }

    /// Records a cluster that holds an L2 table or a refcount block.
    void add(long cluster) {
        clusters.add(cluster);
    }

    /// Records that a cluster no longer holds metadata.
    void remove(long cluster) {
        clusters.remove(cluster);
    }

    /// Returns whether a cluster holds the header or a table that it points to.
    boolean isFixed(long cluster) {
        return touchesFixed(cluster, 1);
    }

    private boolean touchesFixed(long first, long count) {
        for (HostRange range : fixed) {
            if (first < range.end() && range.cluster() < first + count) {
                return true;
            }
        }
        return false;
    }

    /// Returns whether any cluster of a run holds metadata.
    boolean touches(long first, long count) {
        if (touchesFixed(first, count)) {
            return true;
        }
        for (long cluster = first; cluster < first + count; cluster++) {
            if (clusters.contains(cluster)) {
                return true;
            }
        }
        return false;
    }
}
