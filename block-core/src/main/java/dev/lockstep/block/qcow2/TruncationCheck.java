package dev.lockstep.block.qcow2;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.format.HostFile;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.graph.Resizable;
import dev.lockstep.block.qcow2.layout.Geometry;
import dev.lockstep.block.qcow2.layout.Header;
import dev.lockstep.block.qcow2.layout.SnapshotEntry;
import dev.lockstep.block.qcow2.table.Tables;

/// Rejects an image whose files are cut off, before it is opened for writing. Once such a file has grown, the missing
/// data reads as zeroes.
final class TruncationCheck {
    private TruncationCheck() {}

    /// Reads the L2 tables only if the refcounts or the size of the data file suggest that data is missing.
    static void run(Qcow2Device disk, Tables tables, Qcow2Options options) throws BlockException {
        Gate file = tables.file().gate();
        // A volume that is still to be extended can hold the start of an intact image.
        if (file.device() instanceof Resizable device && device.hasSizeLimit()) {
            return;
        }
        HostFile data = tables.dataFile();
        if ((data == null || data.size() >= disk.size()) && !tables.refcounts().mayCountFrom(firstMissing(tables))) {
            return;
        }
        disk.requireComplete(disk.size());
        for (SnapshotEntry entry : disk.snapshots()) {
            try (Qcow2Device snapshot =
                    Qcow2Device.openSnapshot(file, null, data == null ? null : data.gate(), options, entry)) {
                snapshot.requireComplete(snapshot.size());
            }
        }
    }

    /// Returns the first cluster that the file lacks in whole or in part. A new image of QEMU ends with its L1 table.
    private static long firstMissing(Tables tables) {
        Header header = tables.header().current();
        long l1End = header.l1Offset() + (long) header.l1Entries() * Long.BYTES;
        long size = tables.file().size();
        Geometry geometry = tables.geometry();
        return Math.max(geometry.cluster(size), l1End <= size ? geometry.clusters(l1End) : 0);
    }
}
