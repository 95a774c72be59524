package dev.lockstep.block.qcow2.table;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.TableFlushes;
import dev.lockstep.block.file.Flusher;
import dev.lockstep.block.format.HostFile;
import dev.lockstep.block.graph.Step;
import dev.lockstep.block.qcow2.layout.Feature;
import dev.lockstep.block.qcow2.layout.Geometry;
import java.nio.ByteBuffer;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.BitSet;
import java.util.List;
import org.jspecify.annotations.Nullable;

/// Makes metadata and guest data durable, in the order given in the package description.
///
/// A commit covers the changes made before it began. At most one runs at a time, and all callers that
/// arrive meanwhile share the next one.
final class Commit {
    private final Flusher flusher = Flusher.retrying(() -> {
        commit();
        return null;
    });

    private final Geometry geometry;
    private final HostFile file;
    private final ImageHeader header;
    private final Refcounts refcounts;
    private final Mappings mappings;
    private final MetadataPlaces places;
    private final @Nullable HostFile dataFile;
    private final FreeSpace space;
    private volatile boolean settled;

    /// The L1 entries that have not been written yet. Accessed only by the running commit.
    private final BitSet unwrittenL1 = new BitSet();

    /// Whether the L1 table that was read is known to be durable. A killed process can leave it in the page cache.
    private volatile boolean isL1Durable;

    /// @param dataFile the external data file, if there is one
    Commit(
            Geometry geometry,
            HostFile file,
            ImageHeader header,
            Refcounts refcounts,
            Mappings mappings,
            MetadataPlaces places,
            @Nullable HostFile dataFile,
            FreeSpace space) {
        this.geometry = geometry;
        this.file = file;
        this.header = header;
        this.refcounts = refcounts;
        this.mappings = mappings;
        this.places = places;
        this.dataFile = dataFile;
        this.space = space;
    }

    /// Returns when all earlier changes are durable.
    void run() throws BlockException {
        TableFlushes.run(flusher::flush);
    }

    /// Returns whether the last commit had nothing to do, so that another one is unnecessary.
    boolean isSettled() {
        return settled;
    }

    /// Also writes what commits defer. No request may be in flight.
    void finish() throws BlockException {
        if (header.isLazy() && header.current().has(Feature.DIRTY)) {
            boolean _ = writeAllRefcounts();
            // That may have moved the refcount table.
            space.freeRetired();
            boolean _ = writeAllRefcounts();
            file.sync();
            header.mark(Feature.DIRTY, false);
        }
    }

    boolean mayBeStoredFrom(int index) {
        return !isL1Durable || Arrays.stream(mappings.l1Table()).skip(index).anyMatch(word -> word != 0);
    }

    /// Commits the unmapping of all clusters from an L1 index on, by clearing the L1 entries instead of the L2 tables.
    /// No request may be in flight, and no other table may have changed.
    void dropFrom(int index) throws BlockException {
        if (mayBeStoredFrom(index)) {
            clearL1(index);
        }
        space.beginCommit();
        DirtyTables changes = mappings.take();
        file.log().committed(changes.logged());
        List<Unmapped> unmapped = new ArrayList<>(changes.unmapped());
        for (long table : mappings.dropTables(index)) {
            unmapped.add(new Unmapped(new HostRange(geometry.cluster(table), 1), Freed.CUT));
            space.unmapped(1, false);
        }
        space.retire(Unmapped.merged(unmapped));
        space.freeRetired();
    }

    /// After a failure, the next commit of a table restores the entries.
    private void clearL1(int first) throws BlockException {
        long[] l1 = mappings.l1Table();
        int end = l1.length;
        while (end > first && l1[end - 1] == 0) {
            end--;
        }
        if (end > first) {
            header.beforeChanges();
            unwrittenL1.set(first, end);
            file.before(Step.L1_SHRINK_WRITE_TABLE);
            file.write(header.current().l1Offset() + (long) first * Long.BYTES, HostFile.bytes(new long[end - first]));
        }
        syncAll();
        file.before(Step.L1_SHRINK_FREE_L2_CLUSTERS);
        unwrittenL1.clear(first, l1.length);
    }

