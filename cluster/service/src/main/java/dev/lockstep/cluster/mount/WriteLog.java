package dev.lockstep.cluster.mount;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.WriteFlag;
import java.io.Closeable;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.channels.FileChannel;
import java.nio.file.Path;
import java.nio.file.StandardOpenOption;
import java.util.ArrayList;
import java.util.List;
import java.util.Set;
import org.jspecify.annotations.Nullable;

/// The latest writes to an export, in the order in which they were sent. A new connection must show the last flushed
/// ones, and receives the others again. The file outlives a crash of the process, but is never synced. Thread-safe.
///
/// **Format:** the number of entries and the number of flushed ones, as two ints. Each entry then has its offset and
/// its length as longs, the character of its [Kind], and any data. An entry counts only after it is complete.
final class WriteLog implements Closeable {
    /// The longest write with data.
    static final int WRITE_BYTES_MAX = 1 << 20;

    /// How much of a flushed write is compared, and the size of the disk's first block.
    static final int BLOCK_BYTES = 4096;

    private static final int FILE_BYTES = 16 << 20;
    private static final int ENTRIES_MAX = FILE_BYTES / BLOCK_BYTES;
    private static final int HEADER_BYTES = 2 * Integer.BYTES;
    private static final int ENTRY_HEADER_BYTES = 2 * Long.BYTES + Character.BYTES;
    private static final int COMPARED_MAX = 32;

    private static final class Kind {
        static final char DATA = 'd';
        static final char ZEROES = 'z';
        static final char HOLE = 'h';
    }

    /// A write to a range of the disk.
    static final class Entry {
        private final long offset;
        private final long length;
        private final char kind;

        /// Where its data begins in the file.
        private final long position;

        /// Whether the server has completed it, so that a later flush covers it.
        volatile boolean isAcknowledged;

        private Entry(long offset, long length, char kind, long position) {
            this.offset = offset;
            this.length = length;
            this.kind = kind;
            this.position = position;
        }

        private long end() {
            return position + (kind == Kind.DATA ? length : 0);
        }

        private boolean overlaps(Entry other) {
            return offset < other.offset + other.length && other.offset < offset + length;
        }
    }

    private record Block(long offset, ByteBuffer data) {}

    private final FileChannel file;

    /// Guards the file and the fields after it. It is never held across a request.
    private final Object lock = new Object();

    private final List<Entry> entries = new ArrayList<>();

    /// How many of the first entries are durable.
    private int flushed;

    /// Creates a log, or opens that of an earlier process. It allocates the whole file, so no write lacks space.
    WriteLog(Path path) throws IOException {
        file = FileChannel.open(path, StandardOpenOption.CREATE, StandardOpenOption.READ, StandardOpenOption.WRITE);
        try {
            for (long at = file.size(); at < FILE_BYTES; at += WRITE_BYTES_MAX) {
                put(at, ByteBuffer.allocate(WRITE_BYTES_MAX));
            }
            ByteBuffer header = get(0, HEADER_BYTES);
            for (int count = header.getInt(); entries.size() < count; ) {
                ByteBuffer it = get(end(), ENTRY_HEADER_BYTES);
                entries.add(new Entry(it.getLong(), it.getLong(), it.getChar(), end() + ENTRY_HEADER_BYTES));
            }
            flushed = header.getInt();
        } catch (IOException e) {
            file.close();
            throw new IOException("cannot create %s: %s".formatted(path, e.getMessage()), e);
        }
        // No request follows before a replay.
        entries.forEach(it -> it.isAcknowledged = true);
    }

    private long end() {
        return entries.isEmpty() ? HEADER_BYTES : entries.getLast().end();
    }

    /// Records a write that is about to be sent; the result is null if the log needs [#compact] first.
    ///
    /// @param data null for zeroes
    @Nullable
    Entry append(long offset, long length, @Nullable ByteBuffer data, Set<WriteFlag> flags) throws BlockException {
        char kind = data != null ? Kind.DATA : flags.contains(WriteFlag.MAY_UNMAP) ? Kind.HOLE : Kind.ZEROES;
        synchronized (lock) {
            Entry entry = new Entry(offset, length, kind, end() + ENTRY_HEADER_BYTES);
            if (entry.end() > FILE_BYTES || entries.size() == ENTRIES_MAX) {
                return null;
            }
            ByteBuffer header = ByteBuffer.allocate(ENTRY_HEADER_BYTES);
            put(end(), header.putLong(offset).putLong(length).putChar(kind).flip());
            if (data != null) {
                put(entry.position, data.duplicate());
            }
            entries.add(entry);
            storeCounts();
            return entry;
        }
    }

