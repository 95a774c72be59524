package dev.lockstep.block.job;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.graph.Change;
import dev.lockstep.block.graph.Node;
import org.jspecify.annotations.Nullable;

/// The options of a mirror job.
///
/// @param replaced the node that the target replaces on completion; null for the source
/// @param atOnce whether guest writes wait for the target (`write-blocking`), so that the job converges under any
///     load
/// @param shallow whether the target gets a backing image later, which its zeroes must hide
/// @param granularity the dirty bitmap's granularity in bytes, a power of two
/// @param unmap whether zeroing may deallocate space on the target
/// @param completion the last step on the target once it has all data
public record MirrorOptions(
        @Nullable Node replaced,
        boolean atOnce,
        boolean shallow,
        int granularity,
        boolean unmap,
        Completion completion) {
    /// The default granularity in bytes.
    public static final int GRANULARITY_DEFAULT = 64 << 10;

    /// A background mirror whose target replaces the source.
    public static final MirrorOptions BACKGROUND =
            new MirrorOptions(null, false, false, GRANULARITY_DEFAULT, true, (_, node) -> node);

    /// A write-blocking mirror whose target replaces the source.
    public static final MirrorOptions WRITE_BLOCKING =
            new MirrorOptions(null, true, false, GRANULARITY_DEFAULT, true, (_, node) -> node);

    /// The last step on a target that has all data, such as attaching its backing image.
    public interface Completion {
        /// Runs while the target is drained.
        ///
        /// @return the target, which may have been reopened
        Node of(Change change, Node target) throws BlockException;
    }
}
