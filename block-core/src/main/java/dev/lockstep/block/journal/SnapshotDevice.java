package dev.lockstep.block.journal;

import static dev.lockstep.block.journal.SavedRun.CLUSTER_BYTES;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.DurableWrite;
import dev.lockstep.block.Extent;
import dev.lockstep.block.PagePipe;
import dev.lockstep.block.WriteBatch;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.filter.FilterDevice;
import dev.lockstep.block.journal.Chain.Boundary;
import dev.lockstep.block.journal.Chain.Link;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.List;
import java.util.Set;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.Executor;
import java.util.regex.Pattern;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;

/// A filter that keeps the snapshots of an image as an undo journal in a directory. Thread-safe.
///
/// A snapshot is taken in three steps: [#prepare], [#cut] while no write is in flight, and [#makeDurable]. From the
/// cut on, the before-image of a cluster is durable before the cluster changes. A write for whose before-images there
/// is no space fails with `NO_SPACE`. The image may grow, and each snapshot keeps its size.
///
/// Without snapshots the filter has no files. With any number it has one open file, one bit for each cluster of the
/// image and the index of one segment. It has a thread only while it merges, and a [RedoLog] only while
/// [DurableWrite]s use it.
public final class SnapshotDevice extends FilterDevice {
    static final Pattern ID = Pattern.compile("[A-Za-z0-9._-]{1,64}");

    private static final int CHANGES_MAX = 1024;

    final SnapshotJournal journal;
    final Compactor compactor;
    final SpaceGuard space;
    private final BeforeImageSaver saver;
    private final LoggedWrites logged;

    /// The ranges of the repairs in flight.
    private final List<Extent> repairs = new CopyOnWriteArrayList<>();

    private volatile SharedCheck sharedCheck = (_, _) -> {};

    /// Decides whether the image's data may count as that of a snapshot.
    @FunctionalInterface
    public interface SharedCheck {
        /// Fails with `IO` if a range of the image may be damaged although it can be read.
        void check(long offset, long length) throws BlockException;
    }

    SnapshotDevice(
            SegmentDirectory directory,
            long listNumber,
            BlockDevice image,
            SpaceGuard space,
            Runnable onDamage,
            long segmentBytes,
            Executor merges)
            throws BlockException {
        super(image);
        this.space = space;
        journal = new SnapshotJournal(image.description(), directory, segmentBytes, onDamage);
        saver = new BeforeImageSaver(image, journal, space, this::checkShared);
        compactor = new Compactor(image.description(), journal, merges);
        logged = new LoggedWrites(image, journal, saver, space);
        journal.exclusively(() -> logged.load(journal.load(listNumber)));
        compactor.request();
    }

    /// Opens the snapshots of an image, and recovers them from a crash. Damage does not fail it, and appears in
    /// [#list]. [#replayLog] must precede the first request.
    ///
    /// @param directory is created for the first snapshot
    /// @param listNumber an earlier result of [#listNumber], or 0. The snapshots of an older list count as damaged
    /// @param image normally a gate. Every write to it must pass through this filter
    /// @param onDamage called when [#list] may show new damage. It must not block
    public static SnapshotDevice open(
            Path directory, long listNumber, BlockDevice image, SpaceGuard space, Runnable onDamage)
            throws BlockException {
        return new SnapshotDevice(
                new LocalDirectory(directory),
                listNumber,
                image,
                space,
                onDamage,
                SnapshotJournal.SEGMENT_BYTES,
                task -> Thread.ofVirtual().name("snapshot-merge").start(task));
    }

    /// Gives the image the durable writes that a crash has left only in the redo log. After a failure the image must
    /// not be used, and the log is kept.
    public void replayLog() throws BlockException {
        try {
            logged.remove();
        } catch (BlockException e) {
            throw new BlockException(
                    e.kind(),
                    "%s: cannot replay the redo log of its snapshots: %s; check the drive and its free space"
                            .formatted(description(), e.getMessage()),
                    e);
        }
    }

    /// Returns a number that grows with each durable change of the list of segments. It does not block.
    public long listNumber() {
        return journal.list.durableNumber();
    }

    @Override
    public void write(long offset, ByteBuffer source, Set<WriteFlag> flags) throws BlockException {
        if (!saver.isSaved(offset, source.remaining()) && !isRepair(offset, source.remaining())) {
            DurableWrite durable = DurableWrite.current();
            if (durable != null && durable.hasRange(offset, source.remaining()) && logged.write(offset, source)) {
                durable.markLogged();
                return;
            }
            saver.save(offset, source.remaining(), false);
        }
        logged.release(offset, source.remaining());
        child.write(offset, source, flags);
    }

    @Override
    public void flush() throws BlockException {
        DurableWrite durable = DurableWrite.current();
        if (durable == null) {
            logged.flush();
        } else if (!durable.isLogged()) {
            logged.flushImage();
        }
    }

