package dev.lockstep.block.quorum.vote;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.quorum.state.Participant;
import dev.lockstep.block.quorum.state.RegionSet;
import dev.lockstep.block.quorum.state.StateCopy;
import java.util.function.Supplier;
import org.jspecify.annotations.Nullable;

/// One copy of the [ChecksumTable], in the state file of a child or of the server. It goes offline on its own, so a
/// drive that is too full or too slow for the checksums still stores the state.
public final class ChecksumCopy extends Participant {
    /// The bytes of the disk whose checksums are invalid in this copy. The lock of the [Ledger] guards it.
    final RegionSet stale = new RegionSet();

    /// The child whose drive has the copy; null for the server's own.
    final @Nullable Voter child;

    /// The [System#nanoTime] before which a copy that has failed is not tried again, unless its file is reopened.
    volatile long retryNanos;

    /// The open file in which the copy has last failed.
    volatile @Nullable BlockDevice failedArea;

    private final Supplier<@Nullable StateCopy> file;

    ChecksumCopy(@Nullable Voter child, Supplier<@Nullable StateCopy> file) {
        this.child = child;
        this.file = file;
    }

    /// Returns the part of the state file with the checksums, or null unless it is open.
    @Nullable
    BlockDevice area() {
        StateCopy state = file.get();
        return state == null ? null : state.checksums();
    }

    BlockDevice requireArea() throws BlockException {
        BlockDevice area = area();
        if (area == null) {
            throw new BlockException(BlockException.Kind.GONE, "it is closed");
        }
        return area;
    }

    /// Whether the child's image or the state has timed out, so that the copy probably hangs too.
    boolean isSuspect() {
        StateCopy state = file.get();
        return (state != null && state.isOverdue()) || (child != null && child.isOverdue());
    }

    @Override
    public String toString() {
        return String.valueOf(file.get());
    }
}
