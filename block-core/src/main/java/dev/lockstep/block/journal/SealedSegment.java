package dev.lockstep.block.journal;

import static java.nio.charset.StandardCharsets.UTF_8;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.Digests;
import dev.lockstep.block.file.FileContents;
import dev.lockstep.block.journal.JournalEntry.Kind;
import dev.lockstep.block.journal.Segment.Span;
import java.io.IOException;
import java.io.UncheckedIOException;
import java.nio.ByteBuffer;
import java.nio.ByteOrder;
import java.nio.IntBuffer;
import java.nio.file.NoSuchFileException;
import java.time.Instant;
import java.util.Queue;
import java.util.concurrent.ArrayBlockingQueue;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.concurrent.atomic.AtomicReference;
import java.util.stream.LongStream;
import java.util.zip.CRC32C;
import org.jspecify.annotations.Nullable;

/// A complete, immutable segment. Its file is open only while a view is open, so that idle segments cost almost
/// nothing.
public final class SealedSegment implements Segment {
    /// The size of a run in the index: key, position and count.
    static final int RUN_BYTES = 3 * Long.BYTES;

    /// The index is verified in blocks of this many runs.
    private static final int BLOCK_RUNS = 32;

    private static final String BAD_INDEX = "its index cannot be read or does not match its checksum";

    /// Limits the descriptors that the segments of a process keep between reads.
    static final int OPEN_FILES_MAX = 256;

    /// The segments whose files are open, oldest first.
    private static final Queue<SealedSegment> OPEN = new ArrayBlockingQueue<>(OPEN_FILES_MAX);

    private final SegmentDirectory directory;
    private final Span span;
    private final @Nullable StartPoint start;
    private final JournalEntry end;
    private final long bytes;
    private final SegmentSummary summary;
    private final AtomicReference<@Nullable Opened> current = new AtomicReference<>();

    /// Saves another verification of the whole index if the file was closed only to free its descriptor.
    private volatile @Nullable IntBuffer indexChecksums;

    /// The position of the index that lookups use: the original, or its [copy][SegmentRedundancy].
    private volatile long indexAt;

    /// Whether the file has been deleted.
    private volatile boolean isGone;

    private volatile @Nullable Damage damage;

    /// Null until the index has been searched for them.
    private volatile long @Nullable [] lostKeys;

    /// The open file. The index is verified as a whole when it is opened. It can still change on disk
    /// afterwards, so each lookup verifies the blocks that it uses.
    ///
    /// @param indexChecksums the CRC-32C of each block of the index
    /// @param users the readers, and one more until [SealedSegment#closeFile]. The last one closes the file
    private record Opened(FileContents file, IntBuffer indexChecksums, AtomicInteger users) implements AutoCloseable {
        boolean tryUse() {
            return users.getAndUpdate(count -> count == 0 ? 0 : count + 1) > 0;
        }

        @Override
        public void close() {
            if (users.decrementAndGet() == 0) {
                file.close();
            }
        }
    }

    /// Describes a sealed file.
    ///
    /// @param end the file's last entry
    SealedSegment(
            SegmentDirectory directory,
            Span span,
            @Nullable StartPoint start,
            JournalEntry end,
            long bytes,
            SegmentSummary summary,
            @Nullable Damage damage) {
        this.damage = damage;
        this.directory = directory;
        this.span = span;
        this.start = start;
        this.end = end;
        this.indexAt = end.number();
        this.bytes = bytes;
        this.summary = summary;
    }

    /// Opens a segment, or returns null if its file is not sealed.
    ///
    /// @throws IOException also if the file is sealed and its first entry is damaged
    public static @Nullable SealedSegment open(SegmentDirectory directory, Span span) throws IOException {
        return open(directory, span, true);
    }

