package dev.lockstep.block.journal;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.IoAction;
import dev.lockstep.block.IoCall;
import dev.lockstep.block.bitmap.ClusterBitmap;
import dev.lockstep.block.file.IoPool;
import dev.lockstep.block.journal.Chain.Boundary;
import dev.lockstep.block.journal.Chain.Link;
import dev.lockstep.block.journal.Segment.Span;
import java.io.IOException;
import java.io.UncheckedIOException;
import java.nio.file.NoSuchFileException;
import java.util.List;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.Semaphore;
import java.util.concurrent.ThreadLocalRandom;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.concurrent.atomic.AtomicReference;
import java.util.function.UnaryOperator;
import java.util.stream.Collectors;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/// The files of an image's snapshots, and every change to their [Chain]. Thread-safe.
///
/// Changes run one at a time in [#exclusively], and are stored before they are visible. Only [#cut] runs beside them:
/// it turns the first spare into the last link, which leaves the stored list as it is.
final class SnapshotJournal {
    private static final Logger LOG = LoggerFactory.getLogger(SnapshotJournal.class);

    /// The size at which a new segment begins. It bounds the space that a merge needs, and limits the index of the
    /// open segment to 32 Ki runs, which take 0.8 MiB of heap.
    static final long SEGMENT_BYTES = 128 << 20;

    final SegmentDirectory directory;

    /// The segment files outside the chain that may still be of use: those of an interrupted transfer or of a lost
    /// list.
    final Set<Span> leftovers = ConcurrentHashMap.newKeySet();

    private final String description;
    private final long segmentBytes;
    private final Runnable onDamage;
    final SegmentList list;
    final RedoLog log;
    final LoggedTail loggedTail = new LoggedTail(this);
    private final AtomicReference<Chain> chain = new AtomicReference<>(Chain.EMPTY);
    private final Semaphore changing = new Semaphore(1, true);

    /// Reads of segments can block, so they run on platform threads. Changes have a pool of their own.
    private final IoPool reads = new IoPool();

    private final IoPool changes = new IoPool();

    /// Sealed segments stay open while this is above 0.
    private final AtomicInteger readers = new AtomicInteger();

    private volatile boolean isClosed;

    /// @param description names the image in messages
    SnapshotJournal(String description, SegmentDirectory directory, long segmentBytes, Runnable onDamage) {
        this.description = description;
        this.directory = directory;
        this.segmentBytes = segmentBytes;
        this.onDamage = onDamage;
        list = new SegmentList(directory);
        log = new RedoLog(directory);
    }

    /// Opens the stored chain, and notes the other segment files as [#leftovers]. Returns whether it has a list.
    boolean load(long listNumber) throws IOException {
        List<String> names = directory.namesIfPresent();
        List<Span> files = names.stream()
                .flatMap(name -> Stream.ofNullable(Span.parse(name)))
                .toList();
        List<Link> links = list.load(!files.isEmpty(), listNumber);
        if (links == null && files.size() > 1) {
            LOG.warn(
                    "{}: the snapshots on this replica cannot be read, because their list is missing or damaged",
                    description);
        }
        Chain loaded = Chain.of(links == null ? List.of() : links);
        chain.set(loaded);
        if (list.isOutdated()) {
            distrustImage();
        }
        if (links != null && !list.isRedundant()) {
            // The newer copy may not be durable yet.
            list.store(chain());
        }
        Set<Span> used = loaded.files().stream().map(Segment::span).collect(Collectors.toSet());
        for (Link link : links == null ? List.<Link>of() : links) {
            if (!used.contains(link.segment().span())) {
                delete(link.segment());
            }
        }
        files.stream().filter(span -> !used.contains(span)).forEach(leftovers::add);
        trySeal(true);
        markLastEpoch();
        closeFiles(chain());
        return links != null;
    }

    /// Ends the chain with an [UnreadableSegment#doubt]. Call it in [#exclusively].
    void distrustImage() throws IOException {
        List<Link> links = chain().links();
        if (!links.isEmpty() && !links.getLast().isDoubt()) {
            List<Link> doubt = List.of(new Link(UnreadableSegment.doubt(newSpan()), null, false));
            update(it -> it.replace(links.size(), links.size(), doubt));
        }
    }

