package dev.lockstep.block.qcow2.create;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.luks.LuksVolume;
import dev.lockstep.block.qcow2.layout.Geometry;
import dev.lockstep.block.qcow2.layout.Header;

/// The size in clusters of each part of a new image. The parts follow the header cluster in this order.
///
/// @param luks the LUKS header with its keys, if the image is encrypted
/// @param refcountTable the refcount table
/// @param refcountBlocks the refcount blocks, which count all clusters of the image
/// @param l1 the L1 table
/// @param l2 the L2 tables, one for each L1 entry or none
/// @param data the guest's clusters that are in this file
record ImagePlan(long luks, long refcountTable, long refcountBlocks, long l1, long l2, long data) {
    private static final long HEADER = 1;

    static ImagePlan of(CreateOptions options) throws BlockException {
        return of(options, options.mapped(), options.dataFile() == null);
    }

    /// Returns the plan of a fully allocated image without an external data file.
    static ImagePlan full(CreateOptions options) throws BlockException {
        return of(options, true, true);
    }

    private static ImagePlan of(CreateOptions options, boolean mapped, boolean here) throws BlockException {
        Geometry geometry = options.geometry();
        long luks = options.lock() == null ? 0 : geometry.clusters(LuksVolume.OVERHEAD_BYTES);
        long l1Entries = geometry.l1Entries(options.size());
        long l1 = Math.max(1, geometry.clusters(l1Entries * Long.BYTES));
        long l2 = mapped ? l1Entries : 0;
        long guest = Math.ceilDiv(options.size(), (long) options.clusterSize());
        long data = mapped && here ? guest : 0;
        long refcountTable = 1;
        long refcountBlocks = 1;
        // The refcount blocks also count themselves and the table, so iterate until the size is sufficient.
        for (boolean enough = false; !enough; ) {
            long total = HEADER + luks + refcountTable + refcountBlocks + l1 + l2 + data;
            long blocks = Math.ceilDiv(total, (long) geometry.refcountsPerBlock());
            long table = geometry.clusters(blocks * Long.BYTES);
            enough = blocks <= refcountBlocks && table <= refcountTable;
            refcountBlocks = Math.max(blocks, refcountBlocks);
            refcountTable = Math.max(table, refcountTable);
        }
        if (refcountTable * options.clusterSize() > Header.REFCOUNT_TABLE_BYTES_MAX) {
            throw new BlockException(
                    Kind.INVALID,
                    "cannot create the qcow2 image: with preallocation, a size of %d bytes is too large for"
                                    .formatted(options.size())
                            + " clusters of %d bytes and refcounts of %d bits"
                                    .formatted(options.clusterSize(), options.refcountBits()));
        }
        return new ImagePlan(luks, refcountTable, refcountBlocks, l1, l2, data);
    }

    long luksStart() {
        return HEADER;
    }

    long refcountTableStart() {
        return luksStart() + luks;
    }

    long refcountBlocksStart() {
        return refcountTableStart() + refcountTable;
    }

    long l1Start() {
        return refcountBlocksStart() + refcountBlocks;
    }

    long l2Start() {
        return l1Start() + l1;
    }

    long dataStart() {
        return l2Start() + l2;
    }

    long total() {
        return dataStart() + data;
    }
}
