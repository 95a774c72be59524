package dev.lockstep.cli.img;

import static dev.lockstep.block.Units.SECTOR_BYTES;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.Extent;
import dev.lockstep.block.bitmap.DirtyBitmap;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.luks.LuksVolume;
import dev.lockstep.block.qcow2.Qcow2Device;
import dev.lockstep.block.qcow2.create.CreateOptions;
import dev.lockstep.block.qcow2.create.ImageSize;
import dev.lockstep.block.qcow2.create.Preallocation;
import dev.lockstep.image.NewImage;
import dev.lockstep.image.NewLuks;
import dev.lockstep.image.NewQcow2;
import dev.lockstep.image.NewRaw;
import dev.lockstep.image.OpenImage;
import java.util.List;
import org.jspecify.annotations.Nullable;

/// The file size of a new image, in bytes.
///
/// @param required the initial size
/// @param fullyAllocated the size when all of the disk is written
/// @param bitmaps the extra size of the source's dirty bitmaps, or -1 if either format cannot store
///     bitmaps
record Measure(long required, long fullyAllocated, long bitmaps) {
    /// @param source the image to be converted, or null
    static Measure of(@Nullable OpenImage source, NewImage target) throws BlockException {
        return switch (target) {
            case NewRaw raw -> whole((raw.bytes() + SECTOR_BYTES - 1) & -SECTOR_BYTES);
            case NewLuks luks -> whole(LuksVolume.OVERHEAD_BYTES + luks.bytes());
            case NewQcow2(CreateOptions options, var _, var _, var _) ->
                source == null
                        ? ofQcow2(options, 0, -1)
                        : ofQcow2(options, dataBytes(source, options), bitmapBytes(source, options));
            default ->
                throw new BlockException(Kind.UNSUPPORTED, "this format cannot be measured; use -O qcow2, luks or raw");
        };
    }

    /// Counts the whole disk, including holes.
    private static Measure whole(long bytes) {
        return new Measure(bytes, bytes, -1);
    }

    /// Assumes the metadata of a full image, which slightly overestimates.
    private static Measure ofQcow2(CreateOptions options, long dataBytes, long bitmapBytes) throws BlockException {
        ImageSize size = ImageSize.of(options);
        boolean full = options.preallocation() == Preallocation.FALLOC || options.preallocation() == Preallocation.FULL;
        return new Measure(size.metadata() + (full ? size.data() : dataBytes), size.full(), bitmapBytes);
    }

    /// Counts the clusters that contain data. If the target has a backing file, whose contents are
    /// unknown, all clusters are counted.
    private static long dataBytes(OpenImage source, CreateOptions options) throws BlockException {
        int cluster = options.clusterSize();
        Gate gate = source.connect(true);
        if (options.backingFile() != null) {
            return (gate.size() + cluster - 1) & -cluster;
        }
        long bytes = 0;
        long counted = 0;
        for (long at = 0; at < gate.size(); ) {
            for (Extent extent : gate.extents(at, gate.size() - at)) {
                at = extent.end();
                if (extent.kind() == Extent.Kind.DATA) {
                    long from = Math.max(counted, extent.offset() & -cluster);
                    counted = Math.max(counted, (at + cluster - 1) & -cluster);
                    bytes += counted - Math.min(from, counted);
                }
            }
        }
        return bytes;
    }

    private static long bitmapBytes(OpenImage source, CreateOptions options) throws BlockException {
        Gate file = source.image().children().get("file");
        if (options.version() < 3
                || file == null
                || !(source.image().bare() instanceof Qcow2Device disk)
                || Qcow2Device.header(file).version() < 3) {
            return -1;
        }
        List<DirtyBitmap> copied =
                disk.bitmaps().all().stream().filter(DirtyBitmap::isConsistent).toList();
        return ImageSize.ofBitmaps(copied, disk.size(), options);
    }
}
