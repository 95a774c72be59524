package dev.lockstep.block.copy;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.Extent;
import dev.lockstep.block.bitmap.ClusterBitmap;
import dev.lockstep.block.filter.FilterDevice;
import dev.lockstep.block.graph.Gate;
import java.util.ArrayList;
import java.util.List;
import org.jspecify.annotations.Nullable;

/// A view of an image that reports the selected ranges at depth 1 and the rest at depth 2. A copy with
/// `topLayerOnly` then copies exactly the selection.
public final class Selection extends FilterDevice {
    /// The depth of ranges that are not selected.
    private static final int BELOW = 2;

    /// Marked ranges that lie this close together share one request for extents.
    private static final long MARKED_WINDOW_BYTES = 32 << 20;

    private final Choice choice;

    /// If not null, nothing outside its set bits is selected.
    private final @Nullable ClusterBitmap candidates;

    /// Bytes per bit of [#candidates].
    private final long unit;

    /// Decides which parts of an extent are selected.
    @FunctionalInterface
    public interface Choice {
        /// Returns the first part of an extent that is entirely selected or entirely unselected.
        Part of(Extent extent) throws BlockException;
    }

    /// The first part of an extent.
    ///
    /// @param length in bytes, at least 1
    public record Part(long length, boolean taken) {}

    /// Selects the ranges whose bits are set.
    ///
    /// @param unit bytes per bit
    public static Part marked(Extent extent, ClusterBitmap bits, long unit) {
        long bit = extent.offset() / unit;
        boolean taken = bits.get(bit);
        long end = Math.ceilDiv(extent.end(), unit);
        long after = taken ? bits.nextClear(bit, end) : bits.nextSet(bit, end);
        return new Part(Math.min(extent.end(), after * unit) - extent.offset(), taken);
    }

    /// Creates a view of `image`.
    public Selection(Gate image, Choice choice) {
        this(image, choice, null, 1);
    }

    /// Selects only within the set bits of `candidates`, and skips the rest without asking the image
    /// for its extents.
    ///
    /// @param unit bytes per bit
    public Selection(Gate image, Choice choice, @Nullable ClusterBitmap candidates, long unit) {
        super(image);
        this.choice = choice;
        this.candidates = candidates;
        this.unit = unit;
    }

    @Override
    public List<Extent> extents(long offset, long length) throws BlockException {
        if (candidates == null) {
            return select(offset, length);
        }
        long end = offset + length;
        long endBit = Math.ceilDiv(end, unit);
        long first = candidates.nextSet(offset / unit, endBit);
        if (first > offset / unit) {
            return List.of(new Extent(offset, Math.min(end, first * unit) - offset, Extent.Kind.DATA, BELOW));
        }
        long marked = candidates.nextClear(first, endBit) * unit - offset;
        return select(offset, Math.min(length, Math.max(marked, MARKED_WINDOW_BYTES)));
    }

    private List<Extent> select(long offset, long length) throws BlockException {
        List<Extent> shown = new ArrayList<>();
        for (Extent extent : child.extents(offset, length)) {
            for (long at = extent.offset(); at < extent.end(); ) {
                Extent rest = new Extent(at, extent.end() - at, extent.kind(), extent.depth());
                Part part = choice.of(rest);
                int depth = part.taken() ? 1 : BELOW;
                shown.add(new Extent(at, part.length(), extent.kind(), depth));
                at += part.length();
            }
        }
        return shown;
    }
}
