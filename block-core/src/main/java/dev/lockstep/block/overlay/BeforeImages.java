package dev.lockstep.block.overlay;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.Extent;
import dev.lockstep.block.filter.FilterDevice;
import org.jspecify.annotations.Nullable;

/// A disk as it was at a checkpoint: the before-images of the ranges that have been overwritten
/// since, and the disk itself elsewhere. QEMU calls this the hidden disk. Thread-safe.
///
/// A writer calls [#save], then [#flush] unless [#isSynced], and only then changes the disk. After
/// the first [#drop] nothing is saved any more.
@SuppressWarnings("InvalidBlockTag")
public interface BeforeImages extends BlockDevice {
    /// Saves the parts of a range that are not saved yet.
    ///
    /// @param erasing whether the range is about to be zeroed or discarded; then a run of zeroes is
    ///     charged to the budget as one block
    /// @throws BlockException `NO_SPACE` if the budget is exhausted
    void save(long offset, long length, boolean erasing) throws BlockException;

    /// Saves a range that is about to be written, or returns false if that would block.
    boolean saveNow(long offset, long length) throws BlockException;

    /// Returns whether everything that was saved is as durable as this store can make it.
    boolean isSynced();

    /// Returns the first saved range at or after `offset`; null if there is none. An adjacent range may
    /// follow it. Its kind is `HOLE` if it is known to be zero.
    @Nullable
    Extent nextHeld(long offset);

    /// Forgets the blocks that lie wholly in a range, whose current data the caller has written to the
    /// disk. The next [#flush] flushes the disk and then makes this durable.
    void drop(long offset, long length);

    /// Returns how many bytes of the disk are saved.
    long heldBytes();

    /// Returns how many bytes are charged to the budget.
    long usedBytes();

    /// Returns before-images that are kept in whole clusters of an overlay.
    static BeforeImages of(BufferOverlay overlay) {
        final class Clusters extends FilterDevice implements BeforeImages {
            Clusters() {
                super(overlay);
            }

            @Override
            public void save(long offset, long length, boolean erasing) throws BlockException {
                overlay.preserve(offset, length);
            }

            @Override
            public boolean saveNow(long offset, long length) {
                return overlay.preserved(offset, length);
            }

            @Override
            public boolean isSynced() {
                return true;
            }

            @Override
            public @Nullable Extent nextHeld(long offset) {
                return overlay.nextHeld(offset);
            }

            @Override
            public void drop(long offset, long length) {
                overlay.drop(offset, length);
            }

            @Override
            public long heldBytes() {
                return overlay.heldBytes();
            }

            @Override
            public long usedBytes() {
                return overlay.heldBytes();
            }

            @Override
            public void close() throws BlockException {
                overlay.close();
            }
        }
        return new Clusters();
    }
}
