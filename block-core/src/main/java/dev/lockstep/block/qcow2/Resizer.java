package dev.lockstep.block.qcow2;

import static dev.lockstep.block.Units.SECTOR_BYTES;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.format.FreshFile;
import dev.lockstep.block.format.HostFile;
import dev.lockstep.block.graph.Step;
import dev.lockstep.block.qcow2.create.TableWriter;
import dev.lockstep.block.qcow2.layout.Geometry;
import dev.lockstep.block.qcow2.layout.Header;
import dev.lockstep.block.qcow2.layout.L2Entry;
import dev.lockstep.block.qcow2.table.Freed;
import dev.lockstep.block.qcow2.table.HostRange;
import dev.lockstep.block.qcow2.table.Tables;
import java.util.Arrays;

/// Updates an image's tables for a resize. No request may be in flight.
final class Resizer {
    private final Image image;
    private final Tables tables;
    private final Geometry geometry;

    Resizer(Image image) {
        this.image = image;
        tables = image.tables();
        geometry = tables.geometry();
    }

    /// Fails if the disk cannot have this size.
    void check(long bytes) throws BlockException {
        Header header = tables.header().current();
        require(
                bytes >= 0 && bytes % SECTOR_BYTES == 0,
                Kind.INVALID,
                "the size must be a multiple of %d bytes, not %d".formatted(SECTOR_BYTES, bytes));
        require(
                geometry.l1Entries(bytes) <= Header.L1_ENTRIES_MAX,
                Kind.INVALID,
                "a size of %d bytes is too large for clusters of %d bytes".formatted(bytes, geometry.clusterBytes()));
        require(
                header.version() >= 3 || header.snapshotCount() == 0,
                Kind.UNSUPPORTED,
                "an image of version 2 that has snapshots cannot be resized");
    }

    private void require(boolean possible, Kind kind, String reason) throws BlockException {
        if (!possible) {
            throw new BlockException(kind, "%s: %s".formatted(tables.file().description(), reason));
        }
    }

    /// Grows the L1 table and any external data file. Called after [#drop].
    void makeRoom(long before, long bytes) throws BlockException {
        if (image.dataElsewhere()) {
            image.data().grow(bytes);
        }
        if (image.rawData() && FreshFile.hasFixedSize(image.data().gate())) {
            image.data().zero(before, bytes - before, WriteFlag.UNMAP);
        }
        int entries = (int) geometry.l1Entries(bytes);
        if (entries > tables.header().current().l1Entries()) {
            growL1(entries);
        }
        int first = (int) geometry.l1Entries(before);
        if (image.rawData() && first < entries) {
            mapWhere(first, entries, geometry.clusters(bytes));
        }
    }

    private void growL1(int entries) throws BlockException {
        Header before = tables.header().current();
        long[] l1 = Arrays.copyOf(tables.mappings().l1Table(), entries);
        tables.file().before(Step.L1_GROW_ALLOC_TABLE);
        tables.file().before(Step.L1_GROW_WRITE_TABLE);
        long offset = tables.store(HostFile.bytes(l1));
        tables.commit();
        tables.file().before(Step.L1_GROW_ACTIVATE_TABLE);
        tables.header().update(header -> header.withL1(offset, entries));
        tables.file().sync();
        tables.mappings().restart(l1);
        tables.guard();
        long old = geometry.clusters((long) before.l1Entries() * Long.BYTES);
        if (old > 0) {
            tables.free(new HostRange(geometry.cluster(before.l1Offset()), old), Freed.OTHER);
        }
    }

    /// Creates the missing L2 tables for a raw external data file, mapping each cluster to its guest
    /// offset.
    ///
    /// @param clusters the number of clusters in the disk
    private void mapWhere(int first, int end, long clusters) throws BlockException {
        long place = tables.allocate(end - first);
        TableWriter out = new TableWriter(tables.file().gate(), place);
        long cluster = (long) first * geometry.l2Entries();
        out.putMappings(geometry, cluster, clusters - cluster, L2Entry.ALL_ALLOCATED);
        out.zeroTo(place + ((long) (end - first) << geometry.clusterBits()));
        out.flush();
        tables.commit();
        long[] l1 = tables.mappings().l1Table();
        for (int index = first; index < end; index++) {
            l1[index] = (place + ((long) (index - first) << geometry.clusterBits())) | L2Entry.COPIED;
        }
        writeL1(l1, first, end);
    }

    /// Frees everything past `bytes`. That includes any VM state, which lies past the end of the disk
    /// after a snapshot with state was applied. All tables are written when it returns.
    void drop(long bytes) throws BlockException {
        int kept = (int)
                Math.min(geometry.l1Entries(bytes), tables.header().current().l1Entries());
        long end = kept * geometry.l2Coverage();
        for (long at = geometry.clusterEnd(bytes); at < end; ) {
            tables.beforeChange();
            at = tables.mappings().unmap(at, end, Freed.CUT);
        }
        // The second commit writes the refcounts of the clusters that were freed.
        tables.commit();
        tables.dropFrom(kept);
        tables.commit();
    }

    /// Replaces the active L1 table with one that differs only in the entries from `first` to `end`.
    private void writeL1(long[] l1, int first, int end) throws BlockException {
        long start = tables.header().current().l1Offset() + (long) first * Long.BYTES;
        tables.file().write(start, HostFile.bytes(Arrays.copyOfRange(l1, first, end)));
        tables.file().sync();
        tables.mappings().restart(l1);
        tables.guard();
    }

    /// Writes the new size to the header.
    void publish(long bytes) throws BlockException {
        tables.commit();
        tables.header().update(header -> header.withSize(bytes));
        tables.commit();
        if (image.dataElsewhere() && image.data().size() > bytes) {
            FreshFile.setExactLength(image.data().gate(), bytes);
        }
    }
}
