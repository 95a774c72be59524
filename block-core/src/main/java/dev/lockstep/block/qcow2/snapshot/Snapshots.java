package dev.lockstep.block.qcow2.snapshot;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.format.HostFile;
import dev.lockstep.block.qcow2.layout.Feature;
import dev.lockstep.block.qcow2.layout.Geometry;
import dev.lockstep.block.qcow2.layout.Header;
import dev.lockstep.block.qcow2.layout.L2Entry;
import dev.lockstep.block.qcow2.layout.SnapshotEntry;
import dev.lockstep.block.qcow2.table.Freed;
import dev.lockstep.block.qcow2.table.HostRange;
import dev.lockstep.block.qcow2.table.ImageHeader;
import dev.lockstep.block.qcow2.table.Tables;
import java.nio.ByteBuffer;
import java.nio.charset.StandardCharsets;
import java.time.Instant;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import java.util.OptionalLong;
import org.jspecify.annotations.Nullable;

/// Manages the internal snapshots of an open image. No request may be in flight during any of these
/// methods.
public final class Snapshots {
    /// The name's length is a 16-bit field.
    private static final int NAME_BYTES_MAX = 0xffff;

    /// An upper bound on a new table entry without its name.
    private static final int ENTRY_BYTES_MAX = 128;

    private final Tables tables;
    private final HostFile file;
    private final ImageHeader header;
    private final Geometry geometry;
    private List<SnapshotEntry> entries;

    /// The clusters of the snapshot table, or null if there is none.
    private @Nullable HostRange place;

    /// The new tables of the running operation. They are written first, so that a full disk changes nothing.
    private final List<HostRange> prepared = new ArrayList<>();

    private Snapshots(Tables tables) throws BlockException {
        this.tables = tables;
        file = tables.file();
        header = tables.header();
        geometry = tables.geometry();
        SnapshotList table = SnapshotList.read(file.gate(), header.current());
        entries = table.entries();
        place = range(header.current().snapshotsOffset(), table.bytes());
    }

    /// Reads the snapshot table of an image.
    public static Snapshots of(Tables tables) throws BlockException {
        return new Snapshots(tables);
    }

    /// The snapshots in the order of the table.
    public List<SnapshotEntry> list() {
        return entries;
    }

    /// Creates a snapshot of the current state.
    ///
    /// @param name need not be unique
    public SnapshotEntry create(String name, Instant now) throws BlockException {
        checkPossible(name);
        begin();
        long[] l1 = tables.mappings().l1Table();
        long[] inactive = new long[Math.max(1, l1.length)];
        Arrays.setAll(inactive, at -> at < l1.length ? l1[at] & ~L2Entry.COPIED : 0);
        HostRange copy = store(HostFile.bytes(inactive));
        SnapshotEntry entry = new SnapshotEntry(
                nextId(),
                name,
                start(copy),
                inactive.length,
                now.getEpochSecond(),
                now.getNano(),
                0,
                0,
                OptionalLong.of(header.current().size()),
                OptionalLong.of(0),
                ByteBuffer.allocate(0));
        List<SnapshotEntry> all = new ArrayList<>(entries);
        all.add(entry);
        HostRange table = store(SnapshotEntry.encodeTable(all));
        hold(new ClusterTree(tables, l1));
        tables.commit();
        flagActive();
        replaceTable(all, table);
        tables.settle();
        return entry;
    }

    /// Reverts the disk's contents and size to a snapshot, which is kept.
    public void apply(SnapshotEntry entry) throws BlockException {
        Header before = header.current();
        long size = entry.diskBytes().orElse(before.size());
        begin();
        int entries = (int) Math.max(1, Math.max(entry.l1Entries(), geometry.l1Entries(size)));
        long[] l1 = Arrays.copyOf(l1(entry), entries);
        ClusterTree old = new ClusterTree(tables, tables.mappings().l1Table());
        ClusterTree applied = new ClusterTree(tables, l1);
        HostRange copy = store(HostFile.bytes(l1));
        hold(applied);
        tables.commit();
        long[] flagged = applied.flag();
        file.write(start(copy), HostFile.bytes(flagged));
        file.sync();
        header.update(h -> h.withL1(start(copy), flagged.length).withSize(size));
        tables.mappings().restart(flagged);
        file.sync();
        tables.guard();
        old.release();
        release(range(before.l1Offset(), before.l1Entries() * (long) Long.BYTES));
        tables.settle();
    }

    /// Deletes the first snapshot with this name. As in qemu-img, an ID is not accepted: IDs are
    /// reused, so a repeated command could delete a different snapshot.
    public SnapshotEntry delete(String name) throws BlockException {
        return delete(new SnapshotList(file.description(), entries, 0).find(null, name));
    }

