package dev.lockstep.nbd;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.bitmap.ClusterBitmap;
import dev.lockstep.block.bitmap.DirtyBitmap;
import java.util.function.Supplier;

/// The marked ranges of a device, such as a dirty bitmap or a peer's out-of-sync blocks, as the source of a
/// [MetaContext]. Thread-safe; each call reflects the current state.
public interface MarkedBytes {
    /// Returns the first marked byte at or after `offset`, or a position beyond the device if there is none.
    long nextMarked(long offset);

    /// Returns the first unmarked byte at or after `offset`, or a position beyond the device if there is none.
    long nextUnmarked(long offset);

    /// Returns a view of a cluster bitmap.
    ///
    /// @param clusterBytes the number of bytes for each bit
    static MarkedBytes of(ClusterBitmap bitmap, long clusterBytes) {
        return of(() -> bitmap, clusterBytes);
    }

    /// Returns a view of a dirty bitmap that remains valid when the disk is resized.
    ///
    /// @throws BlockException if the bitmap is unreadable or inconsistent
    static MarkedBytes of(DirtyBitmap bitmap) throws BlockException {
        ClusterBitmap _ = bitmap.bits();
        return of(bitmap::marked, bitmap.granularity());
    }

    /// Returns a view of `all` that begins at `start`.
    static MarkedBytes after(long start, MarkedBytes all) {
        if (start == 0) {
            return all;
        }
        return new MarkedBytes() {
            @Override
            public long nextMarked(long offset) {
                return all.nextMarked(start + offset) - start;
            }

            @Override
            public long nextUnmarked(long offset) {
                return all.nextUnmarked(start + offset) - start;
            }
        };
    }

    private static MarkedBytes of(Supplier<ClusterBitmap> bits, long clusterBytes) {
        return new MarkedBytes() {
            @Override
            public long nextMarked(long offset) {
                return Math.max(offset, bits.get().nextSet(offset / clusterBytes) * clusterBytes);
            }

            @Override
            public long nextUnmarked(long offset) {
                return Math.max(offset, bits.get().nextClear(offset / clusterBytes) * clusterBytes);
            }
        };
    }
}
