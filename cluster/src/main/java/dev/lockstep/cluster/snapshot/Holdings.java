package dev.lockstep.cluster.snapshot;

import java.util.Map;
import java.util.Set;
import org.jspecify.annotations.Nullable;

/// What a host reports about the snapshots of one volume. It is never stored.
///
/// @param usedBytes the space of each intact copy, by the snapshot's ID; null unless a replica is running
/// @param exported the IDs of the snapshots that have clients on the host
/// @param deleted the IDs that have a tombstone in the host's catalog, which may be newer than the caller's
/// @param reclaiming whether the replica has yet to free the space of deleted snapshots
/// @param error why the last copy or deletion failed; null if it did not
///
/// @hidden
public record Holdings(
        @Nullable Map<String, Long> usedBytes,
        Set<String> exported,
        Set<String> deleted,
        boolean reclaiming,
        @Nullable String error) {
    public Holdings {
        exported = Set.copyOf(exported);
        deleted = Set.copyOf(deleted);
    }
}