    private boolean isWritableNow(long offset, long length) {
        return saver.isSaved(offset, length) && !journal.log.overlaps(offset, length);
    }

    @Override
    public boolean writeNow(long offset, ByteBuffer source) throws BlockException {
        WriteBatch batch = WriteBatch.current();
        if (batch != null && !isRepair(offset, source.remaining())) {
            saver.saveInBatch(batch, offset, source.remaining());
        }
        return isWritableNow(offset, source.remaining()) && child.writeNow(offset, source);
    }

    @Override
    public int storeNow(long offset, int length, PagePipe pipe) throws BlockException {
        return isWritableNow(offset, length) ? child.storeNow(offset, length, pipe) : 0;
    }

    @Override
    public void zero(long offset, long length, Set<WriteFlag> flags) throws BlockException {
        saver.save(offset, length, true);
        logged.release(offset, length);
        child.zero(offset, length, flags);
    }

    @Override
    public void discard(long offset, long length) throws BlockException {
        saver.save(offset, length, true);
        logged.release(offset, length);
        child.discard(offset, length);
    }

    @Override
    public boolean spliceReadNow(long offset, int length, PagePipe pipe) throws BlockException {
        return child.spliceReadNow(offset, length, pipe);
    }

    @Override
    public boolean readsAsZeroNow(long offset, long length) throws BlockException {
        return child.readsAsZeroNow(offset, length);
    }

    /// Returns a device for repairs of the image. Its writes save no before-images, so they also repair the snapshots
    /// that share the range with the image. The caller keeps other writes to the range away.
    ///
    /// @param above a device whose writes reach this filter at the same offsets before they return
    public BlockDevice bypassing(BlockDevice above) {
        return new FilterDevice(above) {
            @Override
            public void write(long offset, ByteBuffer source, Set<WriteFlag> flags) throws BlockException {
                Extent range = Extent.of(offset, source.remaining(), Extent.Kind.DATA);
                repairs.add(range);
                try {
                    child.write(offset, source, flags);
                } finally {
                    repairs.remove(range);
                }
            }

            @Override
            public boolean writeNow(long offset, ByteBuffer source) {
                return false;
            }
        };
    }

    /// Sets the check that precedes each read of the image for a snapshot. Where it fails, so does the read of the
    /// snapshot, and a before-image is recorded as lost.
    public void setSharedCheck(SharedCheck check) {
        sharedCheck = check;
    }

    void checkShared(long offset, long length) throws BlockException {
        sharedCheck.check(offset, length);
    }

    /// Whether no snapshot shares any part of a range with the image. It does not block.
    public boolean isSaved(long offset, long length) {
        return saver.isSaved(offset, length);
    }

    private boolean isRepair(long offset, long length) {
        return !repairs.isEmpty()
                && repairs.stream().anyMatch(it -> it.offset() <= offset && offset + length <= it.end());
    }

    /// Does the I/O that a [#cut] needs. It does nothing for a known ID, and [#delete] undoes it.
    ///
    /// @param id 1 to 64 letters, digits, dots, hyphens and underscores
    public void prepare(String id) throws BlockException {
        if (!ID.matcher(id).matches()) {
            throw new BlockException(Kind.INVALID, "'%s' is not the ID of a snapshot".formatted(id));
        }
        journal.exclusively(() -> journal.prepare(id));
    }

    /// Takes a prepared snapshot. It does no I/O and does not block. A write that is in flight may still change the new
    /// snapshot, but no older one.
    ///
    /// @return false if the snapshot is neither prepared nor already cut
    public boolean cut(String id) {
        return journal.cut(id, child.size());
    }

    /// Flushes the image and stores the snapshot. Until then, a restart forgets it.
    ///
    /// @throws BlockException with `GONE` if it has not been cut, or has been deleted
    public void makeDurable(String id) throws BlockException {
        int _ = find(journal.chain(), id);
        // A restart adds the before-images of the log to the newest snapshot.
        logged.remove();
        logged.flushImage();
        journal.exclusively(() -> {
            Chain chain = journal.chain();
            Boundary durable = new Boundary(id, chain.boundary(find(chain, id)).size(), true);
            boolean _ = journal.seal(false);
            journal.update(it ->
                    it.mapLinks(link -> link.begins(id) ? new Link(link.segment(), durable, link.needsMerge()) : link));
        });
    }

    /// Returns the index of a snapshot's first link.
    int find(Chain chain, String id) throws BlockException {
        int index = journal.isClosed() ? -1 : chain.indexOf(id);
        if (index < 0) {
            throw new BlockException(Kind.GONE, "%s has no snapshot %s".formatted(description(), id));
        }
        return index;
    }

    /// Returns the snapshots that have been cut, oldest first. It does not block.
    public List<Snapshot> list() {
        return journal.chain().snapshots();
    }

