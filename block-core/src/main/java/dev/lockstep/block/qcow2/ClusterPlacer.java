package dev.lockstep.block.qcow2;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.RangeLock;
import dev.lockstep.block.RangeLock.Hold;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.qcow2.layout.Geometry;
import dev.lockstep.block.qcow2.layout.L2Entry;
import dev.lockstep.block.qcow2.table.Allocated;
import dev.lockstep.block.qcow2.table.Entry;
import dev.lockstep.block.qcow2.table.Epochs.Epoch;
import dev.lockstep.block.qcow2.table.Freed;
import dev.lockstep.block.qcow2.table.HostRange;
import dev.lockstep.block.qcow2.table.Mappings;
import dev.lockstep.block.qcow2.table.Tables;

/// Allocates clusters ahead of writes. Ranges that read as zeroes are mapped to unused clusters that
/// also read as zeroes. The contents therefore do not change, no data has to be written first, and
/// later writes are in place.
final class ClusterPlacer {
    private final Image image;
    private final Tables tables;
    private final Geometry geometry;
    private final RangeLock clusters;

    ClusterPlacer(Image image, RangeLock clusters) {
        this.image = image;
        this.clusters = clusters;
        tables = image.tables();
        geometry = tables.geometry();
    }

    /// Returns whether the whole range is now allocated. In an encrypted image, an unwritten cluster
    /// never reads as zeroes.
    boolean place(long offset, long length) throws BlockException {
        if (image.isEncrypted()) {
            return false;
        }
        tables.beforeChange();
        Epoch epoch = tables.enter();
        try (Hold _ = clusters.exclusive(offset, length)) {
            Mappings mappings = tables.mappings();
            long end = geometry.clusterEnd(offset + length);
            for (long at = geometry.clusterStart(offset); at < end; ) {
                long missing = mappings.firstOwned(at, end) - at;
                if (missing == 0) {
                    at += geometry.clusterBytes();
                    continue;
                }
                long zero = image.zeroBytes(at, missing) >> geometry.clusterBits();
                long placed = zero == 0 ? 0 : map(at, zero);
                if (placed == 0) {
                    return false;
                }
                at += placed << geometry.clusterBits();
            }
            return true;
        } finally {
            epoch.leave();
        }
    }

    /// Maps clusters that read as zeroes to unused host clusters.
    ///
    /// @return the number of clusters mapped
    private long map(long start, long count) throws BlockException {
        Allocated found = allocate(start, count);
        HostRange range = found.range();
        if (!found.zero()) {
            tables.refcounts().release(range);
            return 0;
        }
        long toHost = (range.cluster() << geometry.clusterBits()) - start;
        tables.mappings()
                .change(
                        start,
                        start + (range.count() << geometry.clusterBits()),
                        (before, at) -> placed(before, at + toHost),
                        Freed.OTHER);
        return range.count();
    }

    /// In an external data file each cluster has a fixed offset. Discarded data may still be there,
    /// unless the file is raw.
    private Allocated allocate(long guest, long count) throws BlockException {
        tables.mappings().reserve(guest, guest + (count << geometry.clusterBits()));
        if (!image.dataElsewhere()) {
            return tables.refcounts().allocate(count);
        }
        if (!image.rawData()) {
            image.data().zero(guest, count << geometry.clusterBits(), WriteFlag.UNMAP);
        }
        return new Allocated(new HostRange(geometry.cluster(guest), count), true);
    }

    /// With extended L2 entries, a subcluster keeps its state until it is written.
    private Entry placed(Entry before, long host) {
        return geometry.extended() ? new Entry(host | L2Entry.COPIED, before.bitmap()) : Entry.data(host);
    }
}
