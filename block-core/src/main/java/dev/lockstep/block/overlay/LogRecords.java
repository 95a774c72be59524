package dev.lockstep.block.overlay;

import static dev.lockstep.block.overlay.LogFile.BLOCK_BYTES;
import static dev.lockstep.block.overlay.LogFile.SEGMENT_SLOTS;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.CopyBuffers;
import dev.lockstep.block.Digests;
import dev.lockstep.block.Zeroes;
import dev.lockstep.block.file.Flusher;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.overlay.BlockIndex.Entry;
import java.nio.ByteBuffer;
import java.nio.ByteOrder;
import java.util.ArrayList;
import java.util.List;
import java.util.Optional;
import java.util.concurrent.atomic.AtomicLong;
import java.util.concurrent.locks.ReentrantLock;
import org.jspecify.annotations.Nullable;

/// The header and the records that make a before-image log durable. `docs/overlay-format.md` has the
/// layout and the recovery rules.
///
/// Records are queued in memory. A sync writes them and flushes the file once, for records and data
/// together. Thread-safe, except that [#rename] must not run during a sync.
final class LogRecords {
    private static final int RECORD_BYTES = BLOCK_BYTES / SEGMENT_SLOTS;
    private static final int CHECKED_BYTES = RECORD_BYTES - Integer.BYTES;
    private static final int SAVED = 1;
    private static final int DROPPED = 2;

    /// @param entry for [#DROPPED], the range of blocks in the form of a run of zeroes
    private record Change(int type, Entry entry) {}

    private final LogFile file;
    private final Gate disk;
    private final Flusher flusher = Flusher.retrying(this::commit);

    private final ReentrantLock lock = new ReentrantLock();

    /// Records that are not written yet. Guarded by `lock`.
    private final List<Change> queued = new ArrayList<>();

    /// How many records there are, queued ones included.
    private final AtomicLong appended = new AtomicLong();

    /// Set once the disk holds data that a sync must flush first.
    private volatile boolean dropping;

    private volatile LogHeader header;

    // Used only by the thread that syncs: the block that receives the next record, and its index.
    private final ByteBuffer recordBlock = newBlock();
    private final ByteBuffer headerBlock = newBlock();
    private long written;

    private LogRecords(LogFile file, Gate disk, LogHeader header) {
        this.file = file;
        this.disk = disk;
        this.header = header;
    }

    /// Durably empties a file, which then belongs to no checkpoint, and frees its space. The header's
    /// block stays allocated, so this works again on a full file system.
    static LogRecords empty(LogFile file, Gate disk) throws BlockException {
        Gate device = file.device();
        Optional<LogHeader> old = LogHeader.read(device);
        if (old.isEmpty()) {
            // Without a header the sessions of old records are unknown.
            device.resize(0);
            device.flush();
            device.resize(BLOCK_BYTES);
        }
        long session = old.map(LogHeader::session).orElse(0L) + 1;
        LogRecords records =
                new LogRecords(file, disk, new LogHeader(disk.size(), MapHeader.Name.NONE, session, session, 0));
        records.storeHeader(records.header);
        if (device.size() > BLOCK_BYTES) {
            device.resize(BLOCK_BYTES);
        }
        return records;
    }

    /// Replays the records of a file into an empty index, and starts a new session.
    ///
    /// @throws BlockException `CORRUPT` if a committed record is damaged or missing
    static LogRecords recover(LogFile file, Gate disk, BlockIndex index) throws BlockException {
        LogHeader found = LogHeader.read(file.device()).orElseThrow(() -> damaged(file, 0));
        LogRecords records = new LogRecords(file, disk, found);
        records.replay(index);
        // After the death of a process, the last records may be in the page cache only.
        file.device().flush();
        records.storeHeader(new LogHeader(
                found.diskBytes(), found.name(), found.firstSession(), found.session() + 1, records.written));
        return records;
    }

    private void replay(BlockIndex index) throws BlockException {
        ByteBuffer data = newBlock();
        for (Change change = readNext(data); change != null; change = readNext(data)) {
            Entry entry = change.entry();
            index.remove(entry.block(), entry.end());
            if (change.type() == SAVED) {
                index.add(entry);
            }
            if (!entry.isZero()) {
                file.occupy(entry.slot());
            }
            written++;
        }
        if (written < header.committed()) {
            throw damaged(file, LogFile.recordBlockOffset(written) + position(written));
        }
        Zeroes.put(recordBlock.clear().position(position(written)));
        appended.set(written);
    }

