package dev.lockstep.cluster.plan;

import java.util.Map;
import java.util.Objects;
import java.util.Optional;
import java.util.Set;

/// What a host has measured in its pool, for [Rebalancing] and the status page.
///
/// @param totalBytes the size of the pool's file system
/// @param replicaBytes the space of each replica with its snapshots, by the volume's ID. Adopted images are absent,
///     because they stay where they are
/// @param attached the IDs of the volumes that have clients on the host
/// @param otherBytes the space of the replicas that are adopted or leaving, by the volume's ID
///
/// @hidden
public record PoolUsage(
        long totalBytes,
        long freeBytes,
        Map<String, Long> replicaBytes,
        Set<String> attached,
        Map<String, Long> otherBytes) {
    public PoolUsage {
        replicaBytes = Map.copyOf(replicaBytes);
        attached = Set.copyOf(attached);
        // Release 0.2.0-beta4 reports none.
        otherBytes = Map.copyOf(Objects.requireNonNullElse(otherBytes, Map.of()));
    }

    /// Returns the space of a volume's replica; empty if the pool has none, or could not measure it.
    public Optional<Long> usedBytes(String id) {
        return Optional.ofNullable(replicaBytes.get(id)).or(() -> Optional.ofNullable(otherBytes.get(id)));
    }

    /// Returns the used fraction of the file system after it has gained some bytes.
    double fill(long addedBytes) {
        return ((double) totalBytes - freeBytes + addedBytes) / totalBytes;
    }
}
