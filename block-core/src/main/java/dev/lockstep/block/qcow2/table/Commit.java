package dev.lockstep.block.qcow2.table;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.file.Flusher;
import dev.lockstep.block.format.HostFile;
import dev.lockstep.block.graph.Step;
import dev.lockstep.block.qcow2.layout.Feature;
import dev.lockstep.block.qcow2.layout.Geometry;
import dev.lockstep.block.qcow2.layout.L2Entry;
import dev.lockstep.block.qcow2.table.Epochs.Epoch;
import java.nio.ByteBuffer;
import java.util.ArrayDeque;
import java.util.BitSet;
import java.util.Collection;
import java.util.Deque;
import java.util.HashMap;
import java.util.Map;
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
    private final Epochs epochs;
    private final @Nullable HostFile dataFile;
    private final FreeSpace space;
    private volatile boolean settled;

    /// Clusters that are durably unmapped but may still be used by older requests. Accessed only by the
    /// running commit.
    private final Deque<Gone> gone = new ArrayDeque<>();

    /// The L1 entries that have not been written yet. Accessed only by the running commit.
    private final BitSet unwrittenL1 = new BitSet();

    private record Gone(Deque<Unmapped> ranges, Epoch epoch) {
        Gone(Collection<Unmapped> ranges, Epoch epoch) {
            this(new ArrayDeque<>(ranges), epoch);
        }
    }

    /// @param dataFile the external data file, if there is one
    Commit(
            Geometry geometry,
            HostFile file,
            ImageHeader header,
            Refcounts refcounts,
            Mappings mappings,
            MetadataPlaces places,
            Epochs epochs,
            @Nullable HostFile dataFile,
            FreeSpace space) {
        this.geometry = geometry;
        this.file = file;
        this.header = header;
        this.refcounts = refcounts;
        this.mappings = mappings;
        this.places = places;
        this.epochs = epochs;
        this.dataFile = dataFile;
        this.space = space;
    }

    /// Returns when all earlier changes are durable.
    void run() throws BlockException {
        flusher.flush();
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
            free();
            boolean _ = writeAllRefcounts();
            file.sync();
            header.mark(Feature.DIRTY, false);
        }
    }

    private void commit() throws BlockException {
        DirtyTables changes = mappings.take();
        Map<Integer, Long> places = new HashMap<>();
        boolean counted = false;
        boolean done = false;
        try {
            if (!changes.tables().isEmpty()) {
                header.beforeChanges();
            }
            allocateTables(changes, places);
            counted = writeRefcounts();
            syncAll();
            if (!changes.tables().isEmpty()) {
                writeTables(changes, places);
                file.sync();
                writeL1();
            }
            done = true;
        } finally {
            if (done) {
                mappings.written(changes);
            } else {
                mappings.putBack(changes);
                freeClusters(places);
            }
        }
        if (!changes.unmapped().isEmpty()) {
            gone.add(new Gone(changes.unmapped(), epochs.next()));
        }
        settled = !counted && changes.tables().isEmpty() && gone.isEmpty();
        free();
    }

    private void syncAll() throws BlockException {
        if (dataFile != null) {
            dataFile.sync();
        }
        file.sync();
    }

    /// Frees the clusters that are neither reachable nor in use. Epochs are processed in order, because
    /// a request from an earlier epoch may use a cluster unmapped in a later one.
    private void free() throws BlockException {
        while (!gone.isEmpty() && gone.getFirst().epoch().isQuiet()) {
            Deque<Unmapped> ranges = gone.getFirst().ranges();
            while (!ranges.isEmpty()) {
                freeSome(ranges);
            }
            gone.removeFirst();
        }
    }

    /// Frees the clusters covered by the first one's refcount block. If that cannot be read, they are
    /// left for the next commit.
    private void freeSome(Deque<Unmapped> ranges) throws BlockException {
        HostRange range = ranges.getFirst().range();
        long _ = refcounts.get(range.cluster());
        Freed why = ranges.removeFirst().why();
        long counted = geometry.refcountsPerBlock() - range.cluster() % geometry.refcountsPerBlock();
        if (range.count() > counted) {
            long rest = range.cluster() + counted;
            ranges.addFirst(new Unmapped(new HostRange(rest, range.end() - rest), why));
        }
        space.free(new HostRange(range.cluster(), Math.min(counted, range.count())), why);
    }

    private void allocateTables(DirtyTables changes, Map<Integer, Long> places) throws BlockException {
        for (DirtyTables.Table table : changes.tables()) {
            if (table.needsAllocation()) {
                HostRange place = refcounts.allocateTable(1);
                places.put(table.index(), place.cluster() << geometry.clusterBits());
            }
        }
    }

    /// Frees the clusters of tables that could not be written.
    private void freeClusters(Map<Integer, Long> places) throws BlockException {
        for (var place : places.entrySet()) {
            if (L2Entry.offset(mappings.l1Word(place.getKey())) != place.getValue()) {
                refcounts.release(new HostRange(geometry.cluster(place.getValue()), 1));
            }
        }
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
                file.write(block.getKey(), block.getValue());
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
        gone.add(new Gone(
                changes.oldTables().stream()
                        .map(range -> new Unmapped(range, Freed.OTHER))
                        .toList(),
                epochs.next()));
    }

    private void writeTables(DirtyTables changes, Map<Integer, Long> places) throws BlockException {
        for (DirtyTables.Table table : changes.tables()) {
            Long place = places.get(table.index());
            if (place == null) {
                file.before(Step.L2_UPDATE);
                for (DirtyTables.Part part : table.parts()) {
                    file.write(table.host() + part.offset(), part.bytes());
                }
            } else {
                writeNewTable(table, place);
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
        file.write(place, bytes);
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