    /// Returns record number `written`; null if it is invalid.
    private @Nullable Change readNext(ByteBuffer data) throws BlockException {
        long offset = LogFile.recordBlockOffset(written);
        if (position(written) == 0) {
            if (offset + BLOCK_BYTES > file.device().size()) {
                return null;
            }
            file.device().read(offset, recordBlock.clear());
        }
        recordBlock.clear().position(position(written));
        long session = recordBlock.getLong();
        Entry entry = new Entry(recordBlock.getLong(), recordBlock.getLong());
        int type = recordBlock.getInt();
        boolean committed = written < header.committed();
        boolean valid = recordBlock.getInt() == checksum(written)
                && (committed ? session >= header.firstSession() : session == header.session())
                && (type == SAVED || (type == DROPPED && entry.isZero()))
                && entry.block() >= 0
                && entry.end() > entry.block()
                && entry.end() <= Math.ceilDiv(header.diskBytes(), BLOCK_BYTES);
        // The data of committed records is verified when it is read.
        return valid && (committed || entry.isZero() || hasData(entry, data)) ? new Change(type, entry) : null;
    }

    private boolean hasData(Entry entry, ByteBuffer data) throws BlockException {
        return file.slotOffset(entry.slot()) + BLOCK_BYTES <= file.device().size()
                && file.read(entry.slot(), data.clear(), false)
                && LogFile.checksum(data, 0) == entry.checksum();
    }

    static BlockException damaged(LogFile file, long offset) {
        return new BlockException(
                Kind.CORRUPT,
                ("%s: the checkpoint buffer is damaged at 0x%x, so the checkpoint cannot be restored. Stop this"
                                + " node, delete its buffer files and resynchronise it")
                        .formatted(file.device().description(), offset));
    }

    /// Durably assigns an empty log to a checkpoint.
    void rename(MapHeader.Name name) throws BlockException {
        storeHeader(new LogHeader(header.diskBytes(), name, header.firstSession(), header.session(), 0));
    }

    /// Queues the record of an entry whose data has been written.
    void saved(Entry entry) {
        queue(new Change(SAVED, entry));
    }

    /// Notes that the disk holds the current data of the blocks `[from, to)`.
    ///
    /// @param wasSaved whether the log had any of them, so that a record is needed
    void dropped(long from, long to, boolean wasSaved) {
        dropping = true;
        if (wasSaved) {
            queue(new Change(DROPPED, Entry.zeroes(from, to)));
        }
    }

    private void queue(Change change) {
        lock.lock();
        try {
            queued.add(change);
            appended.incrementAndGet();
        } finally {
            lock.unlock();
        }
    }

    /// Returns whether every record is on stable storage.
    boolean isSynced() {
        return header.committed() == appended.get();
    }

    /// Makes all queued records durable. Concurrent callers share one sync.
    void sync() throws BlockException {
        if (dropping || !isSynced()) {
            flusher.flush();
        }
    }

    private @Nullable Void commit() throws BlockException {
        List<Change> batch = snapshot();
        if (dropping) {
            disk.flush();
        }
        long before = written;
        try {
            write(batch);
        } finally {
            dequeue((int) (written - before));
        }
        if (written > header.committed()) {
            file.device().flush();
            // The new count needs no sync of its own: it only lets recovery tell damage from a torn write.
            writeHeader(header.withCommitted(written));
        }
        return null;
    }

    private List<Change> snapshot() {
        lock.lock();
        try {
            return List.copyOf(queued);
        } finally {
            lock.unlock();
        }
    }

    private void dequeue(int count) {
        lock.lock();
        try {
            queued.subList(0, count).clear();
        } finally {
            lock.unlock();
        }
    }

    private void write(List<Change> batch) throws BlockException {
        for (int done = 0; done < batch.size(); ) {
            int count = Math.min(batch.size() - done, SEGMENT_SLOTS - (int) (written % SEGMENT_SLOTS));
            recordBlock.clear().position(position(written));
            for (int index = 0; index < count; index++) {
                Change change = batch.get(done + index);
                recordBlock.putLong(header.session());
                recordBlock
                        .putLong(change.entry().block())
                        .putLong(change.entry().value());
                recordBlock.putInt(change.type()).putInt(checksum(written + index));
            }
            Zeroes.put(recordBlock);
            file.write(LogFile.recordBlockOffset(written), recordBlock.clear(), false);
            written += count;
            done += count;
        }
    }

    private void storeHeader(LogHeader next) throws BlockException {
        writeHeader(next);
        file.device().flush();
    }

    private void writeHeader(LogHeader next) throws BlockException {
        next.encode(headerBlock);
        file.write(0, headerBlock, false);
        header = next;
    }

    /// Returns the checksum of record `index` in [#recordBlock]. It covers the index, so a misplaced
    /// record is invalid.
    private int checksum(long index) {
        return Digests.crc32c(recordBlock.slice(position(index), CHECKED_BYTES)) ^ (int) index;
    }

    private static int position(long index) {
        return (int) (index % SEGMENT_SLOTS) * RECORD_BYTES;
    }

    private static ByteBuffer newBlock() {
        return CopyBuffers.allocate(BLOCK_BYTES).order(ByteOrder.LITTLE_ENDIAN);
    }
}
