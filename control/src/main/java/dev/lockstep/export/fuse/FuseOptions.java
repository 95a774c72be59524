package dev.lockstep.export.fuse;

import dev.lockstep.export.TransferBuffers;
import java.nio.file.Path;

/// The options of a FUSE export.
///
/// @param mountpoint an existing regular file, which the export hides
/// @param growable whether a write beyond the end grows the disk
/// @param requestBytesMax the size at which the kernel splits requests: 256 KiB or 1 MiB. An export keeps a
///     buffer of this size
public record FuseOptions(Path mountpoint, boolean growable, AllowOther allowOther, int requestBytesMax) {
    public FuseOptions(Path mountpoint, boolean growable, AllowOther allowOther) {
        this(mountpoint, growable, allowOther, TransferBuffers.BYTES_MAX);
    }

    /// Whether other users may access the file.
    public enum AllowOther {
        OFF,
        ON,
        /// On if the system permits it.
        AUTO
    }
}
