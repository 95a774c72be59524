package dev.lockstep.block.qcow2.create;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.bitmap.DirtyBitmap;
import dev.lockstep.block.qcow2.layout.BitmapEntry;
import dev.lockstep.block.qcow2.layout.Geometry;
import java.util.List;

/// The file size of an image that is yet to be created.
///
/// @param metadata the size of the metadata for a full image, in bytes
/// @param data the size of all guest clusters, in bytes
public record ImageSize(long metadata, long data) {
    /// Returns the size of a fully allocated image in one file.
    ///
    /// @throws BlockException if the options are invalid
    public static ImageSize of(CreateOptions options) throws BlockException {
        options.check();
        ImagePlan plan = ImagePlan.full(options);
        long clusterBytes = options.clusterSize();
        return new ImageSize((plan.total() - plan.data()) * clusterBytes, plan.data() * clusterBytes);
    }

    /// Returns the size when the whole disk is allocated.
    public long full() {
        return metadata + data;
    }

    /// Returns the maximum size of copies of these bitmaps: their data, tables and directory entries.
    ///
    /// @param diskBytes the size of their disk
    public static long ofBitmaps(List<DirtyBitmap> bitmaps, long diskBytes, CreateOptions options) {
        Geometry geometry = options.geometry();
        long clusters = 0;
        long directoryBytes = 0;
        for (DirtyBitmap bitmap : bitmaps) {
            long bits = Math.ceilDiv(diskBytes, bitmap.granularity());
            long forBits = geometry.clusters(Math.ceilDiv(bits, (long) Byte.SIZE));
            clusters += forBits + geometry.clusters(forBits * Long.BYTES);
            directoryBytes += BitmapEntry.bytes(bitmap.name());
        }
        return (clusters + geometry.clusters(directoryBytes)) << geometry.clusterBits();
    }
}