    /// Deletes a snapshot from the table.
    public SnapshotEntry delete(SnapshotEntry entry) throws BlockException {
        ClusterTree tree = new ClusterTree(tables, l1(entry));
        begin();
        List<SnapshotEntry> rest = new ArrayList<>(entries);
        rest.remove(entry);
        replaceTable(rest, rest.isEmpty() ? null : store(SnapshotEntry.encodeTable(rest)));
        tree.release();
        release(range(entry.l1Offset(), entry.l1Entries() * (long) Long.BYTES));
        tables.commit();
        flagActive();
        tables.settle();
        return entry;
    }

    /// The snapshot with this id, or else the first of this name.
    public SnapshotEntry find(String idOrName) throws BlockException {
        return new SnapshotList(file.description(), entries, 0).find(idOrName);
    }

    private void checkPossible(String name) throws BlockException {
        int nameBytes = name.getBytes(StandardCharsets.UTF_8).length;
        require(
                !header.current().has(Feature.EXTERNAL_DATA),
                "an image with an external data file cannot have internal snapshots");
        require(nameBytes <= NAME_BYTES_MAX, "the snapshot's name is longer than 65535 bytes");
        require(
                entries.size() < Header.SNAPSHOTS_MAX
                        && SnapshotEntry.encodeTable(entries).remaining() + nameBytes + ENTRY_BYTES_MAX
                                <= SnapshotEntry.TABLE_BYTES_MAX,
                "the snapshot table is full (65536 snapshots or 64 MiB); delete a snapshot first");
    }

    private void require(boolean possible, String reason) throws BlockException {
        if (!possible) {
            throw new BlockException(Kind.UNSUPPORTED, "%s: %s".formatted(file.description(), reason));
        }
    }

    /// Writes all cached metadata, reserves the space of the tables that change in place, and marks the image dirty.
    private void begin() throws BlockException {
        prepared.clear();
        tables.commit();
        // This frees the clusters that the first commit unmapped.
        tables.commit();
        tables.refcounts().reserveAllBlocks();
        file.reserve(header.current().l1Offset(), (long) header.current().l1Entries() * Long.BYTES);
        new ClusterTree(tables, tables.mappings().l1Table()).reserve();
        if (header.current().version() >= 3) {
            header.mark(Feature.DIRTY, true);
        }
    }

    private void hold(ClusterTree tree) throws BlockException {
        boolean done = false;
        try {
            tree.hold();
            done = true;
        } finally {
            if (!done) {
                abandon();
            }
        }
    }

    /// Corrects the COPIED flags of the active tables.
    private void flagActive() throws BlockException {
        long[] flagged = new ClusterTree(tables, tables.mappings().l1Table()).flag();
        file.writeAllocated(header.current().l1Offset(), HostFile.bytes(flagged));
        tables.mappings().restart(flagged);
        file.sync();
    }

    /// @param fresh the clusters that hold `changed`, or null if it is empty
    private void replaceTable(List<SnapshotEntry> changed, @Nullable HostRange fresh) throws BlockException {
        HostRange old = place;
        tables.commit();
        long offset = fresh == null ? 0 : start(fresh);
        header.update(h -> h.withSnapshots(offset, changed.size()));
        file.sync();
        entries = List.copyOf(changed);
        place = fresh;
        release(old);
    }

    /// Writes a new table, or abandons the operation.
    private HostRange store(ByteBuffer bytes) throws BlockException {
        long clusters = geometry.clusters(bytes.remaining());
        try {
            prepared.add(new HostRange(geometry.cluster(tables.store(bytes)), clusters));
        } catch (BlockException e) {
            abandon();
            throw e;
        }
        return prepared.getLast();
    }

    /// Ends an operation that has changed no reference.
    private void abandon() throws BlockException {
        for (HostRange unused : prepared) {
            release(unused);
        }
        tables.settle();
    }

    private void release(@Nullable HostRange range) throws BlockException {
        if (range != null) {
            tables.free(range, Freed.SNAPSHOT);
        }
    }

    private @Nullable HostRange range(long offset, long bytes) {
        return bytes == 0 ? null : new HostRange(geometry.cluster(offset), geometry.clusters(bytes));
    }

    private long start(HostRange range) {
        return range.cluster() << geometry.clusterBits();
    }

    private long[] l1(SnapshotEntry entry) throws BlockException {
        return file.readTable("L1 table of a snapshot", entry.l1Offset(), entry.l1Entries());
    }

    private String nextId() {
        long last = 0;
        for (SnapshotEntry entry : entries) {
            if (entry.id().matches("\\d{1,18}")) {
                last = Math.max(last, Long.parseLong(entry.id()));
            }
        }
        return Long.toString(last + 1);
    }
}
