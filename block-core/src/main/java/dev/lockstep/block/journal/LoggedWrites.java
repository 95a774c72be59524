package dev.lockstep.block.journal;

import static dev.lockstep.block.journal.SavedRun.CLUSTER_BYTES;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.RangeLock;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.bitmap.ClusterBitmap;
import dev.lockstep.block.journal.RedoLog.Change;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.util.List;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.function.UnaryOperator;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/// Makes a small first write durable with one sync of the [RedoLog], in place of one each for the segment and the
/// image. Thread-safe.
///
/// Both files still receive their data before the write returns, so no reader needs the log. *Retiring* the log syncs
/// them, and then empties it. That precedes any further change of a logged cluster, so a replay undoes no later write.
final class LoggedWrites {
    private static final Logger LOG = LoggerFactory.getLogger(LoggedWrites.class);

    private static final int WRITE_BYTES_MAX = 32 << 10;

    /// Retiring the log takes three syncs, so fewer writes than this have saved nothing.
    private static final int PROFITABLE_WRITES = 4;

    private final BlockDevice image;
    private final SnapshotJournal journal;
    private final RedoLog log;
    private final BeforeImageSaver saver;
    private final SpaceGuard space;

    /// A write holds byte 0 shared until the image has its data. Retiring holds it exclusively.
    private final RangeLock inFlight = new RangeLock();

    /// The writes that suited the log since it was last unused for a round, or was of no benefit.
    private final AtomicInteger candidates = new AtomicInteger();

    /// The writes that the log holds.
    private final AtomicInteger writes = new AtomicInteger();

    /// Whether a write has tried the log since the last [#inspect].
    private volatile boolean isBusy;

    /// Whether the file may exist, or the list may name it.
    private volatile boolean needsRemoval;

    /// Whether the image may lack logged writes, after a crash or a failed flush.
    private volatile boolean needsReplay;

    /// Identifies the epoch in which the image was last flushed. A cut flushes nothing, so until then the drive may
    /// hold older data than a before-image, which [#replay] would take for a later write.
    private volatile ClusterBitmap flushedEpoch = Chain.EMPTY.saved();

    LoggedWrites(BlockDevice image, SnapshotJournal journal, BeforeImageSaver saver, SpaceGuard space) {
        this.image = image;
        this.journal = journal;
        this.log = journal.log;
        this.saver = saver;
        this.space = space;
    }

    /// Restores the before-images that a crash has left only in the log. Call it in [SnapshotJournal#exclusively].
    ///
    /// @param hasList whether the journal has loaded a list, which shows whether the log is in use
    void load(boolean hasList) throws IOException {
        long id = journal.list.logId;
        needsRemoval = id != 0 || journal.directory.namesIfPresent().contains(RedoLog.FILE);
        if (!needsRemoval || (hasList && (id == 0 || journal.list.isOutdated()))) {
            return;
        }
        RedoLog.Contents found = log.recover(id);
        needsReplay = !log.isEmpty();
        if (needsReplay) {
            LOG.info(
                    "{}: replaying {} blocks from the redo log",
                    image.description(),
                    found.changes().size());
        }
        List<JournalEntry> missing = found.changes().stream()
                .filter(it -> isInImage(it) && !saver.isSaved(it.key() * CLUSTER_BYTES, CLUSTER_BYTES))
                .map(Change::saved)
                .toList();
        for (Segment segment : journal.chain().files()) {
            if (segment instanceof OpenSegment unsealed) {
                unsealed.sync();
            }
        }
        if (!missing.isEmpty()) {
            journal.append(missing);
        }
        if (!found.isComplete()) {
            LOG.warn(
                    "{}: the redo log of its snapshots is missing or damaged, so this replica needs another one to"
                            + " restore its snapshots and its last writes before the crash; check the drive",
                    image.description());
            journal.distrustImage();
        }
    }

    private boolean isInImage(Change change) {
        return change.key() < image.size() / CLUSTER_BYTES;
    }

    /// Executes a write durably if it suits the log. Otherwise it returns false, and has not changed the image.
    boolean write(long offset, ByteBuffer source) throws BlockException {
        int length = source.remaining();
        if (length > WRITE_BYTES_MAX || (offset | length) % CLUSTER_BYTES != 0 || !prepare(length / CLUSTER_BYTES)) {
            return false;
        }
        isBusy = true;
        // A guest may change its buffer, but the log and the image must receive the same data.
        ByteBuffer data = ByteBuffer.allocate(length).put(source.duplicate()).flip();
        try (var _ = inFlight.shared(0, 1)) {
            if (needsReplay || !saver.saveAndLog(offset, data, flushedEpoch)) {
                return false;
            }
            writes.incrementAndGet();
            image.write(offset, data, WriteFlag.NONE);
        }
        source.position(source.limit());
        return true;
    }

