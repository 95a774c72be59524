package dev.lockstep.cli.img;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.Extent;
import dev.lockstep.block.graph.Gate;
import java.util.List;
import java.util.OptionalLong;

/// A forward-only cursor over an image's extents, which are fetched on demand.
final class Allocation {
    private final Gate gate;
    private List<Extent> extents = List.of();
    private int next;

    Allocation(Gate gate) {
        this.gate = gate;
    }

    /// Returns the extent that contains `position`. Positions must not decrease.
    Extent at(long position, long end) throws BlockException {
        while (next < extents.size() && extents.get(next).end() <= position) {
            next++;
        }
        if (next == extents.size()) {
            extents = gate.extents(position, end - position);
            next = 0;
        }
        return extents.get(next);
    }

    /// Returns the first offset at which two images of equal size differ in allocation or zero status.
    static OptionalLong difference(Gate left, BackingLayers leftLayers, Gate right, BackingLayers rightLayers)
            throws BlockException {
        Allocation ours = new Allocation(left);
        Allocation theirs = new Allocation(right);
        long end = left.size();
        for (long position = 0; position < end; ) {
            Extent mine = ours.at(position, end);
            Extent other = theirs.at(position, end);
            boolean sameKind = (mine.kind() == Extent.Kind.DATA) == (other.kind() == Extent.Kind.DATA);
            if (!sameKind
                    || leftLayers.owner(mine).present()
                            != rightLayers.owner(other).present()) {
                return OptionalLong.of(position);
            }
            position = Math.min(mine.end(), other.end());
        }
        return OptionalLong.empty();
    }
}