    /// Opens a segment, or returns null if its file is not sealed.
    ///
    /// @param needsStart whether a damaged first entry or an unreadable last one is an error
    public static @Nullable SealedSegment open(SegmentDirectory directory, Span span, boolean needsStart)
            throws IOException {
        try (FileContents file = directory.contents(span.fileName())) {
            long last = file.byteSize() - JournalEntry.HEADER_BYTES;
            JournalEntry end = needsStart ? JournalEntry.at(file, last) : JournalEntry.readable(file, last);
            if (end == null || end.kind() != Kind.END) {
                return null;
            }
            JournalEntry begin = needsStart ? JournalEntry.at(file, 0) : JournalEntry.readable(file, 0);
            if (begin == null ? needsStart : begin.kind() != Kind.BEGIN) {
                throw span.damaged();
            }
            boolean isSmall = end.count() <= SegmentSummary.RUNS_MAX;
            JournalEntry index = isSmall ? JournalEntry.readable(file, end.number()) : null;
            SegmentSummary summary = index == null ? SegmentSummary.everywhere() : new SegmentSummary();
            JournalEntry first = begin == null ? copyOfBegin(file, end) : begin;
            SealedSegment segment = new SealedSegment(
                    directory, span, first == null ? null : start(first), end, file.byteSize(), summary, null);
            if (index != null) {
                segment.summarize(index.data().order(ByteOrder.LITTLE_ENDIAN));
            } else if (isSmall) {
                segment.damage = segment.describe(BAD_INDEX);
            }
            if (begin == null) {
                segment.damage = segment.describe("its first entry cannot be read or does not match its checksum");
            }
            return segment;
        }
    }

    private static long copiesAt(JournalEntry end) {
        return SegmentRedundancy.copiesAt(end.number(), end.count());
    }

    private static @Nullable JournalEntry copyOfBegin(FileContents file, JournalEntry end) {
        return JournalEntry.readable(file, copiesAt(end) + SegmentRedundancy.indexBytes(end.count()));
    }

    private void summarize(ByteBuffer index) {
        for (int number = 0; number < index.limit() / RUN_BYTES; number++) {
            SavedRun run = run(index, number);
            summary.add(run);
            if (run.position() == SavedRun.LOST) {
                damage = describe(LOST_DATA);
            }
        }
    }

