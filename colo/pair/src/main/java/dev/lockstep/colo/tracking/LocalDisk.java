package dev.lockstep.colo.tracking;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.checksum.ChecksumDevice;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.journal.SnapshotDevice;
import java.util.Optional;
import java.util.function.Supplier;

/// A node's own disk, as the data path of either role uses it.
///
/// @param gate the disk. An error of a request here is reported to the state machine
/// @param unreported the same disk, for reads whose errors a rewrite may cure
/// @param snapshots the journal below the disk, if it has one
/// @param checksums supplies the filter on the image, if it has one
public record LocalDisk(
        Gate gate,
        Gate unreported,
        OutOfSyncTracker outOfSync,
        Optional<SnapshotDevice> snapshots,
        Supplier<Optional<ChecksumDevice>> checksums) {
    /// What follows the name of a session's target in the name of the export of [#forRepairs].
    public static final String REPAIR_EXPORT_SUFFIX = "/repair";

    /// Returns a device for repairs, whose writes save no before-images of the damage.
    ///
    /// @param edge leads to this disk
    public BlockDevice forRepairs(Gate edge) {
        return snapshots.map(journal -> journal.bypassing(edge)).orElse(edge);
    }
}
