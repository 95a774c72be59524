package dev.lockstep.control.node;

import dev.lockstep.block.open.Inherited.DetectZeroes;
import dev.lockstep.block.open.Options;
import dev.lockstep.control.command.Argument;
import org.jspecify.annotations.Nullable;

/// The arguments of `blockdev-add`: the common options, and any others, which the driver validates.
///
/// @param all all options, for the driver
record NodeDescription(
        @Argument("`file`, `qcow2`, `raw`, `nbd`, `quorum`, `throttle`, ...")
        String driver,

        @Argument("The node name.") @Nullable String nodeName,

        @Argument("Whether discard requests release space. Default: `ignore`.") @Nullable
        Discard discard,

        @Argument("The cache mode of the node's files.") @Nullable
        Cache cache,

        @Argument("Whether the node is read-only.") @Nullable
        Boolean readOnly,

        @Argument("Whether to open the node read-only if it cannot be opened for writing.") @Nullable
        Boolean autoReadOnly,

        @Argument("Whether the image may be read while another program writes to it.") @Nullable
        Boolean forceShare,

        @Argument("Whether writes of only zeroes become zero requests. Default: `off`.") @Nullable
        DetectZeroes detectZeroes,

        Options all) {
    /// How discard requests are handled.
    enum Discard {
        IGNORE,
        UNMAP
    }

    /// The cache mode.
    record Cache(
            @Argument("Whether to use direct I/O (`O_DIRECT`).") @Nullable
            Boolean direct,

            @Argument("Whether to ignore flush requests.") @Nullable
            Boolean noFlush) {}
}