    /// Returns whether the log is to be used, after making space in it.
    private boolean prepare(int clusters) throws BlockException {
        if (log.isEmpty() && !space.admitsLog(candidates.incrementAndGet())) {
            return false;
        }
        if (!log.hasSpaceFor(clusters)) {
            try (var _ = inFlight.exclusive(0, 1)) {
                if (!log.hasSpaceFor(clusters)) {
                    boolean _ = retireLocked();
                }
                if (!log.isOpen()) {
                    create();
                }
            }
        }
        return log.isOpen();
    }

    private void create() throws BlockException {
        try {
            space.admitCopy(RedoLog.BYTES);
            removeFile();
            needsRemoval = true;
            journal.exclusively(() -> storeId(log.create()));
        } catch (BlockException e) {
            LOG.debug("{}: cannot create the redo log: {}", image.description(), e.getMessage());
            candidates.set(0);
            journal.exclusively(log::close);
        }
    }

    private void storeId(long id) throws IOException {
        journal.list.logId = id;
        journal.update(UnaryOperator.identity());
    }

    /// Ensures that no replay will overwrite a range of bytes. Call it after the range has been saved.
    void release(long offset, long length) throws BlockException {
        if (log.overlaps(offset, length)) {
            boolean _ = retire();
        }
    }

    /// Flushes the image, and retires the log.
    void flush() throws BlockException {
        if ((log.isEmpty() && !needsReplay) || !retire()) {
            flushImage();
        }
    }

    /// Flushes only the image.
    void flushImage() throws BlockException {
        ClusterBitmap epoch = journal.chain().saved();
        try {
            image.flush();
            flushedEpoch = epoch;
        } catch (BlockException e) {
            if (!log.isEmpty()) {
                needsReplay = true;
            }
            throw e;
        }
    }

    private boolean retire() throws BlockException {
        try (var _ = inFlight.exclusive(0, 1)) {
            return retireLocked();
        }
    }

    /// Returns false if the log is empty, in which case nothing has been flushed.
    private boolean retireLocked() throws BlockException {
        if (log.isEmpty()) {
            needsReplay = false;
            return false;
        }
        if (needsReplay) {
            // The reads of the replay fail until the image has been reopened, and so does this flush.
            flushImage();
            for (Change change : journal.blocking(log::read).changes()) {
                replay(change);
            }
        }
        flushImage();
        needsReplay = false;
        journal.exclusively(() -> {
            journal.loggedTail.sync();
            if (!journal.list.hasDamageOf(journal.chain())) {
                journal.inspect();
            }
            log.clear();
        });
        if (writes.getAndSet(0) < PROFITABLE_WRITES) {
            candidates.set(0);
        }
        return true;
    }

    /// Writes a cluster even if it has the new data, because its checksum may be older. It keeps any other data, which
    /// may be a later write if the drive has dropped the emptying of the log.
    private void replay(Change change) throws BlockException {
        if (!isInImage(change)) {
            return;
        }
        long offset = change.key() * CLUSTER_BYTES;
        try {
            ByteBuffer present = ByteBuffer.allocate(CLUSTER_BYTES);
            image.read(offset, present);
            if (!change.explains(present)) {
                return;
            }
        } catch (BlockException e) {
            if (e.kind() != BlockException.Kind.IO) {
                throw e;
            }
        }
        image.write(offset, change.after().duplicate(), WriteFlag.NONE);
    }

    /// Removes the log if no write has used it since the last call, or if another program has deleted its file.
    void inspect() throws BlockException {
        boolean wasBusy = isBusy;
        isBusy = false;
        if (!wasBusy || !journal.blocking(journal.directory::namesIfPresent).contains(RedoLog.FILE)) {
            candidates.set(0);
            removeUnlessNeeded();
        }
    }

    /// Makes [#close] leave the log to the next start.
    void abandon() {
        needsReplay = true;
    }

    /// Removes the log, or leaves it to the next start.
    void close() {
        try {
            removeUnlessNeeded();
        } catch (BlockException e) {
            LOG.warn("{}: the next start replays the redo log: {}", image.description(), e.getMessage());
        }
    }

    private void removeUnlessNeeded() throws BlockException {
        if (!needsReplay) {
            remove();
        }
    }

    /// Retires the log, and deletes its file if possible.
    void remove() throws BlockException {
        if (needsRemoval) {
            try (var _ = inFlight.exclusive(0, 1)) {
                boolean _ = retireLocked();
                try {
                    removeFile();
                } catch (BlockException e) {
                    LOG.debug("{}: cannot delete the empty redo log: {}", image.description(), e.getMessage());
                }
            }
        }
    }

    private void removeFile() throws BlockException {
        if (needsRemoval) {
            journal.exclusively(() -> {
                log.close();
                storeId(0);
                journal.directory.delete(RedoLog.FILE);
            });
            needsRemoval = false;
        }
    }
}
