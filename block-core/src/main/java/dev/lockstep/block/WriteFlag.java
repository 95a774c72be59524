package dev.lockstep.block;

import java.util.EnumSet;
import java.util.Set;

/// The flags of a write or zero request.
public enum WriteFlag {
    /// The request is durable when it returns (force unit access).
    FUA,

    /// Allows a zero request to deallocate its range. Without this flag, the range stays or becomes allocated if
    /// the device supports that.
    MAY_UNMAP,

    /// Makes a zero request fail with `UNSUPPORTED`, without effect, unless it is faster than writing zeroes.
    FAST,

    /// Makes a zero request neither deallocate data nor allocate holes. A node with `discard=ignore` passes it on in
    /// place of [#MAY_UNMAP]. A device may ignore it.
    KEEP_ALLOCATION;

    /// No flag.
    public static final Set<WriteFlag> NONE = Set.of();

    /// Just [#FUA].
    public static final Set<WriteFlag> DURABLE = Set.of(FUA);

    /// Just [#MAY_UNMAP].
    public static final Set<WriteFlag> UNMAP = Set.of(MAY_UNMAP);

    /// Returns `flags` without `flag`.
    public static Set<WriteFlag> without(Set<WriteFlag> flags, WriteFlag flag) {
        if (!flags.contains(flag)) {
            return flags;
        }
        Set<WriteFlag> rest = EnumSet.copyOf(flags);
        rest.remove(flag);
        return rest;
    }
}
