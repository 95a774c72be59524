package dev.lockstep.block.journal;

import static dev.lockstep.block.journal.SavedRun.CLUSTER_BYTES;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.CopyBuffers;
import dev.lockstep.block.Extent;
import dev.lockstep.block.RangeLock;
import dev.lockstep.block.WriteBatch;
import dev.lockstep.block.Zeroes;
import dev.lockstep.block.bitmap.ClusterBitmap;
import dev.lockstep.block.file.Flusher;
import dev.lockstep.block.journal.JournalEntry.Kind;
import dev.lockstep.block.journal.RedoLog.Change;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.util.ArrayList;
import java.util.List;
import java.util.Queue;
import java.util.concurrent.ConcurrentLinkedQueue;
import java.util.concurrent.atomic.AtomicInteger;
import org.jspecify.annotations.Nullable;

/// Makes the before-images of a range durable in the journal. Thread-safe.
///
/// Each request locks and reads its own clusters. The requests that are then waiting share one write and one sync. A
/// cluster is marked as saved only after that sync, so a write to a marked cluster needs no lock.
final class BeforeImageSaver {
    /// The most clusters that one request holds in memory: 1 MiB.
    private static final int STEP_CLUSTERS = 256;

    /// A write into a hole saves all holes in its window of 4 MiB, so that the next writes there need no sync.
    private static final int WINDOW_CLUSTERS = 1024;

    private static final int SMALL_WRITE_BYTES = 128 << 10;
    private static final int AHEAD_FRACTION = 64;

    /// The most steps that share a sync, which bounds the size of a segment.
    private static final int BATCH_STEPS_MAX = 64;

    /// A [WriteBatch] waits for a sync while `firstWrites` is above half of this.
    private static final int SCORE_MAX = 32;

    /// Rises by 1 with each first write of a [WriteBatch], and falls by 1 with each other write. Where those are the
    /// majority, they must not wait for the journal.
    private final AtomicInteger firstWrites = new AtomicInteger();

    private final BlockDevice image;
    private final SnapshotJournal journal;
    private final SpaceGuard space;
    private final SnapshotDevice.SharedCheck shared;

    /// Locks cluster numbers.
    private final RangeLock clusters = new RangeLock();

    private final Queue<Step> waiting = new ConcurrentLinkedQueue<>();
    private final Flusher commits = Flusher.retrying(this::commit);

    /// Entries that wait for a sync. The flusher's lock publishes the outcome.
    private static final class Step {
        final List<JournalEntry> entries;

        /// What the log is to receive in place of the entries, or nothing.
        final List<Change> changes;

        boolean isDurable;
        boolean isLogged;

        @Nullable
        BlockException failure;

        Step(List<JournalEntry> entries, List<Change> changes) {
            this.entries = entries;
            this.changes = changes;
        }
    }

    BeforeImageSaver(BlockDevice image, SnapshotJournal journal, SpaceGuard space, SnapshotDevice.SharedCheck shared) {
        this.shared = shared;
        this.image = image;
        this.journal = journal;
        this.space = space;
    }

    /// Whether a range of bytes may be overwritten as it is. It does not block.
    boolean isSaved(long offset, long length) {
        ClusterBitmap saved = journal.chain().saved();
        long from = offset / CLUSTER_BYTES;
        return from >= saved.size() || saved.allSet(from, end(saved, offset + length));
    }

    private static long end(ClusterBitmap saved, long endBytes) {
        return Math.min(saved.size(), Math.ceilDiv(endBytes, CLUSTER_BYTES));
    }

    /// Saves what a change of a range of bytes would destroy.
    ///
    /// @param isZeroing whether the change is a zero or a discard, which leaves zeroes as they are
    void save(long offset, long length, boolean isZeroing) throws BlockException {
        ClusterBitmap saved = journal.chain().saved();
        long to = end(saved, offset + length + (isZeroing ? 0 : aheadBytes(saved, offset, length)));
        for (long at = saved.nextClear(offset / CLUSTER_BYTES, to); at < to; at = saved.nextClear(at, to)) {
            long data = isZeroing ? skipZeroes(at, to) : at;
            long end = data > at ? data : Math.min(to, at + STEP_CLUSTERS);
            if (data == at && !saveStep(at, end, isZeroing, !isZeroing)) {
                saveHoles(at, end);
                boolean _ = saveStep(at, end, false, false);
            }
            at = end;
        }
    }

