package dev.lockstep.block.qcow2;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.file.TruncationGuard;
import dev.lockstep.block.format.HostFile;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.graph.Resizable;
import dev.lockstep.block.qcow2.layout.BitmapsExtension;
import dev.lockstep.block.qcow2.layout.Geometry;
import dev.lockstep.block.qcow2.layout.Header;
import dev.lockstep.block.qcow2.layout.SnapshotEntry;
import dev.lockstep.block.qcow2.table.Tables;
import java.util.HashSet;
import java.util.Set;

/// Rejects an image whose files are cut off, before it is opened for writing. Once such a file has grown, the missing
/// data reads as zeroes.
final class TruncationCheck {
    private TruncationCheck() {}

    static void run(Qcow2Device disk, Tables tables, Qcow2Options options) throws BlockException {
        try {
            check(disk, tables, options);
        } catch (BlockException e) {
            TruncationGuard.rejectCutOff(e);
        }
    }

    /// Reads the L2 tables only if the refcounts or the size of the data file suggest that data is missing.
    private static void check(Qcow2Device disk, Tables tables, Qcow2Options options) throws BlockException {
        Gate file = tables.file().gate();
        // A volume that is still to be extended can hold the start of an intact image.
        if (file.device() instanceof Resizable device && device.hasSizeLimit()) {
            return;
        }
        HostFile data = tables.dataFile();
        boolean isDataShort = data != null && data.size() < disk.size();
        if (!isDataShort && !tables.refcounts().mayCountFrom(firstMissing(tables))) {
            return;
        }
        Gate dataFile = data == null ? null : data.gate();
        Qcow2Options scanning = options.forScan(tables.geometry().clusterBytes());
        Set<Long> checked = new HashSet<>();
        try (Qcow2Device current = Qcow2Device.open(file, null, dataFile, scanning, true)) {
            requireComplete(current, checked);
        }
        for (SnapshotEntry entry : disk.snapshots()) {
            try (Qcow2Device snapshot = Qcow2Device.openSnapshot(file, null, dataFile, scanning, entry)) {
                requireComplete(snapshot, checked);
            }
        }
    }

    /// Checks each L2 table once, because snapshots share most of theirs.
    ///
    /// @param checked the file offsets of the tables that have been checked to their end
    private static void requireComplete(Qcow2Device disk, Set<Long> checked) throws BlockException {
        long[] l1 = disk.tables.mappings().l1Table();
        long coverage = disk.tables.geometry().l2Coverage();
        for (int index = 0; index < l1.length && index * coverage < disk.size(); index++) {
            long table = l1[index] & Long.MAX_VALUE;
            long offset = index * coverage;
            long end = Math.min(offset + coverage, disk.size());
            if (table != 0 && (end - offset < coverage || checked.add(table))) {
                while (offset < end) {
                    offset += disk.locate(offset, end - offset).length();
                }
            }
        }
    }

    /// Returns the first cluster that the file lacks in whole or in part. QEMU does not pad the L1 table, the snapshot
    /// table or the bitmap directory, so a file that ends with one of them has a complete last cluster.
    private static long firstMissing(Tables tables) {
        Header header = tables.header().current();
        long l1End = header.l1Offset() + (long) header.l1Entries() * Long.BYTES;
        long size = tables.file().size();
        Geometry geometry = tables.geometry();
        long last = geometry.clusterStart(size);
        BitmapsExtension bitmaps = header.bitmaps();
        if ((header.snapshotCount() > 0 && header.snapshotsOffset() == last)
                || (bitmaps != null && bitmaps.directoryOffset() == last)) {
            return geometry.clusters(size);
        }
        return Math.max(geometry.cluster(size), l1End <= size ? geometry.clusters(l1End) : 0);
    }
}
