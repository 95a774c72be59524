package dev.lockstep.repagent.hub;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.CopyBuffers;
import dev.lockstep.repagent.ExtentCursor;
import dev.lockstep.repagent.hub.Segment.Span;
import java.io.Closeable;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.file.NoSuchFileException;
import java.time.Instant;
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

/// What the disks of a machine held before: a row of [Segment]s, of which the last is written to.
/// One thread saves and confirms; any may look, and one at a time may merge.
final class Journal implements Closeable {
    /// What the index of a segment takes in memory while it is written, some 25 MB.
    private static final int RUNS_MAX = 256 << 10;

    private final Folder folder;
    /// What is written to; null if it is complete, and there is no other yet.
    private @Nullable OpenSegment tail;

    private long lastNumber;
    private volatile long confirmed;

    /// Guards: changes of segments, pins, needed.
    private final ReentrantLock lock = new ReentrantLock();

    /// Oldest first, without gaps; the last is the tail.
    private volatile List<Segment> segments;

    /// How many look at the moment at which a segment began, by its first number.
    private final Map<Long, Integer> pins = new HashMap<>();

    /// Those of them from which somebody goes on.
    private final Map<Long, Integer> needed = new HashMap<>();

    private Journal(Folder folder, List<SealedSegment> complete) {
        this.folder = folder;
        this.segments = List.copyOf(complete);
        if (!complete.isEmpty()) {
            lastNumber = complete.getLast().span().last();
            confirmed = complete.getLast().confirmed();
        }
    }

    /// Opens what is there, as a crash may have left it.
    static Journal open(Folder folder) throws IOException {
        return new Journal(folder, JournalFiles.complete(folder));
    }

    /// Everything up to this number is on the images.
    long confirmed() {
        return confirmed;
    }

    /// All segments, oldest first.
    List<Segment> segments() {
        return segments;
    }

    /// The moments to which one can go back, oldest first.
    List<RecoveryPoint> moments() {
        return segments.stream().map(Segment::start).filter(Objects::nonNull).toList();
    }

    /// When the oldest moment was; far in the future if there is none.
    Instant oldest() {
        List<RecoveryPoint> all = moments();
        return all.isEmpty() ? Instant.MAX : all.getFirst().time();
    }

    /// What it takes on disk.
    long bytes() {
        return segments.stream().mapToLong(Segment::bytes).sum();
    }

