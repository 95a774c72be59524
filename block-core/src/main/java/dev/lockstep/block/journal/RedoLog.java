package dev.lockstep.block.journal;

import static dev.lockstep.block.Units.SECTOR_BYTES;
import static dev.lockstep.block.journal.SavedRun.CLUSTER_BYTES;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.file.FileContents;
import dev.lockstep.block.format.HostFile;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.journal.JournalEntry.Kind;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.file.NoSuchFileException;
import java.util.ArrayList;
import java.util.List;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.ThreadLocalRandom;
import org.jspecify.annotations.Nullable;

/// The file with the old and the new data of clusters whose segment and image have not been synced. Its I/O runs in
/// [SnapshotJournal#exclusively], and any thread may call the other methods.
///
/// The first page has a BEGIN entry: `number` is the log's ID, `other` its random *generation*, and `count` a number of
/// slots that were durable. Each slot has a REDO entry, which counts only in its generation.
final class RedoLog {
    static final String FILE = "redo";
    static final int SLOTS = 127;

    private static final int SLOT_BYTES = JournalEntry.HEADER_BYTES + 2 * CLUSTER_BYTES;

    static final long BYTES = position(SLOTS);

    /// The size of a file that [#clear] has truncated. It has no whole slot. A size of 0 would hide common damage.
    private static final long EMPTIED_BYTES = 2 * CLUSTER_BYTES;

    /// The overwrite of one cluster. Both buffers begin at index 0.
    record Change(long key, ByteBuffer before, ByteBuffer after) {
        /// Returns the before-image as a segment stores it.
        JournalEntry saved() {
            return new JournalEntry(Kind.SAVED, key, 0, 1, before);
        }

        /// Whether each sector of a cluster has the old or the new data, as an interrupted write leaves it.
        boolean explains(ByteBuffer cluster) {
            for (int at = 0; at < CLUSTER_BYTES; at += SECTOR_BYTES) {
                ByteBuffer sector = cluster.slice(at, SECTOR_BYTES);
                if (!sector.equals(before.slice(at, SECTOR_BYTES)) && !sector.equals(after.slice(at, SECTOR_BYTES))) {
                    return false;
                }
            }
            return true;
        }
    }

    /// @param isComplete false if durable changes may be missing
    record Contents(List<Change> changes, boolean isComplete) {}

    private final SegmentDirectory directory;

    /// The clusters that a replay may overwrite.
    private final Set<Long> keys = ConcurrentHashMap.newKeySet();

    /// Null unless changes can be appended.
    private volatile @Nullable BlockDevice file;

    private volatile int usedSlots;
    private long id;
    private long generation;

    RedoLog(SegmentDirectory directory) {
        this.directory = directory;
    }

    private static long position(int slot) {
        return CLUSTER_BYTES + (long) slot * SLOT_BYTES;
    }

    boolean isOpen() {
        return file != null;
    }

    boolean isEmpty() {
        return keys.isEmpty();
    }

    boolean hasSpaceFor(int clusters) {
        return isOpen() && usedSlots + clusters <= SLOTS;
    }

    /// Whether a replay may overwrite a part of a range of bytes.
    boolean overlaps(long offset, long length) {
        if (isEmpty()) {
            return false;
        }
        long from = offset / CLUSTER_BYTES;
        long to = Math.ceilDiv(offset + length, CLUSTER_BYTES);
        return to == from + 1 ? keys.contains(from) : keys.stream().anyMatch(key -> from <= key && key < to);
    }

    /// Creates the file, and returns its ID. All of it is written, so that no later sync has to allocate.
    long create() throws IOException {
        id = ThreadLocalRandom.current().nextLong(1, Long.MAX_VALUE);
        BlockDevice created = directory.create(FILE);
        try {
            HostFile whole = HostFile.ofData(new Gate(created));
            whole.grow(BYTES);
            ByteBuffer zeroes = ByteBuffer.allocate(4 * CLUSTER_BYTES);
            for (long at = 0; at < BYTES; at += zeroes.capacity()) {
                whole.write(at, zeroes.slice(0, (int) Math.min(zeroes.capacity(), BYTES - at)));
            }
            beginGeneration(created);
        } catch (BlockException e) {
            created.close();
            throw e;
        }
        file = created;
        return id;
    }