    /// Marks the segments whose files are missing or too short, stores all damage, and restores a missing list. Call it
    /// in [#exclusively].
    void inspect() throws IOException {
        Set<String> names = Set.copyOf(directory.namesIfPresent());
        List<Segment> files = chain().files();
        boolean hasChanged = !files.isEmpty() && !names.containsAll(SegmentList.FILES);
        for (Segment segment : files) {
            boolean isMissing = !names.contains(segment.span().fileName());
            if (!segment.isDamaged()
                    && (isMissing || directory.size(segment.span().fileName()) < segment.bytes())) {
                BlockException damage = segment.markDamaged(isMissing ? Segment.MISSING : "it is truncated");
                LOG.warn("{}: in its snapshots, {}", description, damage.getMessage());
                hasChanged = true;
            }
        }
        if (hasChanged || !list.hasDamageOf(chain())) {
            onDamage.run();
            update(UnaryOperator.identity());
        }
    }

    /// Verifies the sealed segments that were missing, or were damaged before the start, and may have been put back.
    void verifyReturned() throws BlockException {
        for (Link link : chain().links()) {
            Damage damage = link.segment() instanceof SealedSegment sealed ? sealed.damage() : null;
            if (damage != null
                    && Set.of(Segment.MISSING, SegmentList.FAILED_EARLIER).contains(damage.problem())
                    && blocking(directory::namesIfPresent)
                            .contains(link.segment().span().fileName())) {
                verify(link.number());
            }
        }
    }

    Chain chain() {
        return chain.get();
    }

    boolean isClosed() {
        return isClosed;
    }

    /// Whether segments of this total size are as large as one should be.
    boolean isFull(long bytes, long runs) {
        return bytes >= segmentBytes || runs >= segmentBytes / SavedRun.CLUSTER_BYTES;
    }

    /// Runs a task while no other one changes the chain or writes to its segments.
    void exclusively(IoAction<IOException> task) throws BlockException {
        changing.acquireUninterruptibly();
        try {
            if (isClosed) {
                throw new BlockException(Kind.GONE, description + ": the snapshots are closed");
            }
            this.<@Nullable Void>call(changes, () -> {
                task.run();
                return null;
            });
        } finally {
            changing.release();
        }
    }

    /// Runs work that reads segments, and repeats it if one of them is merged or deleted meanwhile.
    <T extends @Nullable Object> T reading(IoCall<T, IOException> work) throws BlockException {
        addReader();
        try {
            return call(reads, () -> {
                while (true) {
                    try {
                        return work.run();
                    } catch (NoSuchFileException e) {
                        Segment.checkWasRemoved(chain().files(), e);
                    }
                    if (isClosed) {
                        throw new BlockException(Kind.GONE, description + ": the snapshots are closed");
                    }
                }
            });
        } catch (BlockException e) {
            if (e.kind() == Kind.CORRUPT) {
                onDamage.run();
            }
            throw e;
        } finally {
            removeReader();
        }
    }

    /// Runs work on files that are not part of the chain.
    <T extends @Nullable Object> T blocking(IoCall<T, IOException> work) throws BlockException {
        return call(reads, work);
    }

    private <T extends @Nullable Object> T call(IoPool pool, IoCall<T, IOException> work) throws BlockException {
        return pool.call(() -> {
            try {
                return work.run();
            } catch (BlockException e) {
                throw e;
            } catch (IOException | UncheckedIOException e) {
                Kind kind = String.valueOf(e.getMessage()).contains("No space left") ? Kind.NO_SPACE : Kind.IO;
                throw new BlockException(kind, "%s: cannot access the snapshots: %s".formatted(description, e), e);
            }
        });
    }

    void addReader() {
        readers.incrementAndGet();
    }

    void removeReader() {
        if (readers.decrementAndGet() == 0) {
            closeFiles(chain());
        }
    }

