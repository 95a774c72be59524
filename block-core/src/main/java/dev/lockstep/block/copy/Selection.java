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
        long end = offset + length;
        List<Extent> shown = new ArrayList<>();
        Extent unmarked = unmarked(offset, end);
        if (unmarked != null) {
            shown.add(unmarked);
            return shown;
        }
        long marked = candidates == null
                ? length
                : candidates.nextClear(offset / unit, Math.ceilDiv(end, unit)) * unit - offset;
        long at = offset;
        for (Extent extent : child.extents(offset, Math.min(length, Math.max(marked, MARKED_WINDOW_BYTES)))) {
            while (at < extent.end()) {
                Extent next = unmarked(at, end);
                shown.add(next == null ? select(extent, at) : next);
                at = shown.getLast().end();
            }
        }
        return shown;
    }

    /// Returns the whole run of unmarked units at an offset, or null. Split at the image's extents, its parts could be
    /// smaller than a copy's alignment, and would be copied.
    private @Nullable Extent unmarked(long offset, long end) {
        if (candidates == null || candidates.get(offset / unit)) {
            return null;
        }
        long next = candidates.nextSet(offset / unit, Math.ceilDiv(end, unit));
        return new Extent(offset, Math.min(end, next * unit) - offset, Extent.Kind.DATA, BELOW);
    }

    private Extent select(Extent extent, long offset) throws BlockException {
        Part part = choice.of(new Extent(offset, extent.end() - offset, extent.kind(), extent.depth()));
        return new Extent(offset, part.length(), extent.kind(), part.taken() ? 1 : BELOW);
    }
}
