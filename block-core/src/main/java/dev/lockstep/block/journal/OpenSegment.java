package dev.lockstep.block.journal;

import static dev.lockstep.block.Units.SECTOR_BYTES;
import static java.nio.charset.StandardCharsets.UTF_8;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.Zeroes;
import dev.lockstep.block.file.FileContents;
import dev.lockstep.block.format.HostFile;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.journal.JournalEntry.Kind;
import dev.lockstep.block.journal.Segment.Span;
import java.io.Closeable;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.ByteOrder;
import java.util.ArrayList;
import java.util.List;
import java.util.stream.LongStream;
import org.jspecify.annotations.Nullable;

/// A segment that one thread is writing. Readers see a run once its data is in the file, which is before the image
/// is overwritten.
public final class OpenSegment implements Segment, Closeable {
    /// The most data in an entry of any release.
    public static final int SAVED_BYTES_MAX = 1 << 20;

    /// The most data in one entry. A read verifies a whole entry, and damage costs a whole entry. Earlier
    /// releases wrote entries of up to [#SAVED_BYTES_MAX].
    private static final int ENTRY_BYTES_MAX = 64 << 10;

    private static final int BUFFER_BYTES_MAX = 2 * SAVED_BYTES_MAX;

    private final SegmentDirectory directory;
    private final Span span;
    private final @Nullable StartPoint start;
    private final RunIndex runs = new RunIndex();
    private final SegmentRedundancy redundancy = new SegmentRedundancy();
    private BlockDevice device;
    private HostFile file;

    /// Whether a sync of [#append], or a durable seal, has failed. The segment can then only be sealed.
    private boolean hasFailed;

    /// The entries not yet written to the file. It grows on demand.
    private ByteBuffer buffer = littleEndian(0);

    /// The end of the readable part of the file, where the buffer will be written.
    private volatile long written;

    /// The end of the synced part of the file.
    private long durable;

    /// The size of the file that [#append] has made durable.
    private volatile long durableFileBytes;

    private long confirmed;

    private volatile @Nullable Damage damage;

    private OpenSegment(SegmentDirectory directory, Span span, @Nullable StartPoint start, BlockDevice device) {
        this.directory = directory;
        this.span = span;
        this.start = start;
        this.device = device;
        this.file = HostFile.ofImage(new Gate(device));
    }

    /// Creates a segment.
    ///
    /// @param start the recovery point that the images now show, or null
    /// @param confirmed the sequence number up to which all changes are durable in the images
    public static OpenSegment create(SegmentDirectory directory, Span span, @Nullable StartPoint start, long confirmed)
            throws IOException {
        BlockDevice device = directory.create(span.fileName());
        OpenSegment segment = new OpenSegment(directory, span, start, device);
        segment.confirmed = confirmed;
        segment.put(segment.beginEntry());
        boolean done = false;
        try {
            // The older segments may be deleted from now on, so this one must record the confirmed number.
            segment.sync();
            done = true;
            return segment;
        } finally {
            if (!done) {
                segment.close();
            }
        }
    }

    private JournalEntry beginEntry() {
        return start == null
                ? new JournalEntry(Kind.BEGIN, confirmed, 0, 0)
                : new JournalEntry(
                        Kind.BEGIN,
                        start.sequence(),
                        start.time().toEpochMilli(),
                        start.quiesced() ? 3 : 1,
                        UTF_8.encode(start.name()));
    }

    /// Opens an unsealed segment up to its last complete entry. Returns null if it has none.
    ///
    /// @param isNewest whether a crash may have cut it short
    /// @throws IOException also if the segment is damaged
    public static @Nullable OpenSegment recover(SegmentDirectory directory, Span span, boolean isNewest)
            throws IOException {
        try (FileContents file = directory.contents(span.fileName())) {
            JournalEntry begin = JournalEntry.at(file, 0);
            if (begin == null || begin.kind() != Kind.BEGIN) {
                if (isNewest && !JournalEntry.isConfirmedAfter(file, 0)) {
                    return null;
                }
                throw span.damaged();
            }
            OpenSegment segment =
                    new OpenSegment(directory, span, SealedSegment.start(begin), directory.open(span.fileName()));
            segment.confirmed = begin.number();
            segment.written = begin.bytes();
            boolean isSound = false;
            try {
                isSound = segment.scan(file) || (isNewest && segment.mayEndInCrash(file, begin));
            } finally {
                if (!isSound) {
                    segment.close();
                }
            }
            if (!isSound) {
                throw span.damaged();
            }
            return segment;
        }
    }

