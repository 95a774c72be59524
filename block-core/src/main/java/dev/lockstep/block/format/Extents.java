package dev.lockstep.block.format;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.Extent;
import dev.lockstep.block.ExtentLimit;
import java.util.ArrayList;
import java.util.List;

/// Builds an image's extent list, merging adjacent extents of the same kind and depth.
public final class Extents {
    /// The list is cut short after this many extents.
    private static final int MAX = 1024;

    private final List<Extent> found = new ArrayList<>();
    private final int max = ExtentLimit.of(MAX);
    private final Backing backing;
    private long end;

    /// Starts a list at `offset`.
    public Extents(long offset, Backing backing) {
        this.end = offset;
        this.backing = backing;
    }

    /// Returns the offset of the next extent.
    public long end() {
        return end;
    }

    /// Returns whether the list has reached its maximum length.
    public boolean isFull() {
        return found.size() >= max;
    }

    /// Adds an extent of the image itself.
    public void add(long length, Extent.Kind kind) {
        add(Extent.of(end, length, kind));
    }

    /// Adds a range that is allocated in the image's file. Holes in the file are reported as zeroes.
    public void addPlaced(long length, HostFile file, long host) throws BlockException {
        for (Extent extent : file.extents(host, length)) {
            boolean data = extent.kind() == Extent.Kind.DATA;
            add(extent.length(), data ? Extent.Kind.DATA : Extent.Kind.ZERO);
        }
    }

    /// Adds the backing image's extents for at least the start of a range.
    public void addBelow(long length) throws BlockException {
        backing.extents(end, length).forEach(this::add);
    }

    private void add(Extent next) {
        Extent last = found.isEmpty() ? null : found.getLast();
        if (last != null && last.kind() == next.kind() && last.depth() == next.depth()) {
            found.removeLast();
            long length = next.end() - last.offset();
            found.add(new Extent(last.offset(), length, next.kind(), next.depth()));
        } else {
            found.add(next);
        }
        end = next.end();
    }

    /// Returns the extents added so far.
    public List<Extent> list() {
        return List.copyOf(found);
    }
}
