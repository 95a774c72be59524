package dev.lockstep.nbd;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.graph.Gate;
import java.util.List;

/// A metadata context: a named property of each range of an export, which clients query with BLOCK_STATUS.
/// [Export#contexts] lists those of an export.
///
/// | name | flags of an extent |
/// |---|---|
/// | `base:allocation` | 1: not allocated; 2: reads as zeroes |
/// | `qemu:allocation-depth` | 0: unallocated in all layers; 1: the device itself; 2: its backing; ... |
/// | `qemu:dirty-bitmap:NAME` | 1: changed since the bitmap was started |
/// | `x-lockstep:replication` | 1: may be out of sync; 0: on stable storage on both nodes |
///
/// A LIST_META_CONTEXT query matches a name exactly or, if it ends in a colon, as a prefix. A SET_META_CONTEXT
/// query matches exactly.
public interface MetaContext {
    /// An extent with uniform flags.
    ///
    /// @param length in bytes, at least 1
    /// @param flags as the context defines them
    record Status(long length, long flags) {}

    /// Namespace, colon and leaf: `base:allocation`.
    String name();

    /// Whether flags may need more than 32 bits. Only clients with extended headers are offered
    /// such a context.
    default boolean isWide() {
        return false;
    }

    /// Returns at least one extent of `[offset, offset + length)`. The extents are contiguous and begin at
    /// `offset`. The last may extend beyond the range, or end before it to keep the list small; the caller then
    /// queries again from there.
    ///
    /// @param length at least 1; the range lies within the export
    List<Status> statuses(long offset, long length) throws BlockException;

    /// Combines the flags of two parts of one minimum-size block into the flags of the whole block.
    long mixed(long one, long other);

    /// Returns `base:allocation`. A block is reported as a hole or as zero only if all of it is.
    static MetaContext allocation(Gate root) {
        return new ExtentsContext(
                NbdProtocol.META_BASE_ALLOCATION, root, ExtentsContext::allocationFlags, (one, other) -> one & other);
    }

    /// Returns `qemu:allocation-depth`, the layer of the backing chain that holds each range. A block with several
    /// layers reports the deepest.
    static MetaContext allocationDepth(Gate root) {
        return new ExtentsContext(NbdProtocol.META_QEMU_ALLOCATION_DEPTH, root, ExtentsContext::depthFlags, Math::max);
    }

    /// Returns `qemu:dirty-bitmap:NAME`.
    static MetaContext dirtyBitmap(String name, MarkedBytes dirty) {
        return new MarkedContext(NbdProtocol.META_QEMU_DIRTY_BITMAP + name, dirty);
    }

    /// Returns `x-lockstep:replication`, the ranges that the peer of a replicated disk may be missing if it is lost
    /// now: those written since both nodes flushed, or all of them until the first full sync completes.
    static MetaContext replication(MarkedBytes outOfSync) {
        return new MarkedContext(NbdProtocol.META_LOCKSTEP_REPLICATION, outOfSync);
    }
}
