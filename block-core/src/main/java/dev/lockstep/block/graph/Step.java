package dev.lockstep.block.graph;

import java.util.Arrays;
import java.util.Locale;
import org.jspecify.annotations.Nullable;

/// A blkdebug event: what a format driver is about to do to its file. The names are those of QEMU's
/// `BlkdebugEvent`, and drivers report them to a [StepObserver].
///
/// Events marked "never emitted" have no equivalent here. They exist so that QEMU's rule files can be read.
public enum Step {
    /// Entries of the L1 table are written.
    L1_UPDATE,
    /// A larger L1 table is allocated.
    L1_GROW_ALLOC_TABLE,
    /// The longer L1 table is written.
    L1_GROW_WRITE_TABLE,
    /// The header is switched to the larger L1 table.
    L1_GROW_ACTIVATE_TABLE,
    /// A part of an L2 table is read.
    L2_LOAD,
    /// Parts of an L2 table are updated in place.
    L2_UPDATE,
    /// A compressed cluster is entered into its L2 table, in memory.
    L2_UPDATE_COMPRESSED,
    /// An L2 table is read in order to copy it.
    L2_ALLOC_COW_READ,
    /// An L2 table is written to a new place.
    L2_ALLOC_WRITE,
    /// Guest data is read.
    READ_AIO,
    /// Guest data is read from the backing image.
    READ_BACKING_AIO,
    /// A compressed cluster is read.
    READ_COMPRESSED,
    /// Guest data is written.
    WRITE_AIO,
    /// A compressed cluster is written.
    WRITE_COMPRESSED,
    /// Never emitted: there is no VM state.
    VMSTATE_LOAD,
    /// Never emitted: there is no VM state.
    VMSTATE_SAVE,
    /// The rest of a newly allocated cluster is read for copy-on-write.
    COW_READ,
    /// The rest of a newly allocated cluster is written, separately from the guest's data.
    COW_WRITE,
    /// The refcount table is read, when the image is opened.
    REFTABLE_LOAD,
    /// The refcount table must grow.
    REFTABLE_GROW,
    /// Never emitted: see the `REFBLOCK_ALLOC` events.
    REFTABLE_UPDATE,
    /// A refcount block is read.
    REFBLOCK_LOAD,
    /// Never emitted: as in QEMU, refcount blocks are written under [#REFBLOCK_UPDATE_PART].
    REFBLOCK_UPDATE,
    /// A refcount block is written.
    REFBLOCK_UPDATE_PART,
    /// A refcount block is added.
    REFBLOCK_ALLOC,
    /// Entries of the refcount table for new blocks are written.
    REFBLOCK_ALLOC_HOOKUP,
    /// Never emitted: a new refcount block is written like any other.
    REFBLOCK_ALLOC_WRITE,
    /// Never emitted: new refcount blocks are written like any other.
    REFBLOCK_ALLOC_WRITE_BLOCKS,
    /// A longer refcount table is written.
    REFBLOCK_ALLOC_WRITE_TABLE,
    /// The header is switched to the larger refcount table.
    REFBLOCK_ALLOC_SWITCH_TABLE,
    /// Clusters are allocated.
    CLUSTER_ALLOC,
    /// Space for a compressed cluster is allocated.
    CLUSTER_ALLOC_BYTES,
    /// The refcounts of clusters are decremented.
    CLUSTER_FREE,
    /// A flush begins.
    FLUSH_TO_OS,
    /// A flush goes to the disk.
    FLUSH_TO_DISK,
    /// The head block of an unaligned write is read.
    PWRITEV_RMW_HEAD,
    /// The head block of an unaligned write has been read.
    PWRITEV_RMW_AFTER_HEAD,
    /// The tail block of an unaligned write is read.
    PWRITEV_RMW_TAIL,
    /// The tail block of an unaligned write has been read.
    PWRITEV_RMW_AFTER_TAIL,
    /// A write begins.
    PWRITEV,
    /// A zero request begins.
    PWRITEV_ZERO,
    /// A write or zero request has ended, successfully or not.
    PWRITEV_DONE,
    /// Never emitted: no image is emptied in place.
    EMPTY_IMAGE_PREPARE,
    /// The end of the L1 table is zeroed, because the disk shrinks.
    L1_SHRINK_WRITE_TABLE,
    /// The L2 tables beyond the new end are freed.
    L1_SHRINK_FREE_L2_CLUSTERS,
    /// A copy-on-read filter writes the data that it read.
    COR_WRITE,
    /// The file grows.
    CLUSTER_ALLOC_SPACE,
    /// Emitted once, when the observer is created.
    NONE;

    /// QEMU's name for the event, such as `l2_load`.
    public String label() {
        return name().toLowerCase(Locale.ROOT);
    }

    /// The event with this name, or null.
    public static @Nullable Step of(String label) {
        return Arrays.stream(values())
                .filter(step -> step.label().equals(label))
                .findFirst()
                .orElse(null);
    }
}