    static @Nullable StartPoint start(JournalEntry begin) {
        return begin.count() == 0
                ? null
                : new StartPoint(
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
    public @Nullable StartPoint start() {
        return start;
    }

    /// Returns the last confirmed sequence number at the time of sealing.
    public long confirmed() {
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

    /// Closes the file as soon as the reads in progress have ended.
    public void closeFile() {
        indexChecksums = null;
        if (current.get() != null) {
            OPEN.remove(this);
        }
        Opened old = current.getAndSet(null);
        if (old != null) {
            old.close();
        }
    }

    /// Closes a deleted file permanently, so that the file system can free its space.
    public void forget() {
        isGone = true;
        closeFile();
    }

    @Override
    public boolean mayHave(long from, long to) {
        return summary.mayHave(from, to);
    }

    @Override
    public @Nullable SavedRun next(long key) throws IOException {
        if (end.count() == 0) {
            return null;
        }
        long used = indexAt;
        try (Opened opened = useFile()) {
            return next(opened, key);
        } catch (BlockException e) {
            if (used != end.number() || bytes <= copiesAt(end)) {
                throw e;
            }
            indexAt = copiesAt(end);
            return next(key);
        }
    }

    private @Nullable SavedRun next(Opened opened, long key) throws BlockException {
        SavedRun found = null;
        int from = 0;
        int to = Math.ceilDiv(end.count(), BLOCK_RUNS);
        while (from < to) {
            int middle = (from + to) >>> 1;
            ByteBuffer block = indexBlock(opened.file, indexAt, middle);
            if (Digests.crc32c(block.duplicate()) != opened.indexChecksums.get(middle)) {
                throw markDamaged(BAD_INDEX);
            }
            int count = block.limit() / RUN_BYTES;
            int number = 0;
            while (number < count && run(block, number).end() <= key) {
                number++;
            }
            if (number == count) {
                from = middle + 1;
            } else if (number > 0) {
                return run(block, number);
            } else {
                found = run(block, 0);
                to = middle;
            }
        }
        return found;
    }

    @Override
    public void read(SavedRun run, long skip, ByteBuffer target) throws IOException {
        try (Opened opened = useFile()) {
            read(opened.file, run, skip, target);
        }
    }

    @Override
    public LongStream lostKeys() throws IOException {
        long[] keys = lostKeys;
        if (keys == null) {
            LongStream.Builder found = LongStream.builder();
            for (int block = 0; block < Math.ceilDiv(end.count(), BLOCK_RUNS); block++) {
                ByteBuffer index;
                try (Opened opened = useFile()) {
                    index = indexBlock(opened.file, indexAt, block);
                }
                for (int number = 0; number < index.limit() / RUN_BYTES; number++) {
                    SavedRun run = run(index, number);
                    if (run.position() == SavedRun.LOST) {
                        found.add(run.key());
                    }
                }
            }
            keys = found.build().toArray();
            lostKeys = keys;
        }
        return LongStream.of(keys);
    }

    /// Also clears the damage if the operator has restored the file.
    @Override
    public void verify() throws IOException {
        try (FileContents file = directory.contents(span.fileName())) {
            String problem = Segment.checkEntries(file, 0, end.number());
            if (problem != null && !problem.equals(LOST_DATA)) {
                throw markDamaged(problem);
            }
            if (!end.equals(JournalEntry.readable(file, bytes - JournalEntry.HEADER_BYTES))) {
                throw markDamaged("its last entry cannot be read or does not match its checksum");
            }
            IntBuffer _ = verifyIndex(file, end.number());
            indexAt = end.number();
            if (bytes > copiesAt(end)) {
                IntBuffer _ = verifyIndex(file, copiesAt(end));
            }
            if (damage != null) {
                closeFile();
            }
            damage = problem == null ? null : describe(problem);
        } catch (BlockException e) {
            if (e.kind() != BlockException.Kind.CORRUPT) {
                throw e;
            }
        }
    }

    @Override
    public @Nullable Damage damage() {
        return damage;
    }

    @Override
    public BlockException markDamaged(String cause) {
        Damage found = describe(cause);
        damage = found;
        return found.error();
    }

    private static SavedRun run(ByteBuffer index, int number) {
        int at = number * RUN_BYTES;
        return new SavedRun(
                index.getLong(at), (int) index.getLong(at + 2 * Long.BYTES), index.getLong(at + Long.BYTES));
    }

    private ByteBuffer indexBlock(FileContents file, long index, int block) throws BlockException {
        int first = block * BLOCK_RUNS;
        return copyOfIndex(
                file,
                index + JournalEntry.HEADER_BYTES + (long) first * RUN_BYTES,
                Math.min(BLOCK_RUNS, end.count() - first) * RUN_BYTES);
    }

    private ByteBuffer copyOfIndex(FileContents file, long offset, int length) throws BlockException {
        try {
            return JournalEntry.copy(file, offset, length);
        } catch (IndexOutOfBoundsException | UncheckedIOException _) {
            // The file was truncated, or the drive cannot read it.
            throw markDamaged(BAD_INDEX);
        }
    }

    /// Verifies the stored checksum of the index, and returns the checksums of its blocks.
    private IntBuffer verifyIndex(FileContents file, long index) throws BlockException {
        ByteBuffer header = copyOfIndex(file, index, JournalEntry.HEADER_BYTES);
        int stored = header.getInt();
        CRC32C whole = new CRC32C();
        whole.update(header);
        IntBuffer checksums = IntBuffer.allocate(Math.ceilDiv(end.count(), BLOCK_RUNS));
        for (int number = 0; number < checksums.limit(); number++) {
            ByteBuffer block = indexBlock(file, index, number);
            whole.update(block.duplicate());
            checksums.put(number, Digests.crc32c(block));
        }
        if ((int) whole.getValue() != stored) {
            throw markDamaged(BAD_INDEX);
        }
        return checksums;
    }

    /// Returns the open file, which the caller closes.
    private Opened useFile() throws IOException {
        Opened known = current.get();
        if (known != null && known.tryUse()) {
            return known;
        }
        FileContents file = directory.contents(span.fileName());
        boolean isUsed = false;
        try {
            IntBuffer verified = indexChecksums;
            Opened fresh =
                    new Opened(file, verified == null ? verifyIndex(file, indexAt) : verified, new AtomicInteger(2));
            isUsed = current.compareAndSet(null, fresh);
            if (isUsed && isGone) {
                fresh.close();
                closeFile();
                throw new NoSuchFileException(span.fileName());
            }
            indexChecksums = fresh.indexChecksums;
            while (isUsed && !OPEN.offer(this)) {
                SealedSegment oldest = OPEN.poll();
                if (oldest != null) {
                    // Its file system may hang, and is not the caller's.
                    Opened evicted = oldest.current.getAndSet(null);
                    if (evicted != null) {
                        Thread.startVirtualThread(evicted::close);
                    }
                }
            }
            return isUsed ? fresh : useFile();
        } finally {
            if (!isUsed) {
                file.close();
            }
        }
    }
}