    private static void closeFiles(Chain old) {
        for (Link link : old.links()) {
            if (link.segment() instanceof SealedSegment sealed) {
                sealed.closeFile();
            }
        }
    }

    /// Reports to the owner that [Chain#snapshots] may show other damage.
    void reportDamage() {
        onDamage.run();
    }

    /// Reads a segment's whole file, if it is still in the chain, and stores whether it is damaged.
    void verify(long number) throws BlockException {
        boolean hasChanged = reading(() -> {
            Segment segment = chain().segment(number);
            if (segment == null) {
                return false;
            }
            boolean wasDamaged = segment.isDamaged();
            try {
                directory.evict(segment.span().fileName());
                segment.verify();
                directory.evict(segment.span().fileName());
            } catch (NoSuchFileException _) {
                BlockException _ = segment.markDamaged(Segment.MISSING);
            }
            Damage damage = segment.damage();
            if (damage != null && chain().segment(number) != null) {
                LOG.warn("{}: in its snapshots, {}", description, damage.message());
            }
            return wasDamaged || segment.isDamaged();
        });
        if (hasChanged) {
            onDamage.run();
            exclusively(() -> update(UnaryOperator.identity()));
        }
    }

    /// Returns an unused segment number. Numbers are random, so that one never stands for two different files.
    static Span newSpan() {
        return Span.of(ThreadLocalRandom.current().nextLong(Long.MAX_VALUE));
    }

    /// Stores and applies a change, and deletes the segments that it removes. Call it in [#exclusively].
    ///
    /// @param change is applied several times, and must commute with a cut
    void update(UnaryOperator<Chain> change) throws IOException {
        list.store(change.apply(chain()));
        Chain before = chain.getAndUpdate(change);
        Set<Span> used = chain().files().stream().map(Segment::span).collect(Collectors.toSet());
        for (Segment segment : before.files()) {
            if (!used.contains(segment.span())) {
                delete(segment);
            }
        }
    }

    /// Deletes the file of a segment that the stored list does not need. If that fails, the next start deletes it.
    void delete(Segment segment) {
        try {
            if (segment instanceof OpenSegment open) {
                open.close();
            }
            directory.delete(segment.span().fileName());
        } catch (IOException e) {
            LOG.warn("{}: cannot delete a segment of its snapshots: {}", description, e.toString());
        }
        if (segment instanceof SealedSegment sealed) {
            sealed.forget();
        }
    }

    /// Reserves a segment for a snapshot. Call it in [#exclusively].
    void prepare(String id) throws IOException {
        Chain now = chain();
        if (!now.prepared().contains(id) && now.indexOf(id) < 0) {
            if (now.files().isEmpty()) {
                directory.make();
            }
            addSpare();
            chain.updateAndGet(it -> it.withPrepared(id, true));
        }
    }

    /// Ensures that there is a spare which is not reserved.
    private void addSpare() throws IOException {
        inspect();
        Chain now = chain();
        if (now.spares().size() > now.prepared().size()) {
            return;
        }
        Span span = newSpan();
        OpenSegment spare;
        try {
            spare = OpenSegment.create(directory, span, null, 0);
        } catch (IOException e) {
            directory.delete(span.fileName());
            throw e;
        }
        try {
            update(it -> it.withSpare(spare));
        } catch (IOException e) {
            // One copy of the list may name the file, so it stays.
            spare.close();
            throw e;
        }
    }

    /// Begins a prepared snapshot without I/O, and returns whether the snapshot exists.
    boolean cut(String id, long size) {
        return chain.updateAndGet(it -> it.prepared().contains(id)
                                ? it.withPrepared(id, false).advance(new Boundary(id, size, false))
                                : it)
                        .indexOf(id)
                >= 0;
    }

    /// Stores before-images durably in the last segment, and marks them as saved. Call it in [#exclusively].
    void append(List<JournalEntry> entries) throws IOException {
        loggedTail.sync();
        append(entries, false);
    }