    /// Opens a snapshot for reading. Reads fail with `GONE` once it is deleted, and with `CORRUPT` where it is damaged.
    /// It does not block, and the caller closes the result.
    public BlockDevice view(String id) throws BlockException {
        Chain chain = journal.chain();
        return SnapshotView.open(this, id, chain.boundary(find(chain, id)).size());
    }

    /// Returns the next ranges that may differ between a snapshot and another one, or the image. They are ascending,
    /// and include the part by which the image has grown in between. The kind of each is `DATA`, whatever it holds.
    ///
    /// @param other the other snapshot, or null for the image
    /// @return at most 1,024 ranges from `offset` on; empty only if there are no more
    public List<Extent> changes(String id, @Nullable String other, long offset) throws BlockException {
        return journal.reading(() -> {
            Chain chain = journal.chain();
            int one = find(chain, id);
            int two = other == null ? chain.links().size() : find(chain, other);
            long size = chain.boundary(one).size();
            long otherSize = other == null ? child.size() : chain.boundary(two).size();
            List<Extent> found = savedRanges(
                    chain.segments(Math.min(one, two), Math.max(one, two)), offset, Math.min(size, otherSize));
            long grown = Math.max(offset, Math.min(size, otherSize));
            return found.isEmpty() && grown < Math.max(size, otherSize)
                    ? List.of(Extent.of(grown, Math.max(size, otherSize) - grown, Extent.Kind.DATA))
                    : found;
        });
    }

    /// Returns the next ranges of bytes between two offsets that some segments have saved.
    static List<Extent> savedRanges(List<Segment> segments, long offset, long end) throws IOException {
        List<Extent> found = new ArrayList<>();
        if (offset < end) {
            long last = Math.ceilDiv(end, CLUSTER_BYTES);
            MergedSegments.walk(segments, offset / CLUSTER_BYTES, last, CHANGES_MAX, (from, to, saved) -> {
                if (saved != null) {
                    long start = Math.max(offset, from * CLUSTER_BYTES);
                    if (!found.isEmpty() && found.getLast().end() == start) {
                        start = found.removeLast().offset();
                    }
                    found.add(Extent.of(start, Math.min(end, to * CLUSTER_BYTES) - start, Extent.Kind.DATA));
                }
            });
        }
        return found;
    }

    /// Deletes a snapshot durably, if it exists or is prepared. That needs no space. The space of the oldest snapshot
    /// is free on return; that of another one is freed by a merge in the background.
    public void delete(String id) throws BlockException {
        compactor.delete(id);
    }

    /// Whether the space of deleted snapshots is being freed. That begins before a snapshot leaves the [#list]. It does
    /// not block.
    public boolean isReclaiming() {
        return compactor.isBusy();
    }

    /// Durably records that the image may have changed without this filter. The present snapshots then count as
    /// damaged, and read only where they do not need the image. They keep their files until they are replaced or
    /// deleted.
    public void distrustImage() throws BlockException {
        journal.exclusively(journal::distrustImage);
    }

    /// Undoes [#distrustImage] for a snapshot and the newer ones. A cluster that has changed is then wrong in them.
    public void trustImage(String id) throws BlockException {
        journal.exclusively(() -> {
            Chain chain = journal.chain();
            List<Link> doubts = chain.links().stream()
                    .skip(find(chain, id))
                    .filter(Link::isDoubt)
                    .toList();
            journal.update(it -> it.withLinks(
                    it.links().stream().filter(link -> !doubts.contains(link)).toList()));
        });
        compactor.request();
    }

    /// Returns the durable snapshots that [#trustImage] would make intact, newest first. It does not block.
    public List<String> doubted() {
        return journal.chain().links().reversed().stream()
                .takeWhile(link -> link.isDoubt() || !link.isDamaged())
                .dropWhile(link -> !link.isDoubt())
                .flatMap(link -> Stream.ofNullable(link.boundary()))
                .filter(Boundary::durable)
                .map(Boundary::id)
                .toList();
    }

    /// Looks for files that another program has removed, shortened or put back, and updates the damage in [#list].
    /// Removes a redo log that has been idle since the last call.
    public void inspect() throws BlockException {
        if (!journal.chain().files().isEmpty()) {
            journal.exclusively(journal::inspect);
            journal.verifyReturned();
        }
        logged.inspect();
    }

    /// Deletes the files of interrupted transfers and of a lost list. Call it when no snapshot is missing.
    public void deleteLeftovers() throws BlockException {
        for (Segment.Span span : journal.leftovers) {
            journal.exclusively(() -> {
                if (journal.leftovers.remove(span)) {
                    journal.directory.delete(span.fileName());
                }
            });
        }
    }

    /// Makes [#close] keep the redo log, as if the process had been killed.
    public void abandon() {
        logged.abandon();
    }

    /// Closes the journal's files, and leaves the image open.
    @Override
    public void close() throws BlockException {
        compactor.stop();
        if (!journal.isClosed()) {
            logged.close();
        }
        journal.close();
    }
}