    private void commit() throws BlockException {
        space.beginCommit();
        DirtyTables changes = mappings.take();
        boolean counted = false;
        boolean done = false;
        try {
            if (!changes.tables().isEmpty()) {
                header.beforeChanges();
            }
            counted = writeRefcounts();
            syncAll();
            if (!changes.tables().isEmpty()) {
                writeTables(changes);
                file.sync();
                writeL1();
            }
            done = true;
        } finally {
            if (done) {
                mappings.written(changes);
                file.log().committed(changes.logged());
            } else {
                file.log().clear();
                mappings.putBack(changes);
            }
        }
        space.retire(changes.unmapped());
        settled = !counted && changes.tables().isEmpty() && !space.hasRetired();
        space.freeRetired();
    }

    private void syncAll() throws BlockException {
        if (dataFile != null) {
            dataFile.sync();
        }
        file.sync();
        isL1Durable = true;
    }

    /// @return whether refcounts changed, or may have changed and are deferred
    private boolean writeRefcounts() throws BlockException {
        return (header.isLazy() && !refcounts.isFull()) || writeAllRefcounts();
    }

    /// @return whether refcounts changed
    private boolean writeAllRefcounts() throws BlockException {
        RefcountChanges changes = refcounts.take();
        boolean done = false;
        try {
            for (var block : changes.blocks().entrySet()) {
                file.before(Step.REFBLOCK_UPDATE_PART);
                file.writeAllocated(block.getKey(), block.getValue());
            }
            if (changes.tableChanges()) {
                file.sync();
                writeRefcountTable(changes);
            }
            refcounts.written();
            done = true;
            return changes.tableChanges() || !changes.blocks().isEmpty();
        } finally {
            if (!done) {
                refcounts.putBack(changes);
            }
        }
    }

    private void writeRefcountTable(RefcountChanges changes) throws BlockException {
        ByteBuffer table = changes.table();
        if (table == null) {
            file.before(Step.REFBLOCK_ALLOC_HOOKUP);
            for (var entry : changes.entries().entrySet()) {
                file.write(
                        changes.tableOffset() + (long) entry.getKey() * Long.BYTES,
                        ByteBuffer.allocate(Long.BYTES)
                                .putLong(entry.getValue())
                                .flip());
            }
            return;
        }
        int clusters = (int) geometry.clusters(table.remaining());
        file.before(Step.REFBLOCK_ALLOC_WRITE_TABLE);
        file.write(changes.tableOffset(), table);
        file.sync();
        file.before(Step.REFBLOCK_ALLOC_SWITCH_TABLE);
        header.update(h -> h.withRefcountTable(changes.tableOffset(), clusters));
        file.sync();
        places.fixed(header.tables());
        for (HostRange old : changes.oldTables()) {
            space.unmapped(old.count(), false);
            space.retire(List.of(new Unmapped(old, Freed.OTHER)));
        }
    }

    private void writeTables(DirtyTables changes) throws BlockException {
        for (DirtyTables.Table table : changes.tables()) {
            if (!table.moves()) {
                file.before(Step.L2_UPDATE);
                for (DirtyTables.Part part : table.parts()) {
                    file.writeAllocated(table.host() + part.offset(), part.bytes());
                }
            } else {
                writeNewTable(table, mappings.reservedOffset(table));
            }
        }
    }

    private void writeNewTable(DirtyTables.Table table, long place) throws BlockException {
        ByteBuffer bytes = ByteBuffer.allocate(geometry.clusterBytes());
        if (table.host() != 0) {
            file.before(Step.L2_ALLOC_COW_READ);
            file.read(table.host(), bytes);
            bytes.clear();
        }
        for (DirtyTables.Part part : table.parts()) {
            bytes.put(part.offset(), part.bytes(), 0, part.bytes().remaining());
        }
        file.before(Step.L2_ALLOC_WRITE);
        file.writeAllocated(place, bytes);
        mappings.place(table, place);
        unwrittenL1.set(table.index());
    }

    /// Writes each run of adjacent entries with one request.
    private void writeL1() throws BlockException {
        if (unwrittenL1.isEmpty()) {
            return;
        }
        file.before(Step.L1_UPDATE);
        long start = header.current().l1Offset();
        for (int first = unwrittenL1.nextSetBit(0); first >= 0; ) {
            int end = unwrittenL1.nextClearBit(first);
            long[] words = new long[end - first];
            for (int at = 0; at < words.length; at++) {
                words[at] = mappings.l1Word(first + at);
            }
            file.write(start + (long) first * Long.BYTES, HostFile.bytes(words));
            first = unwrittenL1.nextSetBit(end);
        }
        file.sync();
        unwrittenL1.clear();
    }
}
