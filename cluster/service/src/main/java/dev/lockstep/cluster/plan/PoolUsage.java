package dev.lockstep.cluster.plan;

import dev.lockstep.cluster.catalog.DriveRecord;
import dev.lockstep.cluster.catalog.DriveReport;
import dev.lockstep.cluster.pool.Pool;
import java.util.Comparator;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import java.util.stream.Stream;

/// What a host has measured in its pool, for [Rebalancing] and the status page.
///
/// @param totalBytes the size of all its drives
/// @param replicaBytes the space of each replica with its snapshots, by the volume's ID. Adopted images are absent,
///     because they stay where they are
/// @param attached the IDs of the volumes that have clients on the host
/// @param otherBytes the space of the replicas that are adopted or leaving, by the volume's ID
/// @param drives by ID
/// @param takesRequests always true; 0.2.0-beta8 sends a `DriveRequest` only to a host that reports it
public record PoolUsage(
        long totalBytes,
        long freeBytes,
        Map<String, Long> replicaBytes,
        Set<String> attached,
        Map<String, Long> otherBytes,
        Map<String, DriveReport> drives,
        boolean takesRequests) {
    public PoolUsage {
        replicaBytes = Map.copyOf(replicaBytes);
        attached = Set.copyOf(attached);
        drives = Map.copyOf(drives);
        otherBytes = Map.copyOf(otherBytes);
    }

    /// Returns the space of a volume's replica; empty if the pool has none, or could not measure it.
    public Optional<Long> usedBytes(String id) {
        return Optional.ofNullable(replicaBytes.get(id)).or(() -> Optional.ofNullable(otherBytes.get(id)));
    }

    /// Returns the space of the emptiest of some drives, or that of the pool if none of them is measured.
    Pool.Space space(Stream<DriveRecord> candidates) {
        return candidates
                .flatMap(it -> Stream.ofNullable(drives.get(it.id())))
                .filter(it -> it.state().isUsable() && it.totalBytes() > 0)
                .max(Comparator.comparingLong(DriveReport::freeBytes))
                .map(it -> new Pool.Space(it.totalBytes(), it.freeBytes()))
                .orElseGet(() -> new Pool.Space(totalBytes, freeBytes));
    }
}
