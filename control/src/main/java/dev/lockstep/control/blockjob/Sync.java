package dev.lockstep.control.blockjob;

import dev.lockstep.block.job.LiveOptions;

/// Which layers of a disk a mirror or backup copies.
enum Sync {
    /// The whole backing chain.
    FULL(LiveOptions.ALL),
    /// The ranges that any image of the chain has allocated.
    ALLOCATED(LiveOptions.ALLOCATED),
    /// The top image only.
    TOP(1),
    /// Only what the guest writes or overwrites during the job.
    NONE(0);

    private final int layers;

    Sync(int layers) {
        this.layers = layers;
    }

    /// The value for [LiveOptions#layers].
    int layers() {
        return layers;
    }
}
