package dev.lockstep.colo.machine;

import java.util.Locale;

/// What a pair is used for, which decides how the secondary writes and where a failover goes.
public enum Mode {
    /// A synchronous mirror. The secondary writes straight to its disk, and there are no checkpoints.
    SYNC,
    /// As [#SYNC], but the secondary saves before-images, so that it can roll back to the last checkpoint.
    CHECKPOINT,
    /// A second guest runs on the secondary. Only the VM manager takes checkpoints, and an automatic
    /// failover goes to the last one.
    COLO;

    /// Returns the name used by `--mode` and in the status.
    public String label() {
        return name().toLowerCase(Locale.ROOT);
    }
}