    /// Whether an interrupted write can explain where [#scan] has stopped. See [#append] for the evidence.
    private boolean mayEndInCrash(FileContents contents, JournalEntry begin) {
        boolean isShortened = start == null
                && begin.other() > 0
                && (written < begin.other() || JournalEntry.isCutOff(contents, written));
        return !isShortened && !JournalEntry.isConfirmedAfter(contents, written);
    }

    /// Reads the entries and returns whether the index follows them, in which case none is missing.
    private boolean scan(FileContents contents) {
        long at = written;
        JournalEntry next = JournalEntry.at(contents, at);
        while (next != null && (next.kind() == Kind.SAVED || next.kind() == Kind.CONFIRMED)) {
            if (next.kind() == Kind.SAVED) {
                add(next, at);
            } else {
                confirmed = next.number();
            }
            at += next.bytes();
            next = JournalEntry.at(contents, at);
        }
        written = at;
        return next != null && next.kind() == Kind.INDEX;
    }

    /// Saves the before-images of clusters that the segment does not have yet.
    ///
    /// @param old whole clusters
    public void save(long key, ByteBuffer old) throws IOException {
        for (JournalEntry entry : entries(key, old)) {
            put(entry);
        }
    }

    /// Returns the entries for the before-images of whole clusters. They share the buffer's contents.
    static List<JournalEntry> entries(long key, ByteBuffer old) {
        List<JournalEntry> entries = new ArrayList<>();
        for (int at = 0; at < old.remaining(); at += ENTRY_BYTES_MAX) {
            ByteBuffer piece = old.slice(old.position() + at, Math.min(ENTRY_BYTES_MAX, old.remaining() - at));
            entries.add(new JournalEntry(
                    Kind.SAVED,
                    key + at / SavedRun.CLUSTER_BYTES,
                    0,
                    piece.remaining() / SavedRun.CLUSTER_BYTES,
                    Zeroes.fill(piece) ? JournalEntry.NOTHING : piece));
        }
        return entries;
    }

    /// Adds SAVED entries durably, or none of them. All earlier entries must be durable.
    ///
    /// The file is durably longer than its entries, so one that reaches its end has been truncated. The BEGIN entry
    /// receives the length after the sync, which reveals any other loss, except in the last batch before a
    /// power cut.
    void append(List<JournalEntry> entries) throws BlockException {
        long from = written;
        // With this entry, recovery can tell damage in the earlier entries from an interrupted write.
        List<JournalEntry> all = new ArrayList<>(List.of(new JournalEntry(Kind.CONFIRMED, confirmed, from, 0)));
        all.addAll(entries);
        reserve(all.stream().mapToLong(JournalEntry::bytes).sum());
        JournalEntry.write(file.gate(), written, all);
        syncOrFail();
        publish(from + JournalEntry.HEADER_BYTES, entries);
        markDurable();
    }

    /// Makes the file durably longer than its entries and some further bytes.
    void reserve(long bytes) throws BlockException {
        long end = written + bytes + JournalEntry.HEADER_BYTES;
        if (end > durableFileBytes) {
            file.grow(end);
            recordLength(durable);
            syncOrFail();
            durableFileBytes = file.size();
        }
    }

    /// Adds SAVED entries that are durable in the [RedoLog], within the space of [#reserve]. [#syncAppended] must
    /// precede any other change.
    void appendLogged(List<JournalEntry> entries) throws BlockException {
        JournalEntry.write(file.gate(), written, entries);
        publish(written, entries);
    }