    /// Defers a small first write, or saves the ranges of all deferred ones. A range may remain unsaved.
    void saveInBatch(WriteBatch batch, long offset, int length) throws BlockException {
        if (batch.isRepeating()) {
            saveCached(batch.takeDeferred());
        } else if (isSaved(offset, length)) {
            firstWrites.updateAndGet(score -> Math.max(0, score - 1));
        } else if (firstWrites.updateAndGet(score -> Math.min(SCORE_MAX, score + 1)) > SCORE_MAX / 2
                && length <= SMALL_WRITE_BYTES
                && aheadBytes(journal.chain().saved(), offset, length) == 0) {
            batch.defer(offset, length);
        }
    }

    /// Saves with one sync those ranges whose data is cached and not locked. Holes and failed reads are left to
    /// [#save].
    private void saveCached(List<Extent> ranges) throws BlockException {
        List<RangeLock.Hold> holds = new ArrayList<>();
        try {
            List<JournalEntry> entries = new ArrayList<>();
            long total = 0;
            for (Extent range : ranges) {
                long from = range.offset() / CLUSTER_BYTES;
                long to = Math.ceilDiv(range.end(), CLUSTER_BYTES);
                total += to - from;
                RangeLock.Hold hold = total > STEP_CLUSTERS ? null : clusters.tryExclusive(from, to - from);
                if (hold != null) {
                    holds.add(hold);
                    entries.addAll(readCached(from, to));
                }
            }
            store(entries);
        } catch (BlockException e) {
            // Some of the writes may still fit.
            if (e.kind() != BlockException.Kind.NO_SPACE) {
                throw e;
            }
        } finally {
            holds.forEach(RangeLock.Hold::close);
        }
    }

    private List<JournalEntry> readCached(long from, long to) {
        ClusterBitmap saved = journal.chain().saved();
        if (to > Math.min(saved.size(), image.size() / CLUSTER_BYTES) || !saved.noneSet(from, to)) {
            return List.of();
        }
        ByteBuffer old = ByteBuffer.allocate((int) (to - from) * CLUSTER_BYTES);
        try {
            shared.check(from * CLUSTER_BYTES, old.limit());
            return readNow(from * CLUSTER_BYTES, old.duplicate()) && !Zeroes.fill(old)
                    ? OpenSegment.entries(from, old)
                    : List.of();
        } catch (BlockException _) {
            return List.of();
        }
    }

    /// Saves whole clusters together with their new data, and returns whether the [RedoLog] has them. Otherwise they
    /// may still need [#save].
    ///
    /// @param data begins at index 0, and has at most 64 KiB
    /// @param flushed the [Chain#saved] of an epoch in which the image has been flushed. No other epoch is logged
    boolean saveAndLog(long offset, ByteBuffer data, ClusterBitmap flushed) throws BlockException {
        long from = offset / CLUSTER_BYTES;
        int count = data.limit() / CLUSTER_BYTES;
        try (var _ = clusters.exclusive(from, count)) {
            ClusterBitmap saved = journal.chain().saved();
            if (!saved.equals(flushed)
                    || from + count > saved.size()
                    || !saved.noneSet(from, from + count)
                    || journal.log.overlaps(offset, data.limit())) {
                return false;
            }
            List<JournalEntry> entries = new ArrayList<>();
            read(from, count, entries);
            ByteBuffer old = entries.getFirst().data();
            if (entries.stream().allMatch(BeforeImageSaver::isZeroes)) {
                return false;
            }
            // A lost cluster has no old data, so its write is not logged.
            List<Change> changes = new ArrayList<>();
            for (int at = 0; old.remaining() == data.limit() && at < data.limit(); at += CLUSTER_BYTES) {
                changes.add(new Change(
                        from + at / CLUSTER_BYTES, old.slice(at, CLUSTER_BYTES), data.slice(at, CLUSTER_BYTES)));
            }
            // A replay into a hole would need space.
            boolean mayHaveHole = changes.stream().anyMatch(it -> Zeroes.fill(it.before()));
            Step step = new Step(entries, mayHaveHole ? List.of() : changes);
            store(step);
            return step.isLogged;
        }
    }

