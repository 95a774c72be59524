package dev.lockstep.control.node;

import dev.lockstep.block.open.Inherited.DetectZeroes;
import dev.lockstep.block.open.Options;
import org.jspecify.annotations.Nullable;

/// The arguments of `blockdev-add`: the common options, and any others, which the driver validates.
///
/// @param all all options, for the driver
record NodeDescription(
        String driver,
        @Nullable String nodeName,
        @Nullable Discard discard,
        @Nullable Cache cache,
        @Nullable Boolean readOnly,
        @Nullable Boolean autoReadOnly,
        @Nullable Boolean forceShare,
        @Nullable DetectZeroes detectZeroes,
        Options all) {
    /// How discard requests are handled.
    enum Discard {
        IGNORE,
        UNMAP
    }

    /// The cache mode.
    record Cache(@Nullable Boolean direct, @Nullable Boolean noFlush) {}
}
