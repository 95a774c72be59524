package dev.lockstep.cluster.backup;

import dev.lockstep.backup.Manifest;
import dev.lockstep.cluster.snapshot.record.SnapshotGroup;
import org.jspecify.annotations.Nullable;

/// The source ID of a cluster's backup: its snapshot's ID, followed by a label if a requested freeze has failed.
///
/// Earlier releases reject a manifest with a new field, but can list and restore a backup with any source ID.
public final class SourceIds {
    private static final String UNFROZEN = "/crash-consistent";

    private SourceIds() {}

    static String of(SnapshotGroup group) {
        return group.id() + (group.freezeError() == null ? "" : UNFROZEN);
    }

    /// Returns null for the backup of a running disk.
    static @Nullable String snapshotId(Manifest.Backup backup) {
        String id = backup.sourceId();
        return id == null ? null : id.replace(UNFROZEN, "");
    }

    /// Whether a backup is only crash-consistent although its schedule has `--quiesce`.
    public static boolean hasFailedFreeze(Manifest.Backup backup) {
        String id = backup.sourceId();
        return id != null && id.endsWith(UNFROZEN);
    }

    /// Returns what follows a backup in a list or a message; usually nothing.
    public static String label(Manifest.Backup backup) {
        return hasFailedFreeze(backup) ? " (crash-consistent)" : "";
    }
}
