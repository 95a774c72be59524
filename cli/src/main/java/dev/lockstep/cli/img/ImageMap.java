package dev.lockstep.cli.img;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.Extent;
import dev.lockstep.block.Located;
import dev.lockstep.block.Located.Place;
import dev.lockstep.block.Urls;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.graph.Node;
import dev.lockstep.cli.img.BackingLayers.Owner;
import dev.lockstep.image.OpenImage;
import org.jspecify.annotations.Nullable;

/// Maps an image's guest offsets to file offsets, through its whole backing chain.
final class ImageMap {
    private final OpenImage image;
    private final Allocation allocation;
    private final BackingLayers layers;

    /// The look-ahead entry, used to merge adjacent entries.
    private @Nullable Entry ahead;

    private long aheadAt = -1;

    /// A range with uniform status that is contiguous in its file.
    ///
    /// @param depth its layer, 0 for the top image
    /// @param present whether it is allocated in that layer
    /// @param zero whether it is known to read as zeroes
    /// @param data whether it occupies space
    /// @param position its file offset, or -1
    /// @param file the file name, or empty
    record Entry(long length, int depth, boolean present, boolean zero, boolean data, long position, String file) {
        /// Returns whether the following entry `other` can be merged into this one.
        boolean continuesWith(Entry other) {
            return depth == other.depth
                    && present == other.present
                    && zero == other.zero
                    && data == other.data
                    && file.equals(other.file)
                    && (position < 0 ? other.position < 0 : position + length == other.position);
        }

        Entry plus(Entry other) {
            return new Entry(length + other.length, depth, present, zero, data, position, file);
        }
    }

    ImageMap(OpenImage image, Gate gate) {
        this.image = image;
        this.allocation = new Allocation(gate);
        this.layers = BackingLayers.of(image);
    }

    /// Returns the longest uniform entry that starts at `position`. Positions must not decrease.
    Entry entry(long position, long end) throws BlockException {
        Entry found = aheadAt == position && ahead != null ? ahead : one(position, end);
        while (position + found.length() < end) {
            aheadAt = position + found.length();
            Entry next = one(aheadAt, end);
            ahead = next;
            if (!found.continuesWith(next)) {
                break;
            }
            found = found.plus(next);
        }
        return found;
    }

    private Entry one(long position, long end) throws BlockException {
        Extent extent = allocation.at(position, end);
        long stop = Math.min(extent.end(), end);
        Owner owner = layers.owner(new Extent(position, stop - position, extent.kind(), extent.depth()));
        long length = owner.end() - position;
        Node layer = layers.get(owner.index());
        boolean zero = extent.kind() != Extent.Kind.DATA;
        // Allocated zeroes also count as data, as in QEMU.
        boolean data = extent.kind() != Extent.Kind.HOLE;
        // The server was queried for a context other than allocation, such as a dirty bitmap.
        if (!zero && extent.depth() == 0) {
            return new Entry(length, owner.index(), false, false, false, -1, "");
        }
        if (layers.isRaw(owner.index())) {
            String name = name(layer);
            return new Entry(length, owner.index(), true, zero, data, position, name);
        }
        if (!(layer.device() instanceof Located located)) {
            return new Entry(length, owner.index(), owner.present(), zero, data, -1, "");
        }
        Place place = located.locate(position, length);
        if (data) {
            return inFile(place, owner.index(), layer, zero);
        }
        // Zero extents may have a file offset too.
        return new Entry(place.length(), owner.index(), owner.present(), true, false, place.position(), "");
    }

    /// Returns a layer's path or server address.
    private static String name(Node layer) {
        String file = Urls.redact(layer.filename());
        return file.isEmpty() ? layer.device().description() : file;
    }

    private Entry inFile(Place place, int depth, Node layer, boolean zero) {
        Gate edge = layer.children().get(place.child());
        BlockDevice device = place.device() == null && edge != null ? edge.device() : place.device();
        Node file = device == null ? null : BackingLayers.node(image, device);
        String name = place.position() < 0 ? "" : name(file == null ? layer : file);
        return new Entry(place.length(), depth, true, zero, true, place.position(), name);
    }
}
