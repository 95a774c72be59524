package dev.lockstep.cluster.backup;

import dev.lockstep.backup.Manifest;
import dev.lockstep.cluster.catalog.VolumeRecord;
import dev.lockstep.cluster.report.VolumeStatus;
import org.jspecify.annotations.Nullable;

/// One disk of a backup, and the volume that receives it.
///
/// @param existing null if the volume is new, or an incomplete restore of the same backup has created it
/// @param keyId null unless the disk is the LUKS image of an encrypted volume
record RestorePart(
        Manifest.Disk disk,
        String volume,
        @Nullable VolumeStatus existing,
        @Nullable String keyId) {
    private static final int SECTOR_BYTES = 512;

    /// Returns the size that the volume's clients see.
    long sizeBytes() {
        return Math.ceilDiv(disk.sizeBytes(), SECTOR_BYTES) * SECTOR_BYTES - VolumeRecord.headerBytes(keyId);
    }
}