    /// Returns how much to save behind a small write that continues a sequential stream, so that the next ones need no
    /// sync. It is a fraction of what is saved directly before the write, which bounds the waste.
    private static long aheadBytes(ClusterBitmap saved, long offset, long length) {
        long at = Math.min(saved.size(), offset / CLUSTER_BYTES);
        long ahead = 0;
        for (long next = 1; length <= SMALL_WRITE_BYTES && next < STEP_CLUSTERS; next *= 2) {
            if (at < next * AHEAD_FRACTION || !saved.allSet(at - next * AHEAD_FRACTION, at)) {
                break;
            }
            ahead = next;
        }
        return ahead * CLUSTER_BYTES;
    }

    /// Returns the first cluster that may hold data, or any cluster before it.
    private long skipZeroes(long from, long to) throws BlockException {
        long at = from * CLUSTER_BYTES;
        for (Extent extent : extents(from, to)) {
            if (extent.kind() == Extent.Kind.DATA) {
                break;
            }
            at = extent.end();
        }
        return at / CLUSTER_BYTES;
    }

    private List<Extent> extents(long from, long to) throws BlockException {
        return image.extents(from * CLUSTER_BYTES, Math.min(image.size(), to * CLUSTER_BYTES) - from * CLUSTER_BYTES);
    }

    /// Saves the clusters of a range that are not saved yet.
    ///
    /// @param needsData whether to save nothing and return false if they hold only zeroes
    private boolean saveStep(long from, long last, boolean isZeroing, boolean needsData) throws BlockException {
        try (var _ = clusters.exclusive(from, last - from)) {
            // A cut may have replaced the bitmap, and no segment may receive a cluster twice.
            ClusterBitmap saved = journal.chain().saved();
            long to = Math.min(last, saved.size());
            List<JournalEntry> entries = new ArrayList<>();
            for (long at = saved.nextClear(from, to), end; at < to; at = saved.nextClear(end, to)) {
                end = saved.nextSet(at, to);
                read(at, (int) (end - at), entries);
            }
            if (isZeroing) {
                entries.removeIf(BeforeImageSaver::isZeroes);
            }
            if (needsData && !entries.isEmpty() && entries.stream().allMatch(BeforeImageSaver::isZeroes)) {
                return false;
            }
            store(entries);
            return true;
        }
    }

    private static boolean isZeroes(JournalEntry entry) {
        return !entry.data().hasRemaining() && !entry.isLost();
    }

    /// Saves the holes in the windows that a range touches.
    private void saveHoles(long first, long last) throws BlockException {
        long from = first / WINDOW_CLUSTERS * WINDOW_CLUSTERS;
        long windowEnd = Math.ceilDiv(last, WINDOW_CLUSTERS) * WINDOW_CLUSTERS;
        try (var _ = clusters.exclusive(from, windowEnd - from)) {
            ClusterBitmap saved = journal.chain().saved();
            long to = Math.min(windowEnd, saved.size());
            if (last > to || saved.allSet(first, last)) {
                return;
            }
            List<JournalEntry> entries = new ArrayList<>();
            for (Extent extent : extents(from, to)) {
                long stop = extent.kind() == Extent.Kind.DATA ? 0 : extent.end() / CLUSTER_BYTES;
                long start = Math.ceilDiv(extent.offset(), CLUSTER_BYTES);
                for (long at = saved.nextClear(start, stop), end; at < stop; at = saved.nextClear(end, stop)) {
                    end = saved.nextSet(at, stop);
                    entries.add(new JournalEntry(Kind.SAVED, at, 0, (int) (end - at)));
                }
            }
            store(entries);
        }
    }

