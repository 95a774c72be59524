package dev.lockstep.repagent.hub;

import static java.nio.charset.StandardCharsets.UTF_8;

import dev.lockstep.repagent.hub.JournalEntry.Kind;
import java.io.IOException;
import java.lang.foreign.Arena;
import java.lang.foreign.MemorySegment;
import java.lang.foreign.ValueLayout;
import java.nio.ByteBuffer;
import java.nio.ByteOrder;
import java.nio.file.NoSuchFileException;
import java.time.Instant;
import java.util.concurrent.atomic.AtomicReference;
import org.jspecify.annotations.Nullable;

/// A segment that is complete. Its file is mapped while somebody looks at the past, so that a day
/// of them costs nothing until then.
final class SealedSegment implements Segment {
    private static final ValueLayout.OfLong NUMBER = ValueLayout.JAVA_LONG_UNALIGNED.withOrder(ByteOrder.LITTLE_ENDIAN);

    /// Key, position and count of a run.
    static final int RUN_BYTES = 3 * Long.BYTES;

    private final Folder folder;
    private final Span span;
    private final @Nullable RecoveryPoint start;
    private final JournalEntry end;
    private final long bytes;
    private final Places places;
    private final AtomicReference<@Nullable Mapped> map = new AtomicReference<>();

    /// Whether its file was deleted.
    private volatile boolean isGone;

    private record Mapped(Arena arena, MemorySegment file) {}

    /// One whose file is complete.
    ///
    /// @param end its last entry
    SealedSegment(
            Folder folder, Span span, @Nullable RecoveryPoint start, JournalEntry end, long bytes, Places places) {
        this.folder = folder;
        this.span = span;
        this.start = start;
        this.end = end;
        this.bytes = bytes;
        this.places = places;
    }

    /// Opens a segment, or returns null if its file is not complete.
    ///
    /// @throws IOException also if it was complete, and is damaged
    static @Nullable SealedSegment open(Folder folder, Span span) throws IOException {
        try (Arena arena = Arena.ofConfined()) {
            MemorySegment file = folder.map(span.fileName(), arena);
            JournalEntry end = JournalEntry.at(file, file.byteSize() - JournalEntry.HEADER_BYTES);
            if (end == null || end.kind() != Kind.END) {
                return null;
            }
            JournalEntry begin = JournalEntry.at(file, 0);
            if (begin == null || begin.kind() != Kind.BEGIN) {
                throw span.damaged();
            }
            return new SealedSegment(folder, span, start(begin), end, file.byteSize(), places(file, end));
        }
    }

    private static Places places(MemorySegment file, JournalEntry end) {
        JournalEntry index = null;
        try {
            index = end.count() > Places.RUNS_MAX ? null : JournalEntry.at(file, end.number());
        } catch (InternalError _) {
            // The JVM's for a sector that cannot be read: who needs it will say so.
        }
        if (index == null) {
            return Places.everywhere();
        }
        Places places = new Places();
        ByteBuffer runs = index.data().order(ByteOrder.LITTLE_ENDIAN);
        while (runs.hasRemaining()) {
            long key = runs.getLong();
            long position = runs.getLong();
            places.add(new SavedRun(key, (int) runs.getLong(), position));
        }
        return places;
    }

    static @Nullable RecoveryPoint start(JournalEntry begin) {
        return begin.count() == 0
                ? null
                : new RecoveryPoint(
                        begin.number(),
                        Instant.ofEpochMilli(begin.other()),
                        (begin.count() & 2) != 0,
                        UTF_8.decode(begin.data().duplicate()).toString());
    }

    @Override
    public Span span() {
        return span;
    }

    @Override
    public @Nullable RecoveryPoint start() {
        return start;
    }

    /// The last sequence that was confirmed when it was complete.
    long confirmed() {
        return end.other();
    }

    @Override
    public int runs() {
        return end.count();
    }

    @Override
    public long bytes() {
        return bytes;
    }

    /// Lets go of the file's mapping. Who reads it at this moment gets an IllegalStateException,
    /// and may look again.
    void unmap() {
        Mapped old = map.getAndSet(null);
        if (old != null) {
            old.arena.close();
        }
    }

    /// Its file was deleted: nobody maps it again, so that the file system has its room back.
    void forget() {
        isGone = true;
        unmap();
    }

    @Override
    public boolean mayHave(long from, long to) {
        return places.mayHave(from, to);
    }

    @Override
    public @Nullable SavedRun next(long key) throws IOException {
        if (end.count() == 0) {
            return null;
        }
        MemorySegment file = map();
        int from = 0;
        int to = end.count();
        while (from < to) {
            int middle = (from + to) >>> 1;
            if (run(file, middle).end() > key) {
                to = middle;
            } else {
                from = middle + 1;
            }
        }
        return from < end.count() ? run(file, from) : null;
    }

    @Override
    public void read(long position, ByteBuffer target) throws IOException {
        target.put(map().asSlice(position, target.remaining()).asByteBuffer());
    }

    private SavedRun run(MemorySegment file, int index) {
        long at = end.number() + JournalEntry.HEADER_BYTES + (long) index * RUN_BYTES;
        return new SavedRun(
                file.get(NUMBER, at), (int) file.get(NUMBER, at + 2 * Long.BYTES), file.get(NUMBER, at + Long.BYTES));
    }

    private MemorySegment map() throws IOException {
        Mapped known = map.get();
        if (known != null) {
            return known.file;
        }
        Arena arena = Arena.ofShared();
        boolean isUsed = false;
        try {
            Mapped fresh = new Mapped(arena, folder.map(span.fileName(), arena));
            isUsed = map.compareAndSet(null, fresh);
            if (isUsed && isGone) {
                unmap();
                throw new NoSuchFileException(span.fileName());
            }
            return isUsed ? fresh.file : map();
        } finally {
            if (!isUsed) {
                arena.close();
            }
        }
    }
}
