package dev.lockstep.block.qcow2.create;

import java.util.Locale;

/// The preallocation modes.
public enum Preallocation {
    /// Nothing: clusters are allocated as they are written.
    OFF,
    /// The tables map every cluster; the file stays sparse.
    METADATA,
    /// As with `METADATA`, and the file system reserves the space.
    FALLOC,
    /// As with `METADATA`, and zeroes are written.
    FULL;

    /// Returns QEMU's name for the mode.
    public String label() {
        return name().toLowerCase(Locale.ROOT);
    }
}
