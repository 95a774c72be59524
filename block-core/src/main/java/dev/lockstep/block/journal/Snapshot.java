package dev.lockstep.block.journal;

/// A snapshot in a [SnapshotDevice].
///
/// @param size the size of the image when the snapshot was taken, in bytes
/// @param bytes the size of the before-images that were saved between this snapshot and the next
/// @param durable whether it survives a restart
/// @param damaged whether damage has been found in a segment that it needs
public record Snapshot(String id, long size, long bytes, boolean durable, boolean damaged) {
    /// Whether this counts as a copy of the snapshot.
    public boolean isIntact() {
        return durable && !damaged;
    }
}
