package dev.lockstep.repagent.hub.storage;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.CopyBuffers;
import dev.lockstep.block.copy.ExtentCursor;
import dev.lockstep.block.journal.OpenSegment;
import dev.lockstep.block.journal.SavedRun;
import dev.lockstep.block.journal.SealedSegment;
import dev.lockstep.block.journal.Segment;
import dev.lockstep.block.journal.Segment.Span;
import dev.lockstep.block.journal.SegmentDirectory;
import dev.lockstep.block.journal.SegmentMerger;
import dev.lockstep.block.journal.StartPoint;
import dev.lockstep.block.journal.UnreadableSegment;
import java.io.Closeable;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.file.NoSuchFileException;
import java.util.ArrayList;
import java.util.BitSet;
import java.util.Collection;
import java.util.Comparator;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.concurrent.locks.ReentrantLock;
import org.jspecify.annotations.Nullable;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/// The undo journal of a machine: a sequence of [Segment]s with before-images, of which the last is being written.
/// One thread saves and confirms, one thread at a time merges, and any thread may read.
public final class Journal implements Closeable {
    private static final Logger LOG = LoggerFactory.getLogger(Journal.class);

    /// Limits the in-memory index of the open segment to about 7 MB.
    private static final int RUNS_MAX = 256 << 10;

    /// The least width of the gap that [#checkStamp] leaves in the numbers.
    private static final long MISMATCH_NUMBERS = Integer.MAX_VALUE - 1;

    private final SegmentDirectory directory;
    /// The segment being written; null after it has been sealed and before the next one exists.
    private @Nullable OpenSegment tail;

    private long lastNumber;
    private volatile long confirmed;

    /// Guards changes to `segments` and `pins`.
    private final ReentrantLock lock = new ReentrantLock();

    /// The segments, oldest first and without gaps. The last is the tail.
    private volatile List<Segment> segments;

    /// The number of open views of each recovery point, by the first number of its segment.
    private final Map<Long, Integer> pins = new HashMap<>();

    private Journal(SegmentDirectory directory, List<Segment> complete) {
        this.directory = directory;
        this.segments = List.copyOf(complete);
        for (Segment segment : complete) {
            lastNumber = segment.span().last();
            confirmed = segment instanceof SealedSegment sealed ? sealed.confirmed() : confirmed;
        }
    }

    /// Opens the journal, recovering from a crash if necessary.
    public static Journal open(SegmentDirectory directory) throws IOException {
        return open(directory, new JournalFiles.End(0, 0));
    }

    /// Opens a journal that is known to have reached a segment.
    public static Journal open(SegmentDirectory directory, JournalFiles.End end) throws IOException {
        return new Journal(directory, JournalFiles.open(directory, end));
    }

    /// Makes all recovery points unavailable if one is newer than an image's checksums. Called before any change.
    void checkStamp(ChecksumStamp stamp) {
        long sealed = stamp.sealed();
        if (sealed >= 0
                && usable().stream()
                        .anyMatch(it -> it.start() != null && it.span().first() > sealed + 1)) {
            // The journal files of a later backup must not be able to fill the gap.
            Span gap = new Span(lastNumber + 1, lastNumber + 1 + MISMATCH_NUMBERS);
            lastNumber = gap.last();
            String cause = "the replica was copied earlier than the journal";
            boolean _ = replace(List.of(), List.of(new UnreadableSegment(gap, 0, cause, false)));
        }
    }

    /// Whether a segment stands for the gap of [#checkStamp], which no file can fill.
    static boolean isMismatch(Segment segment) {
        return segment instanceof UnreadableSegment
                && segment.span().last() - segment.span().first() >= MISMATCH_NUMBERS;
    }

    /// Opens the files of a damaged segment again, which the operator may have restored.
    void reopen(Segment damaged) throws IOException {
        List<Segment> fresh = JournalFiles.reopen(directory, damaged.span());
        if (damaged instanceof SealedSegment sealed) {
            sealed.closeFile();
        }
        boolean _ = replace(List.of(damaged), fresh);
    }

    /// Returns the segments whose recovery points can be used: those after the last file that could not be opened.
    List<Segment> usable() {
        return segments.reversed().stream()
                .takeWhile(it -> !(it instanceof UnreadableSegment))
                .toList()
                .reversed();
    }

    /// Returns the sequence number up to which all changes are durable in the images.
    public long confirmed() {
        return confirmed;
    }

    /// Returns all segments, oldest first.
    public List<Segment> segments() {
        return segments;
    }

    /// Returns those of some segments that start at a recovery point.
    static List<Segment> withPoints(List<Segment> some) {
        return some.stream().filter(segment -> segment.start() != null).toList();
    }

    /// Returns the recovery points, oldest first.
    public List<StartPoint> points() {
        return usable().stream().map(Segment::start).filter(Objects::nonNull).toList();
    }

