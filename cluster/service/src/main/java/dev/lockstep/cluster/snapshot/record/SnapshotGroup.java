package dev.lockstep.cluster.snapshot.record;

import java.time.Instant;
import java.util.List;
import org.jspecify.annotations.Nullable;

/// Snapshots of one or more volumes that were taken at one instant.
///
/// @param volumes ordered by the volume's name; not empty
/// @param freezeError why a schedule has just taken them without the requested freeze; otherwise null
public record SnapshotGroup(
        List<Snapshot> volumes, @Nullable String freezeError) {

    public SnapshotGroup {
        volumes = List.copyOf(volumes);
    }

    public String id() {
        return volumes.getFirst().id();
    }

    public String name() {
        return volumes.getFirst().name();
    }

    public Instant time() {
        return volumes.getFirst().time();
    }
}
