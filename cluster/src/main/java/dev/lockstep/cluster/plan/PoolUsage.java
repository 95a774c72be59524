package dev.lockstep.cluster.plan;

import java.util.Map;
import java.util.Set;

/// What a host has measured in its pool, for [Rebalancing].
///
/// @param totalBytes the size of the pool's file system
/// @param replicaBytes the space of each replica with its snapshots, by the volume's ID. Adopted images are absent,
///     because they stay where they are
/// @param attached the IDs of the volumes that have clients on the host
///
/// @hidden
public record PoolUsage(long totalBytes, long freeBytes, Map<String, Long> replicaBytes, Set<String> attached) {
    public PoolUsage {
        replicaBytes = Map.copyOf(replicaBytes);
        attached = Set.copyOf(attached);
    }

    /// Returns the used fraction of the file system after it has gained some bytes.
    double fill(long addedBytes) {
        return ((double) totalBytes - freeBytes + addedBytes) / totalBytes;
    }
}