    /// Returns the total size of the journal's files.
    public long bytes() {
        return segments.stream().mapToLong(Segment::bytes).sum();
    }

    /// Whether there is at least one usable recovery point.
    boolean hasPoints() {
        return usable().stream().anyMatch(segment -> segment.start() != null);
    }

    /// Whether there is a recovery point, or restoring a file could bring one back.
    boolean needsBeforeImages() {
        return segments.stream().anyMatch(Journal::mayHavePoint);
    }

    /// Whether damage has made every recovery point unavailable.
    public boolean hasLostAllPoints() {
        return !hasPoints() && needsBeforeImages();
    }

    private static boolean mayHavePoint(Segment segment) {
        return segment.start() != null || segment.isDamaged();
    }

    /// Saves the before-images of a change, except those already saved since the newest recovery point.
    /// The caller must call [#sync] before it overwrites them.
    void save(ReplicaImage image, VolumeChange change) throws IOException {
        long end =
                SavedRun.key(change.volume(), Math.ceilDiv(change.offset() + change.length(), SavedRun.CLUSTER_BYTES));
        for (long at = SavedRun.key(change.volume(), change.offset() / SavedRun.CLUSTER_BYTES); at < end; ) {
            long until = tail().savedUntil(at);
            if (until == at) {
                until = Math.min(end, tail().nextSaved(at));
                saveMissing(image, change, at, until);
            }
            at = until;
        }
    }

    private void saveMissing(ReplicaImage image, VolumeChange change, long from, long to) throws IOException {
        boolean isZeroing = !change.data().hasRemaining();
        boolean looksForHoles = isZeroing || to - from > OpenSegment.SAVED_BYTES_MAX / SavedRun.CLUSTER_BYTES;
        ExtentCursor extents = new ExtentCursor(image::extents, SavedRun.offset(to));
        for (long at = from; at < to; ) {
            if (tail().runs() > RUNS_MAX) {
                OpenSegment _ = begin(null);
            }
            long count = looksForHoles ? extents.zeroBytes(SavedRun.offset(at)) / SavedRun.CLUSTER_BYTES : 0;
            if (count == 0) {
                count = Math.min(to - at, CopyBuffers.BYTES / SavedRun.CLUSTER_BYTES);
                saveData(image, change, at, (int) count);
            } else if (!isZeroing) {
                // Zeroing a hole changes nothing, so it needs no entry.
                tail().saveZeroes(at, (int) count);
            }
            at += count;
        }
    }

    /// Copies clusters from the image to the journal. Damaged clusters are recorded as lost: copying
    /// them would give wrong data a valid checksum.
    private void saveData(ReplicaImage image, VolumeChange change, long key, int count) throws IOException {
        int size = SavedRun.CLUSTER_BYTES;
        long first = SavedRun.offset(key) / size;
        ByteBuffer old = CopyBuffers.take().limit(count * size);
        try {
            BitSet damaged = image.readClusters(first, old);
            if (!damaged.isEmpty()) {
                // While the whole drive is unavailable, this write fails before anything is recorded as lost.
                confirm(confirmed);
                damaged = image.readClusters(first, old);
            }
            int saved = 0;
            for (int bad = damaged.nextSetBit(0); bad >= 0; bad = damaged.nextSetBit(bad + 1)) {
                if (!image.restore(first + bad, old.slice(bad * size, size), change)) {
                    tail().save(key + saved, old.slice(saved * size, (bad - saved) * size));
                    tail().saveLost(key + bad);
                    saved = bad + 1;
                }
            }
            tail().save(key + saved, old.slice(saved * size, (count - saved) * size));
        } finally {
            CopyBuffers.giveBack(old);
        }
    }

    /// Makes all saved and confirmed entries durable.
    void sync() throws IOException {
        tail().sync();
    }

    /// Records durably that all changes up to a sequence number are durable in the images.
    void confirm(long sequence) throws IOException {
        tail().confirm(sequence);
        tail().sync();
        confirmed = sequence;
    }

    /// Whether nothing has changed since the newest recovery point.
    boolean isAtPoint() {
        OpenSegment open = tail;
        return open != null && open.start() != null && open.runs() == 0;
    }

    /// Returns the number that the next segment gets.
    long nextNumber() {
        return lastNumber + 1;
    }

    /// Adds a recovery point for the current state of the images. All changes must be confirmed.
    void reach(StartPoint point) throws IOException {
        OpenSegment _ = begin(point);
    }

    /// Seals the tail and starts a new segment. If there is no space, the next call resumes.
    private OpenSegment begin(@Nullable StartPoint point) throws IOException {
        complete();
        OpenSegment fresh = OpenSegment.create(directory, Span.of(lastNumber + 1), point, confirmed);
        lastNumber++;
        tail = fresh;
        boolean _ = replace(List.of(), List.of(fresh));
        if (point != null) {
            dropBeforeFirstPoint();
        }
        return fresh;
    }

