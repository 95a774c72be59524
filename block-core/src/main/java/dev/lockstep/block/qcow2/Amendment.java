package dev.lockstep.block.qcow2;

import org.jspecify.annotations.Nullable;

/// The changes to make to an existing image. Null keeps the current value.
///
/// @param version 2 or 3
/// @param lazyRefcounts whether to enable lazy refcounts
/// @param dataFile the name to record for the external data file
/// @param rawDataFile whether the external data file remains a raw image; cannot be turned on
public record Amendment(
        @Nullable Integer version,
        @Nullable Boolean lazyRefcounts,
        @Nullable String dataFile,
        @Nullable Boolean rawDataFile) {
    /// Returns an amendment that changes only the version.
    public static Amendment ofVersion(int version) {
        return new Amendment(version, null, null, null);
    }
}