    /// @param isRetry whether the last segment has just failed a write
    private void append(List<JournalEntry> entries, boolean isRetry) throws IOException {
        Chain now = chain();
        if (now.links().isEmpty()) {
            return;
        }
        if (!(now.links().getLast().segment() instanceof OpenSegment tail)
                || isRetry
                || !tail.isWritable()
                || isFull(tail.bytes(), tail.runs())) {
            boolean _ = seal(true);
            addSpare();
            now = chain.updateAndGet(it -> it.advance(null));
        }
        OpenSegment last = (OpenSegment) now.links().getLast().segment();
        try {
            last.append(entries);
        } catch (BlockException e) {
            // The loss of the file costs this copy of the snapshots, and not the client's write.
            inspect();
            // So does a bad sector, which fails a write to a part of its page.
            boolean mayBeBadSector = e.kind() == Kind.IO && last.isWritable() && !isRetry;
            if (!last.isDamaged() && !mayBeBadSector) {
                throw e;
            }
            append(entries, true);
            if (mayBeBadSector && chain().files().contains(last)) {
                // The drive works, but this file could not be sealed.
                markUnwritable(last);
                inspect();
            }
            return;
        }
        for (JournalEntry entry : entries) {
            mark(now.saved(), entry.number(), entry.number() + entry.count());
        }
    }

    void markUnwritable(OpenSegment segment) {
        BlockException damage = segment.markDamaged("the drive cannot write at its end");
        LOG.warn("{}: in its snapshots, {}", description, damage.getMessage());
    }

    /// Seals open segments in memory; the next store records that. One that cannot be sealed stays readable, and is
    /// tried again by the next call. Call it in [#exclusively].
    ///
    /// @param includesLast whether the last link is sealed too, so that the next save begins a segment
    /// @return whether any was sealed
    boolean seal(boolean includesLast) {
        List<Link> links = chain().links();
        boolean any = false;
        for (Link link : links.subList(0, Math.max(0, links.size() - (includesLast ? 0 : 1)))) {
            if (link.segment() instanceof OpenSegment open) {
                try {
                    loggedTail.sync();
                    SealedSegment sealed = open.seal(true);
                    chain.updateAndGet(
                            it -> it.mapLinks(each -> each.number() == link.number() ? each.with(sealed) : each));
                    any = true;
                } catch (IOException e) {
                    LOG.debug("{}: cannot seal a segment: {}", description, e.toString());
                }
            }
        }
        return any;
    }

    /// Seals open segments like [#seal], and stores that if possible.
    void trySeal(boolean includesLast) {
        try {
            if (seal(includesLast)) {
                update(UnaryOperator.identity());
            }
        } catch (IOException e) {
            LOG.debug("{}: cannot store the list of segments: {}", description, e.toString());
        }
    }

    /// Marks the clusters of the last epoch as saved.
    void markLastEpoch() {
        Chain now = chain();
        if (!now.links().isEmpty()) {
            int end = now.links().size();
            now.segments(now.epochStart(end - 1), end).forEach(segment -> mark(now.saved(), segment));
        }
    }

    /// Sets the bits of a segment's clusters. Those that cannot be read stay clear, and are merely saved again.
    void mark(ClusterBitmap bitmap, Segment segment) {
        try {
            for (SavedRun run = segment.next(0); run != null; run = segment.next(run.end())) {
                mark(bitmap, run.key(), run.end());
            }
        } catch (IOException | UncheckedIOException e) {
            LOG.debug("{}: cannot read the index of a segment: {}", description, e.toString());
        }
    }

    static void mark(ClusterBitmap bitmap, long from, long to) {
        long end = Math.clamp(to, 0, bitmap.size());
        long _ = bitmap.set(Math.clamp(from, 0, end), end);
    }

    /// Seals and closes the files. Later changes and reads fail.
    void close() throws BlockException {
        if (isClosed) {
            return;
        }
        exclusively(() -> {
            isClosed = true;
            log.close();
            trySeal(true);
            closeFiles(chain());
            for (Segment segment : chain().files()) {
                if (segment instanceof OpenSegment open) {
                    open.close();
                }
            }
        });
    }
}
