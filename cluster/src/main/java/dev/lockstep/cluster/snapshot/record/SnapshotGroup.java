package dev.lockstep.cluster.snapshot.record;

import dev.lockstep.cluster.guest.domain.Definition;
import java.time.Instant;
import java.util.List;
import org.jspecify.annotations.Nullable;

/// Snapshots of one or more volumes that were taken at one instant.
///
/// @param volumes ordered by the volume's name; not empty
/// @param guest the definition that the guest had; null unless it is the snapshot of a guest
/// @param freezeError why a schedule has just taken them without the requested freeze; otherwise null
///
/// @hidden
public record SnapshotGroup(
        List<Snapshot> volumes,
        @Nullable Definition guest,
        @Nullable String freezeError) {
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
