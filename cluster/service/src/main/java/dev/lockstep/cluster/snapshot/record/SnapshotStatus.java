package dev.lockstep.cluster.snapshot.record;

import java.util.List;
import org.jspecify.annotations.Nullable;

/// The status of the snapshot of one volume. `RecordJson.tree` gives its JSON form.
///
/// @param id shared by the snapshots of a guest's volumes
/// @param time in the format of RFC 3339
/// @param sizeBytes the size of the snapshot as a disk
/// @param usedBytes the space that one copy takes in a pool, for the data overwritten until the next snapshot
/// @param copies how many hosts that respond have it
/// @param replicas how many should have it
/// @param guest the guest that it was taken of; null if there is none
/// @param pinnedBy what keeps it from being deleted
/// @param lostBytes the size of the blocks that were already lost when they were overwritten; null if there
/// are none
/// @param readers the hosts on which it has clients; null if there are none
public record SnapshotStatus(
        String volume,
        String name,
        String id,
        String time,
        long sizeBytes,
        long usedBytes,
        int copies,
        int replicas,
        List<String> hosts,
        Snapshot.Owner owner,
        @Nullable String guest,
        boolean quiesced,
        List<String> pinnedBy,
        @Nullable Long lostBytes,
        @Nullable List<String> readers) {}
