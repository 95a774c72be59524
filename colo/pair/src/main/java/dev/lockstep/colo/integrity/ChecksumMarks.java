package dev.lockstep.colo.integrity;

import static dev.lockstep.block.intent.WriteIntentFile.REGION_BYTES;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.DirectorySync;
import dev.lockstep.block.Extent;
import dev.lockstep.block.FileCalls;
import dev.lockstep.block.IoConsumer;
import dev.lockstep.block.RangeLock;
import dev.lockstep.block.checksum.ChecksumDevice;
import dev.lockstep.block.file.FileErrors;
import dev.lockstep.block.file.FileVersion;
import dev.lockstep.block.filter.TrackingFilter;
import dev.lockstep.block.graph.Resizable;
import dev.lockstep.block.intent.WriteIntentBitmap;
import dev.lockstep.block.intent.WriteIntentFile;
import dev.lockstep.colo.machine.DurableRecord;
import dev.lockstep.colo.store.StateFile;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.attribute.FileTime;
import java.time.Instant;
import java.util.ArrayList;
import java.util.BitSet;
import java.util.List;
import java.util.UUID;
import org.jspecify.annotations.Nullable;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/// A filter that marks the regions in which a crash may separate a pair's data from its checksums.
///
/// A member uses its replication bitmap for that. A pair's means divergence, and its secondary has none. This filter
/// lies below both roles, so it also sees deferred writes, rollbacks and commits.
///
/// The file's modification time shows until when the node has written to its images. Requests are thread-safe; the
/// caller serialises the other methods.
public final class ChecksumMarks extends TrackingFilter implements Resizable {
    private static final Logger LOG = LoggerFactory.getLogger("lockstep.colo");

    private final ChecksumDevice checksums;
    private final Path path;

    /// A request shares its range from before its mark until its checksums have changed.
    private final RangeLock writers = new RangeLock();

    private final Locking locking = new Locking(writers, /* isExclusive= */ false);

    /// Null while nothing is marked, so that a crash unsettles the whole disk.
    private volatile @Nullable WriteIntentBitmap bitmap;

    /// The baseline of a file that belongs to the checksums. It reveals the file of an earlier run.
    private UUID baseline;

    private volatile boolean needsTouch;

    /// @param checksums still have the label with which they were opened
    ChecksumMarks(ChecksumDevice checksums, Path path) {
        super(checksums);
        this.checksums = checksums;
        this.path = path;
        baseline = new UUID(1, checksums.label());
    }

    /// Whether the last run may have modified an image at a time. Call it before [#start].
    boolean explainsModification(long epochMillis) {
        return epochMillis <= path.toFile().lastModified() + FileVersion.CHECKSUM_MARGIN_MILLIS;
    }

    /// Whether an image has received an earlier modification time after a crash of the last run, as from `cp -p`.
    /// Call it before [#start].
    boolean predatesRestore(StateFile state) {
        long touched = path.toFile().lastModified();
        return state.record().filter(DurableRecord::open).isPresent()
                && state.foundMarks().hasBackdatedFile(touched);
    }

    /// Applies the marks that a crash has left, and begins without any for the disk's present size. No write is in
    /// flight.
    ///
    /// @param lastMarks receives the ranges that the last run has left marked, before they are cleared. It is not
    ///     called if that run's file is lost
    void start(IoConsumer<List<Extent>, BlockException> lastMarks) throws IOException {
        close();
        WriteIntentBitmap opened = open();
        bitmap = opened;
        if (opened != null && !opened.baseline().equals(baseline)) {
            opened.rebase(baseline);
        } else if (opened != null) {
            lastMarks.run(markedRanges());
        }
        checksums.flush();
        checksums.useMarks(this::markedRanges);
        baseline = new UUID(1, checksums.label());
        if (opened != null) {
            opened.clear(0, opened.regions());
            opened.flush();
            if (!opened.isDisabled()) {
                opened.moveBaseline(baseline);
            }
        }
    }