    /// Whether all writes are durable.
    boolean isFlushed() {
        synchronized (lock) {
            return flushed == entries.size();
        }
    }

    /// Flushes a connection, and notes which writes that has covered.
    void flush(BlockDevice connection) throws BlockException {
        int covered;
        synchronized (lock) {
            covered = flushed;
            while (covered < entries.size() && entries.get(covered).isAcknowledged) {
                covered++;
            }
        }
        connection.flush();
        synchronized (lock) {
            flushed = Math.max(flushed, covered);
            storeCounts();
        }
    }

    /// Flushes a connection, and keeps only what [#matches] compares. No write or flush may be under way.
    void compact(BlockDevice connection) throws BlockException {
        flush(connection);
        synchronized (lock) {
            List<Block> kept = expectedBlocks();
            entries.clear();
            flushed = 0;
            for (Block block : kept) {
                expect(block.offset, block.data);
            }
        }
    }

    /// Records durable data, while all entries are flushed.
    void expect(long offset, ByteBuffer data) throws BlockException {
        synchronized (lock) {
            storeCounts();
            Entry _ = append(offset, data.remaining(), data, WriteFlag.NONE);
            flushed = entries.size();
            storeCounts();
        }
    }

    /// Returns the beginnings of the last flushed writes that nothing has replaced since. A rollback loses those first.
    /// The disk's first block stays among them, because a mount on another host changes the superblock there.
    private List<Block> expectedBlocks() throws BlockException {
        synchronized (lock) {
            List<Entry> intact = new ArrayList<>();
            for (int index = 0; index < entries.size(); index++) {
                Entry entry = entries.get(index);
                intact.removeIf(entry::overlaps);
                if (index < flushed && entry.kind == Kind.DATA) {
                    intact.add(entry);
                }
                if (intact.size() > COMPARED_MAX) {
                    intact.remove(intact.stream()
                            .filter(it -> it.offset >= BLOCK_BYTES)
                            .findFirst()
                            .orElse(entry));
                }
            }
            List<Block> blocks = new ArrayList<>();
            for (Entry entry : intact) {
                blocks.add(new Block(entry.offset, get(entry.position, (int) Math.min(entry.length, BLOCK_BYTES))));
            }
            return blocks;
        }
    }

    /// Returns whether a new connection shows the last flushed writes. It writes nothing.
    boolean matches(BlockDevice fresh) throws BlockException {
        for (Block expected : expectedBlocks()) {
            ByteBuffer found = ByteBuffer.allocate(expected.data.remaining());
            fresh.read(expected.offset, found.duplicate());
            if (!found.equals(expected.data)) {
                return false;
            }
        }
        return true;
    }

    /// Sends the writes that may not be durable to a new connection, which has no other requests.
    void replay(BlockDevice fresh) throws BlockException {
        List<Entry> unflushed;
        synchronized (lock) {
            unflushed = List.copyOf(entries.subList(flushed, entries.size()));
        }
        for (Entry entry : unflushed) {
            if (entry.kind == Kind.DATA) {
                fresh.write(entry.offset, get(entry.position, (int) entry.length), WriteFlag.NONE);
            } else {
                fresh.zero(entry.offset, entry.length, entry.kind == Kind.HOLE ? WriteFlag.UNMAP : WriteFlag.NONE);
            }
        }
    }

    private void storeCounts() throws BlockException {
        ByteBuffer header = ByteBuffer.allocate(HEADER_BYTES);
        put(0, header.putInt(entries.size()).putInt(flushed).flip());
    }

    private void put(long position, ByteBuffer source) throws BlockException {
        try {
            for (long at = position; source.hasRemaining(); ) {
                at += file.write(source, at);
            }
        } catch (IOException e) {
            throw new BlockException(BlockException.Kind.IO, "cannot write the mount's log: " + e.getMessage(), e);
        }
    }

    private ByteBuffer get(long position, int length) throws BlockException {
        ByteBuffer target = ByteBuffer.allocate(length);
        try {
            while (target.hasRemaining()) {
                if (file.read(target, position + target.position()) < 0) {
                    throw new IOException("it is truncated");
                }
            }
        } catch (IOException e) {
            throw new BlockException(BlockException.Kind.IO, "cannot read the mount's log: " + e.getMessage(), e);
        }
        return target.flip();
    }

    @Override
    public void close() throws IOException {
        file.close();
    }
}
