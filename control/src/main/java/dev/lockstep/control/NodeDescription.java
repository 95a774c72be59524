package dev.lockstep.control;

import dev.lockstep.block.open.Inherited.DetectZeroes;
import dev.lockstep.block.open.Options;
import org.jspecify.annotations.Nullable;

/// A node as `blockdev-add` takes it: what every node has, and whatever else its driver takes,
/// which that checks itself.
///
/// @param all everything, as the driver reads it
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
    /// What becomes of a discard.
    enum Discard {
        IGNORE,
        UNMAP
    }

    /// How files are cached.
    record Cache(
            @Argument("Whether to use direct I/O (`O_DIRECT`).") @Nullable
            Boolean direct,

            @Argument("Whether to ignore flush requests.") @Nullable
            Boolean noFlush) {}
}