    private @Nullable WriteIntentBitmap open() throws IOException {
        try {
            return new WriteIntentBitmap(path, WriteIntentFile.open(path, size()), size(), ChecksumMarks::warn);
        } catch (BlockException e) {
            if (FileErrors.isLockConflict(e)) {
                throw e;
            }
            delete();
            boolean isDamaged = e.kind() == BlockException.Kind.INVALID;
            warn(isDamaged ? new BlockException(e.kind(), path + " was damaged, and has been deleted") : e);
            return null;
        }
    }

    private static void warn(BlockException cause) {
        LOG.warn("a crash before the next start makes this node verify all its checksums: {}", cause.getMessage());
    }

    private List<Extent> markedRanges() {
        WriteIntentBitmap marks = bitmap;
        if (marks == null || marks.isDisabled()) {
            return size() == 0 ? List.of() : List.of(Extent.of(0, size(), Extent.Kind.DATA));
        }
        List<Extent> ranges = new ArrayList<>();
        for (long from = marks.nextMarked(0), to; from < marks.regions(); from = marks.nextMarked(to)) {
            to = marks.nextUnmarked(from + 1, marks.regions());
            long offset = from * REGION_BYTES;
            ranges.add(Extent.of(offset, Math.min(size(), to * REGION_BYTES) - offset, Extent.Kind.DATA));
        }
        return ranges;
    }

    @Override
    protected Locking locking() {
        return locking;
    }

    @Override
    protected boolean admit(long offset, long length, boolean mayBlock) throws BlockException {
        WriteIntentBitmap marks = bitmap;
        if (marks == null) {
            return true;
        }
        if (!mayBlock) {
            return marks.markNow(offset, length);
        }
        marks.mark(offset, length);
        return true;
    }

    @Override
    protected void finish(long offset, long length, @Nullable BlockException failure) {
        needsTouch = true;
    }

    @Override
    public long remeasure() {
        return checksums.remeasure();
    }

    @Override
    public void resize(long bytes) throws BlockException {
        checksums.resize(bytes);
    }

    /// An image format may write its tables here.
    @Override
    public void flush() throws BlockException {
        child.flush();
        needsTouch = true;
    }

    /// Clears the marks of the regions that have not been written since the previous sweep, once their data and their
    /// checksums are durable. No request waits for that.
    void sweep() throws BlockException {
        WriteIntentBitmap marks = bitmap;
        if (marks == null || marks.isDisabled()) {
            return;
        }
        BitSet idle = new BitSet();
        for (long at = marks.nextMarked(0); at < marks.regions(); at = marks.nextMarked(at + 1)) {
            int region = Math.toIntExact(at);
            ifIdle(marks, region, () -> idle.set(region));
        }
        if (!idle.isEmpty()) {
            checksums.flush();
            checksums.sync();
            idle.stream().forEach(region -> ifIdle(marks, region, () -> marks.clear(region)));
            marks.flush();
        }
    }

    private void ifIdle(WriteIntentBitmap marks, long region, Runnable task) {
        try (var unused = writers.tryExclusive(region * REGION_BYTES, REGION_BYTES)) {
            if (unused != null && marks.isIdle(region)) {
                task.run();
            }
        }
    }

    /// Whether a request may have modified an image since [#touch]. Thread-safe.
    public boolean needsTouch() {
        return needsTouch;
    }

    /// Records that the modifications of the images up to now are the node's own. Thread-safe.
    public void touch() {
        needsTouch = false;
        try {
            FileCalls.run(() -> Files.setLastModifiedTime(path, FileTime.from(Instant.now())));
        } catch (IOException e) {
            LOG.debug("the next start may verify all checksums: {}", e.toString());
        }
    }

    /// Stops marking, and durably deletes the file.
    void delete() throws IOException {
        if (Files.deleteIfExists(path)) {
            DirectorySync.parentOf(path);
        }
        try (var _ = writers.exclusive(0, Long.MAX_VALUE)) {
            close();
            bitmap = null;
        }
    }

    /// Closes the file. A later request that needs a new mark fails.
    @Override
    public void close() throws BlockException {
        WriteIntentBitmap marks = bitmap;
        if (marks != null) {
            marks.close();
        }
    }
}