    /// Adds changes durably. If it returns false, a replay may or may not find them.
    boolean append(List<Change> changes) {
        BlockDevice open = file;
        if (open == null || !hasSpaceFor(changes.size())) {
            return false;
        }
        List<JournalEntry> slots = new ArrayList<>();
        for (Change change : changes) {
            keys.add(change.key);
            ByteBuffer both = ByteBuffer.allocate(2 * CLUSTER_BYTES)
                    .put(change.before.duplicate())
                    .put(change.after.duplicate());
            slots.add(new JournalEntry(Kind.REDO, change.key, generation, 1, both.flip()));
        }
        int first = usedSlots;
        try {
            JournalEntry.write(open, position(first), slots);
            open.flush();
            usedSlots = first + slots.size();
            writeHeader(open);
            return true;
        } catch (BlockException _) {
            close();
            return false;
        }
    }

    /// Durably forgets all changes.
    void clear() throws IOException {
        BlockDevice open = file;
        try {
            if (open != null) {
                beginGeneration(open);
            }
        } catch (BlockException _) {
            close();
        }
        if (!isOpen()) {
            truncate();
        }
        keys.clear();
    }

    /// Needs neither free space nor a writable sector.
    private void truncate() throws IOException {
        if (directory.namesIfPresent().contains(FILE)) {
            try (BlockDevice old = directory.open(FILE)) {
                new Gate(old).resize(EMPTIED_BYTES);
                old.flush();
            }
        }
    }

    private void beginGeneration(BlockDevice open) throws BlockException {
        generation = ThreadLocalRandom.current().nextLong();
        usedSlots = 0;
        writeHeader(open);
        open.flush();
    }

    private void writeHeader(BlockDevice open) throws BlockException {
        JournalEntry.write(open, 0, List.of(new JournalEntry(Kind.BEGIN, id, generation, usedSlots)));
    }

    /// Reads the file that an earlier process has left.
    ///
    /// @param expectedId 0 if it is unknown
    Contents recover(long expectedId) throws IOException {
        id = expectedId;
        Contents found = read();
        found.changes.forEach(change -> keys.add(change.key));
        return found;
    }

    /// Returns the intact changes.
    Contents read() throws IOException {
        try (FileContents contents = directory.contents(FILE)) {
            if (contents.byteSize() == EMPTIED_BYTES) {
                return new Contents(List.of(), true);
            }
            JournalEntry header = JournalEntry.readable(contents, 0);
            if (header == null || header.kind() != Kind.BEGIN || (id != 0 && header.number() != id)) {
                return new Contents(List.of(), false);
            }
            List<Change> changes = new ArrayList<>();
            boolean isComplete = contents.byteSize() >= BYTES;
            for (int slot = 0; slot < SLOTS; slot++) {
                JournalEntry entry = JournalEntry.readable(contents, position(slot));
                if (entry != null
                        && entry.kind() == Kind.REDO
                        && entry.other() == header.other()
                        && entry.number() >= 0
                        && entry.bytes() == SLOT_BYTES) {
                    ByteBuffer both = entry.data();
                    changes.add(new Change(
                            entry.number(), both.slice(0, CLUSTER_BYTES), both.slice(CLUSTER_BYTES, CLUSTER_BYTES)));
                } else if (slot < header.count()) {
                    isComplete = false;
                }
            }
            return new Contents(changes, isComplete);
        } catch (NoSuchFileException _) {
            return new Contents(List.of(), false);
        }
    }

    /// Closes the file, which keeps its changes.
    void close() {
        BlockDevice open = file;
        file = null;
        try {
            if (open != null) {
                open.close();
            }
        } catch (BlockException _) {
            // Every change that counts as durable has been synced.
        }
    }
}