    /// Adds the entries for some clusters. One that is unreadable or may be damaged is recorded as lost, because the
    /// write may be the only cure for it.
    private void read(long key, int count, List<JournalEntry> entries) throws BlockException {
        ByteBuffer old = ByteBuffer.allocate(count * CLUSTER_BYTES);
        long offset = key * CLUSTER_BYTES;
        ByteBuffer present = old.slice(0, (int) Math.min(old.limit(), image.size() - offset));
        try {
            shared.check(offset, present.limit());
            if (!readNow(offset, present)) {
                image.read(offset, present);
            }
            entries.addAll(OpenSegment.entries(key, old));
        } catch (BlockException e) {
            if (e.kind() != BlockException.Kind.IO) {
                throw e;
            }
            for (int index = 0; index < count; index++) {
                entries.add(readAgain(key + index));
            }
        }
    }

    private JournalEntry readAgain(long key) throws BlockException {
        ByteBuffer old = ByteBuffer.allocate(CLUSTER_BYTES);
        long offset = key * CLUSTER_BYTES;
        try {
            shared.check(offset, 1);
            image.read(offset, old.slice(0, (int) Math.min(CLUSTER_BYTES, image.size() - offset)));
            return OpenSegment.entries(key, old).getFirst();
        } catch (BlockException e) {
            if (e.kind() != BlockException.Kind.IO) {
                throw e;
            }
            return new JournalEntry(Kind.SAVED, key, 1, 1);
        }
    }

    /// Reads cached data without a thread switch, which needs a direct buffer.
    private boolean readNow(long offset, ByteBuffer target) throws BlockException {
        if (target.remaining() > CopyBuffers.BYTES) {
            return false;
        }
        ByteBuffer direct = CopyBuffers.take().limit(target.remaining());
        try {
            boolean isRead = image.readNow(offset, direct);
            if (isRead) {
                target.put(direct.flip());
            }
            return isRead;
        } finally {
            CopyBuffers.giveBack(direct);
        }
    }

    private void store(List<JournalEntry> entries) throws BlockException {
        if (!entries.isEmpty()) {
            store(new Step(entries, List.of()));
        }
    }

    private void store(Step step) throws BlockException {
        long dataBytes = 0;
        for (JournalEntry entry : step.entries) {
            dataBytes += entry.data().remaining();
        }
        if (dataBytes > 0) {
            space.admit(dataBytes);
        }
        waiting.add(step);
        while (!step.isDurable) {
            commits.flush();
            if (step.failure != null) {
                throw step.failure.again();
            }
        }
    }

    private @Nullable Void commit() {
        List<Step> batch = new ArrayList<>();
        for (Step step; batch.size() < BATCH_STEPS_MAX && (step = waiting.poll()) != null; ) {
            batch.add(step);
        }
        BlockException failure = null;
        try {
            if (!batch.isEmpty()) {
                journal.exclusively(() -> append(batch));
            }
        } catch (BlockException e) {
            failure = e;
        } catch (RuntimeException | OutOfMemoryError e) {
            failure = new BlockException(BlockException.Kind.IO, "cannot save before-images: " + e, e);
        }
        for (Step step : batch) {
            step.failure = failure;
            step.isDurable = failure == null;
        }
        return null;
    }

    private void append(List<Step> batch) throws IOException {
        List<JournalEntry> entries = new ArrayList<>();
        List<Change> changes = new ArrayList<>();
        boolean suitsLog = true;
        for (Step step : batch) {
            entries.addAll(step.entries);
            changes.addAll(step.changes);
            suitsLog &= !step.changes.isEmpty();
        }
        if (suitsLog && journal.loggedTail.append(changes)) {
            batch.forEach(step -> step.isLogged = true);
        } else {
            journal.append(entries);
        }
    }
}
