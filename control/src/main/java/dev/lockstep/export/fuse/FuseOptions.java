package dev.lockstep.export.fuse;

import java.nio.file.Path;

/// The options of a FUSE export.
///
/// @param mountpoint an existing regular file, which the export hides
/// @param growable whether a write beyond the end grows the disk
/// @hidden
public record FuseOptions(Path mountpoint, boolean growable, AllowOther allowOther) {
    /// Whether other users may access the file.
    public enum AllowOther {
        OFF,
        ON,
        /// On if the system permits it.
        AUTO
    }
}
