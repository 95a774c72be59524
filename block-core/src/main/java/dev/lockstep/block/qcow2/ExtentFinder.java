package dev.lockstep.block.qcow2;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.Extent;
import dev.lockstep.block.ExtentLimit;
import dev.lockstep.block.Located.Place;
import dev.lockstep.block.format.Extents;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.qcow2.table.Mapping;
import dev.lockstep.block.qcow2.table.Tables;
import java.nio.ByteBuffer;
import java.util.List;
import org.jspecify.annotations.Nullable;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/// Computes block status.
///
/// With metadata preallocation, allocated clusters may lie in holes of the file and read as zeroes.
/// Querying the file for every cluster would slow down all other images. As in QEMU, the file is
/// therefore queried only if a one-time check finds more allocated clusters than data in the file.
final class ExtentFinder {
    private static final Logger LOG = LoggerFactory.getLogger(ExtentFinder.class);

    private final Image image;
    private volatile @Nullable Boolean hasHoles;

    ExtentFinder(Image image) {
        this.image = image;
    }

    /// Returns the extents from `offset` on. The caller has entered an epoch.
    List<Extent> find(long offset, long length) throws BlockException {
        Extents found = new Extents(offset, image.backing());
        for (long end = offset + length; found.end() < end && !found.isFull(); ) {
            Mapping next = image.tables().mappings().lookup(found.end(), end - found.end());
            switch (next) {
                case Mapping.Data at
                when hasHoles() && at.host() + at.length() <= image.data().size() ->
                    found.addPlaced(at.length(), image.data(), at.host());
                case Mapping.Data _, Mapping.Compressed _ -> found.add(next.length(), Extent.Kind.DATA);
                case Mapping.Zero _ -> found.add(next.length(), Extent.Kind.HOLE);
                case Mapping.Unallocated _ -> found.addBelow(next.length());
            }
        }
        return found.list();
    }

    private boolean hasHoles() {
        Boolean known = hasHoles;
        if (known == null) {
            known = !image.isEncrypted() && look();
            hasHoles = known;
        }
        return known;
    }

    private boolean look() {
        try {
            Tables tables = image.tables();
            Gate file = image.data().gate();
            long data = tables.geometry().clusters(ExtentLimit.run(false, () -> dataBytes(file)));
            long many = Math.max(data + data / 9, data + 2);
            return tables.geometry().clusters(file.size()) >= many
                    && (image.dataElsewhere() || tables.refcounts().countsAtLeast(many));
        } catch (BlockException e) {
            LOG.debug("{}", e.getMessage());
            return false;
        }
    }

    private static long dataBytes(Gate file) throws BlockException {
        long data = 0;
        for (long at = 0; at < file.size(); ) {
            for (Extent extent : file.extents(at, file.size() - at)) {
                data += extent.kind() == Extent.Kind.DATA ? extent.length() : 0;
                at = extent.end();
            }
        }
        return data;
    }

    /// Returns the file offset of the start of a range.
    Place locate(long offset, long length) throws BlockException {
        Mapping found = image.tables().mappings().lookup(offset, length);
        long position = switch (found) {
            case Mapping.Data at -> {
                image.requireStored(offset, at);
                yield at.host();
            }
            case Mapping.Zero at -> at.host();
            case Mapping.Unallocated _ -> reserved(offset);
            case Mapping.Compressed at -> {
                // The size is only an upper bound, so the data may be complete nevertheless.
                if (at.host() + at.hostBytes() > image.tables().file().size()) {
                    image.read(offset, ByteBuffer.allocate(1));
                }
                yield -1;
            }
        };
        return new Place(found.length(), position, image.dataElsewhere() ? "data-file" : "file");
    }

    /// Returns the file offset reserved for an unallocated subcluster of an allocated cluster, or -1.
    private long reserved(long offset) throws BlockException {
        long host = image.tables().mappings().entry(offset).host();
        return host == 0 ? -1 : host + offset - image.tables().geometry().clusterStart(offset);
    }
}