    /// Makes the entries of [#appendLogged] durable. After a failure, only [#rewrite] can do that.
    void syncAppended() throws BlockException {
        if (hasFailed) {
            throw span.damaged();
        }
        syncOrFail();
        markDurable();
    }

    /// Writes those of some entries again that are not durable, and syncs them.
    void rewrite(List<JournalEntry> entries) throws IOException {
        reopen();
        for (JournalEntry entry : entries) {
            SavedRun run = runs.next(entry.number());
            if (run != null && run.key() == entry.number() && run.position() > durable) {
                write(run.position() - JournalEntry.HEADER_BYTES, entry);
            }
        }
        syncOrFail();
        markDurable();
    }

    /// Shows readers the entries that have been written at a position.
    private void publish(long position, List<JournalEntry> entries) {
        long at = position;
        for (JournalEntry entry : entries) {
            add(entry, at);
            at += entry.bytes();
        }
        written = at;
    }

    private void markDurable() {
        durable = written;
        try {
            recordLength(durable);
        } catch (BlockException _) {
            // The entries are durable, and the previous length is still true.
            hasFailed = true;
        }
    }

    private void recordLength(long bytes) throws BlockException {
        JournalEntry.write(file.gate(), 0, List.of(new JournalEntry(Kind.BEGIN, confirmed, bytes, 0)));
    }

    private void syncOrFail() throws BlockException {
        hasFailed = true;
        file.sync();
        hasFailed = false;
    }

    /// Whether [#append] may be called.
    boolean isWritable() {
        return !hasFailed && !isDamaged();
    }

    /// Records that the before-image of a cluster is unknown.
    public void saveLost(long key) throws IOException {
        put(new JournalEntry(Kind.SAVED, key, 1, 1));
    }

    /// Records that clusters held zeroes.
    public void saveZeroes(long key, int count) throws IOException {
        put(new JournalEntry(Kind.SAVED, key, 0, count));
    }

    /// Records that all changes up to a sequence number are durable in the images. The entry is durable after the
    /// next [#sync].
    public void confirm(long sequence) throws IOException {
        // The entry also asserts that all earlier entries are durable, which a failed write may have prevented.
        if (durable < written + buffer.position()) {
            sync();
        }
        confirmed = sequence;
        put(new JournalEntry(Kind.CONFIRMED, sequence, written, 0));
    }

    @Override
    public int runs() {
        return runs.size();
    }

    /// Makes all entries durable.
    public void sync() throws IOException {
        drain();
        file.sync();
        durable = written;
    }

    /// Writes the index and the end entry, and closes the file.
    public SealedSegment seal() throws IOException {
        // The inputs of a merge are deleted next.
        return seal(span.isMerged());
    }

    /// Writes the index and the end entry, and closes the file. After a failure it may be called again.
    ///
    /// @param isDurable whether the end entry is synced too
    SealedSegment seal(boolean isDurable) throws IOException {
        if (hasFailed) {
            reopen();
        }
        hasFailed = isDurable;
        drain();
        long index = written;
        ByteBuffer sorted = littleEndian(runs.size() * SealedSegment.RUN_BYTES);
        SegmentSummary summary =
                runs.size() > SegmentSummary.RUNS_MAX ? SegmentSummary.everywhere() : new SegmentSummary();
        for (SavedRun run = runs.next(0); run != null; run = runs.next(run.end())) {
            sorted.putLong(run.key()).putLong(run.position()).putLong(run.count());
            summary.add(run);
        }
        JournalEntry entry = new JournalEntry(Kind.INDEX, 0, 0, runs.size(), sorted.flip());
        write(index, entry);
        boolean isOfHub = start != null || !isDurable;
        long length = isOfHub ? SegmentRedundancy.writeCopies(file, index, entry, beginEntry()) : index + entry.bytes();
        file.sync();
        // The end entry asserts that everything before it is present, so it is written after the sync.
        length = Math.ceilDiv(length + JournalEntry.HEADER_BYTES, SECTOR_BYTES) * SECTOR_BYTES;
        JournalEntry last = new JournalEntry(Kind.END, index, confirmed, runs.size());
        write(length - JournalEntry.HEADER_BYTES, last);
        if (isDurable) {
            file.gate().resize(length);
            file.sync();
        } else {
            file.cut(length);
        }
        close();
        return new SealedSegment(directory, span, start, last, length, summary, damage);
    }