    /// Seals the tail. A sealed file survives a bad block.
    public void complete() throws IOException {
        OpenSegment full = tail;
        if (full != null) {
            boolean _ = replace(List.of(full), List.of(full.seal()));
            tail = null;
        }
    }

    /// Returns the segment being written, starting one if necessary.
    private OpenSegment tail() throws IOException {
        OpenSegment open = tail;
        return open == null ? begin(null) : open;
    }

    /// Deletes the oldest segments, up to the next recovery point.
    ///
    /// @return the bytes freed; 0 if no point follows, or if the oldest is pinned
    long dropOldest() {
        List<Segment> all = segments;
        List<Segment> oldest = all.stream()
                .skip(1)
                .filter(segment -> segment.start() != null)
                .findFirst()
                .map(next -> all.subList(0, all.indexOf(next)))
                .orElse(List.of());
        // A missing file has no size.
        return !oldest.isEmpty() && drop(oldest)
                ? Math.max(1, oldest.stream().mapToLong(Segment::bytes).sum())
                : 0;
    }

    /// Deletes the segments before the first recovery point, which nothing can use.
    private void dropBeforeFirstPoint() {
        boolean _ = drop(segments.stream().takeWhile(it -> !mayHavePoint(it)).toList());
    }

    private boolean drop(List<Segment> useless) {
        boolean isDone = replace(useless, List.of());
        if (isDone) {
            delete(useless);
        }
        return isDone;
    }

    /// Merges consecutive sealed segments. Only the first one's recovery point remains.
    void merge(List<Segment> some) throws IOException {
        Span span =
                new Span(some.getFirst().span().first(), some.getLast().span().last());
        SealedSegment merged;
        try {
            merged = SegmentMerger.merge(directory, span, some);
        } catch (NoSuchFileException e) {
            Segment.checkWasRemoved(segments, e);
            throw e;
        }
        if (replace(some, List.of(merged))) {
            delete(some);
        } else {
            directory.delete(span.fileName());
        }
    }

    private void delete(Collection<Segment> gone) {
        for (Segment segment : gone) {
            try {
                directory.delete(segment.span().fileName());
            } catch (IOException e) {
                LOG.warn("cannot delete a journal file that is no longer used: {}", e.getMessage());
            }
            if (segment instanceof SealedSegment sealed) {
                sealed.forget();
            }
        }
    }

    /// Replaces segments. Returns false if one of them is already gone or its recovery point is pinned.
    private boolean replace(List<Segment> old, List<Segment> fresh) {
        lock.lock();
        try {
            List<Segment> all = new ArrayList<>(segments);
            List<Long> staying =
                    fresh.stream().map(segment -> segment.span().first()).toList();
            boolean isKept = old.stream()
                    .map(segment -> segment.span().first())
                    .anyMatch(first -> pins.containsKey(first) && !staying.contains(first));
            if (isKept || !all.containsAll(old)) {
                return false;
            }
            all.removeAll(old);
            all.addAll(fresh);
            all.sort(Comparator.comparingLong(segment -> segment.span().first()));
            segments = List.copyOf(all);
            return true;
        } finally {
            lock.unlock();
        }
    }

    /// Returns the segments from the one numbered `first` on, or an empty list if it is gone.
    public List<Segment> since(long first) {
        return Segment.since(segments, first);
    }

    /// Prevents the recovery point of a segment from being deleted or merged away.
    ///
    /// @throws BlockException if the recovery point is gone
    void pin(long first) throws BlockException {
        lock.lock();
        try {
            if (since(first).isEmpty()) {
                throw new BlockException(BlockException.Kind.GONE, "the recovery point has just expired");
            }
            pins.merge(first, 1, Integer::sum);
        } finally {
            lock.unlock();
        }
    }

    /// Releases a pin. After the last pin, the files of all sealed segments are closed.
    void unpin(long first) {
        lock.lock();
        try {
            pins.computeIfPresent(first, (_, count) -> count == 1 ? null : count - 1);
            if (pins.isEmpty()) {
                closeFiles();
            }
        } finally {
            lock.unlock();
        }
    }

    private void closeFiles() {
        segments.stream()
                .filter(SealedSegment.class::isInstance)
                .forEach(segment -> ((SealedSegment) segment).closeFile());
    }

    /// Whether the recovery point of a segment has an open view.
    boolean isPinned(Segment segment) {
        lock.lock();
        try {
            return pins.containsKey(segment.span().first());
        } finally {
            lock.unlock();
        }
    }

    /// Seals the tail, so that the next start needs no recovery.
    @Override
    public void close() throws IOException {
        closeFiles();
        complete();
    }
}