    /// Whether there is a moment to go back to.
    boolean hasMoments() {
        return segments.stream().anyMatch(segment -> segment.start() != null);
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

    /// Makes durable what was saved and confirmed.
    void sync() throws IOException {
        tail().sync();
    }

    /// Everything up to this number is durable on the images, and that is durable on return.
    void confirm(long sequence) throws IOException {
        tail().confirm(sequence);
        tail().sync();
        confirmed = sequence;
    }

    /// The images show this moment now, and everything is confirmed.
    void reach(RecoveryPoint moment) throws IOException {
        OpenSegment open = tail;
        boolean same = open != null && open.start() != null && open.runs() == 0;
        if (!same || !moment.name().isEmpty()) {
            OpenSegment _ = begin(moment);
        }
    }

    /// Completes the tail and begins another. Where there is no room for that, the next call goes
    /// on with it.
    private OpenSegment begin(@Nullable RecoveryPoint moment) throws IOException {
        complete();
        OpenSegment fresh = OpenSegment.create(folder, Span.of(lastNumber + 1), moment, confirmed);
        lastNumber++;
        tail = fresh;
        boolean _ = replace(List.of(), List.of(fresh));
        if (moment != null) {
            dropUseless();
        }
        return fresh;
    }

    private void complete() throws IOException {
        OpenSegment full = tail;
        if (full != null) {
            boolean _ = replace(List.of(full), List.of(full.seal()));
            tail = null;
        }
    }

    /// What is written to.
    private OpenSegment tail() throws IOException {
        OpenSegment open = tail;
        return open == null ? begin(null) : open;
    }

    /// Forgets the oldest moment.
    ///
    /// @return how many bytes that frees; 0 if there is only one, which the next writes need, or a
    ///     machine runs from it
    long dropOldest() throws IOException {
        List<Segment> all = segments;
        List<Segment> moments =
                all.stream().filter(segment -> segment.start() != null).toList();
        if (moments.size() < 2) {
            return 0;
        }
        List<Segment> oldest = all.subList(0, all.indexOf(moments.get(1)));
        return drop(oldest) ? oldest.stream().mapToLong(Segment::bytes).sum() : 0;
    }

    /// What was saved before the first moment leads nowhere.
    private void dropUseless() throws IOException {
        List<Segment> all = segments;
        int first = 0;
        while (all.get(first).start() == null) {
            first++;
        }
        boolean _ = drop(all.subList(0, first));
    }

    private boolean drop(List<Segment> useless) throws IOException {
        boolean isDone = replace(useless, List.of());
        if (isDone) {
            delete(useless);
        }
        return isDone;
    }

    /// Makes one of some segments that lie one after another: their moments but the first are gone.
    ///
    /// @param some complete ones
    void merge(List<Segment> some) throws IOException {
        Span span =
                new Span(some.getFirst().span().first(), some.getLast().span().last());
        SealedSegment merged;
        try {
            merged = Merging.merge(folder, span, some);
        } catch (NoSuchFileException e) {
            checkWasRemoved(e);
            throw e;
        }
        if (replace(some, List.of(merged))) {
            delete(some);
        } else {
            folder.delete(span.fileName());
        }
    }

    private void delete(Collection<Segment> gone) throws IOException {
        for (Segment segment : gone) {
            folder.delete(segment.span().fileName());
            if (segment instanceof SealedSegment sealed) {
                sealed.forget();
            }
        }
    }

    /// @return false if one of those to be replaced is gone already, or its moment is needed
    private boolean replace(List<Segment> old, List<Segment> fresh) {
        lock.lock();
        try {
            List<Segment> all = new ArrayList<>(segments);
            Map<Long, Integer> kept = fresh.isEmpty() ? needed : pins;
            List<Long> staying =
                    fresh.stream().map(segment -> segment.span().first()).toList();
            boolean isKept = old.stream()
                    .map(segment -> segment.span().first())
                    .anyMatch(first -> kept.containsKey(first) && !staying.contains(first));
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

    /// Checks that a file is missing because its segment was merged or dropped.
    ///
    /// @throws BlockException with `CORRUPT` if the segment is still part of the journal
    void checkWasRemoved(NoSuchFileException missing) throws BlockException {
        for (Segment segment : segments) {
            if (String.valueOf(missing.getFile()).endsWith(segment.span().fileName())) {
                throw segment.markDamaged(Segment.MISSING);
            }
        }
    }

    /// The segments since one began, oldest first; none if that moment is gone.
    List<Segment> since(long first) {
        List<Segment> all = segments;
        for (int index = 0; index < all.size(); index++) {
            if (all.get(index).span().first() == first) {
                return all.subList(index, all.size());
            }
        }
        return List.of();
    }

    /// Keeps the moment at which a segment began from being merged away.
    ///
    /// @param isNeeded keeps it from being dropped as well, where space is short
    /// @throws BlockException if it is gone
    void pin(long first, boolean isNeeded) throws BlockException {
        lock.lock();
        try {
            if (since(first).isEmpty()) {
                throw new BlockException(BlockException.Kind.GONE, "that moment was just forgotten");
            }
            pins.merge(first, 1, Integer::sum);
            if (isNeeded) {
                needed.merge(first, 1, Integer::sum);
            }
        } finally {
            lock.unlock();
        }
    }

    /// Ends a pin. After the last one, nothing of the past is mapped any more.
    void unpin(long first, boolean wasNeeded) {
        lock.lock();
        try {
            release(pins, first);
            if (wasNeeded) {
                release(needed, first);
            }
            if (pins.isEmpty()) {
                segments.stream()
                        .filter(SealedSegment.class::isInstance)
                        .forEach(segment -> ((SealedSegment) segment).unmap());
            }
        } finally {
            lock.unlock();
        }
    }

    private static void release(Map<Long, Integer> counts, long first) {
        counts.computeIfPresent(first, (_, count) -> count == 1 ? null : count - 1);
    }

    /// Whether somebody looks at the moment at which a segment began.
    boolean isPinned(Segment segment) {
        lock.lock();
        try {
            return pins.containsKey(segment.span().first());
        } finally {
            lock.unlock();
        }
    }

    /// Leaves everything as a later process opens it fastest.
    @Override
    public void close() throws IOException {
        complete();
    }
}