    private void reopen() throws IOException {
        device.close();
        device = directory.open(span.fileName());
        file = HostFile.ofImage(new Gate(device));
    }

    @Override
    public void close() throws IOException {
        device.close();
    }

    @Override
    public Span span() {
        return span;
    }

    @Override
    public @Nullable StartPoint start() {
        return start;
    }

    @Override
    public long bytes() {
        return written;
    }

    @Override
    public @Nullable SavedRun next(long key) {
        SavedRun found = runs.next(key);
        while (found != null && found.position() >= written) {
            found = runs.next(found.end());
        }
        return found;
    }

    @Override
    public LongStream lostKeys() {
        LongStream.Builder found = LongStream.builder();
        for (SavedRun run = damage == null ? null : next(0); run != null; run = next(run.end())) {
            if (run.position() == SavedRun.LOST) {
                found.add(run.key());
            }
        }
        return found.build();
    }

    /// Returns the end of the run that contains a key, synced or not, or the key itself if there is none.
    public long savedUntil(long key) {
        SavedRun found = runs.next(key);
        return found == null || found.key() > key ? key : found.end();
    }

    /// Returns the first saved cluster after a key that is not saved.
    public long nextSaved(long key) {
        SavedRun found = runs.next(key);
        return found == null ? Long.MAX_VALUE : found.key();
    }

    @Override
    public void read(SavedRun run, long skip, ByteBuffer target) throws IOException {
        try (FileContents contents = directory.contents(span.fileName())) {
            read(contents, run, skip, target);
        }
    }

    @Override
    public void verify() throws IOException {
        long end = written;
        try (FileContents contents = directory.contents(span.fileName())) {
            // An append may be rewriting the first entry.
            long from = end == JournalEntry.HEADER_BYTES || durableFileBytes > 0 ? JournalEntry.HEADER_BYTES : 0;
            String problem = Segment.checkEntries(contents, from, end);
            if (problem != null) {
                damage = describe(problem);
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

    private void put(JournalEntry entry) throws IOException {
        if (buffer.position() + entry.bytes() > BUFFER_BYTES_MAX) {
            drain();
        }
        if (buffer.remaining() < entry.bytes()) {
            buffer = littleEndian(Math.min(BUFFER_BYTES_MAX, 2 * (buffer.position() + entry.bytes())))
                    .put(buffer.flip());
        }
        if (entry.kind() == Kind.SAVED) {
            add(entry, written + buffer.position());
        }
        entry.put(buffer);
    }

    private void add(JournalEntry saved, long at) {
        long position = saved.data().hasRemaining() ? at + JournalEntry.HEADER_BYTES : SavedRun.ZEROES;
        if (saved.isLost()) {
            position = SavedRun.LOST;
            if (damage == null) {
                damage = describe(LOST_DATA);
            }
        }
        // Recovery may find the remains of a failed append behind a later one. The index ignores such a repetition.
        runs.add(new SavedRun(saved.number(), saved.count(), position));
    }

    /// Writes the buffer to the file. After a failure, the next call retries.
    private void drain() throws IOException {
        if (buffer.position() > 0) {
            long from = written;
            redundancy.append(file, from, buffer.duplicate().flip());
            written = from + buffer.position();
            buffer.clear();
        }
    }

    private void write(long position, JournalEntry entry) throws BlockException {
        ByteBuffer bytes = littleEndian(entry.bytes());
        entry.put(bytes);
        redundancy.write(file, position, bytes.flip());
    }

    private static ByteBuffer littleEndian(int bytes) {
        return ByteBuffer.allocate(bytes).order(ByteOrder.LITTLE_ENDIAN);
    }
}
