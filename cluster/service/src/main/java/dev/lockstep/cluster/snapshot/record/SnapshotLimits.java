package dev.lockstep.cluster.snapshot.record;

import dev.lockstep.block.text.Sizes;
import dev.lockstep.cluster.advice.Action;
import dev.lockstep.cluster.advice.Advice;
import dev.lockstep.cluster.advice.Note;
import dev.lockstep.cluster.catalog.Catalog;
import dev.lockstep.cluster.catalog.VolumeRecord;
import java.util.List;
import java.util.Optional;

/// The limits at which a volume's new snapshots are rejected. They never fail a write or delete a snapshot.
///
/// @param count the most snapshots of users and schedules; 0 for no limit
/// @param spaceBytes the space of the snapshots on one host, except those of restores; 0 for no limit
public record SnapshotLimits(long count, long spaceBytes) {
    public static final SnapshotLimits NONE = new SnapshotLimits(0, 0);

    /// The keys, which end in the volume's ID.
    public static final String KEYS = "snapshot-limits/";

    public SnapshotLimits {
        if (count < 0 || spaceBytes < 0) {
            throw new IllegalArgumentException("a limit must be positive, or 0 for none");
        }
    }

    public static SnapshotLimits of(Catalog catalog, VolumeRecord volume) {
        return catalog.record(KEYS + volume.id(), SnapshotLimits.class).orElse(NONE);
    }

    /// Whether the limits reject the snapshots of an owner. Backups and restores must continue.
    public static boolean appliesTo(Snapshot.Owner owner) {
        return owner == Snapshot.Owner.USER || owner == Snapshot.Owner.SCHEDULE;
    }

    /// Returns the snapshots that count, oldest first.
    public static List<Snapshot> counted(Catalog catalog, VolumeRecord volume) {
        return new SnapshotIndex(catalog)
                .of(volume).stream()
                        .filter(it -> appliesTo(it.owner()) && !it.isOfRestore())
                        .toList();
    }

    /// Describes the limit that a volume has reached; empty if there is none.
    public Optional<Note> note(Copies copies, VolumeRecord volume) {
        List<Snapshot> counted = counted(copies.view().catalog(), volume);
        String cause;
        if (count > 0 && counted.size() >= count) {
            cause = "their number is %d, and the limit is %d".formatted(counted.size(), count);
        } else if (spaceBytes > 0 && copies.usedBytes(volume) >= spaceBytes) {
            cause = "they have reached the limit of " + Sizes.human(spaceBytes);
        } else {
            return Optional.empty();
        }
        return Optional.of(Advice.to(Action.RAISE_SNAPSHOT_LIMIT)
                .onVolume(volume.name())
                .note(
                        "no more snapshots are taken, because %s; delete snapshots, or raise the limit with `lockstep snapshot limit %s`"
                                .formatted(cause, volume.name())));
    }
}
