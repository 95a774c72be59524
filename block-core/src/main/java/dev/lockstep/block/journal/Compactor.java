package dev.lockstep.block.journal;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.bitmap.ClusterBitmap;
import dev.lockstep.block.journal.Chain.Link;
import java.io.IOException;
import java.nio.file.NoSuchFileException;
import java.util.Collections;
import java.util.HashSet;
import java.util.List;
import java.util.Set;
import java.util.concurrent.Executor;
import java.util.concurrent.Semaphore;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.stream.LongStream;
import org.jspecify.annotations.Nullable;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/// Frees the before-images that deleted snapshots have left, and joins small segments. Thread-safe.
///
/// It replaces one segment's worth of data at a time, and does not ask the [SpaceGuard], so it can use a pool's
/// reserve. A merge that fails is deferred until the next pass; the snapshots are correct without it.
///
/// A merge reads only what the remaining snapshots need. It thus removes damage that only deleted ones had.
final class Compactor {
    private static final Logger LOG = LoggerFactory.getLogger(Compactor.class);

    /// A segment is not rewritten to free less than this fraction of it.
    private static final int WASTE_FRACTION = 50;

    /// A segment that needs no merge joins its neighbours if it is below this fraction of a full one.
    private static final int SMALL_FRACTION = 16;

    private final String description;
    private final SnapshotJournal journal;
    private final Executor executor;
    private final AtomicBoolean isRequested = new AtomicBoolean();
    private final Semaphore running = new Semaphore(1, true);
    private volatile boolean isStopped;

    /// The deletions and passes that have been requested and have not ended.
    private final AtomicInteger unfinished = new AtomicInteger();

    /// The snapshots whose epochs need damaged data, so that no merge is tried again. Guarded by `running`.
    private final Set<String> unmergeable = new HashSet<>();

    Compactor(String description, SnapshotJournal journal, Executor executor) {
        this.description = description;
        this.journal = journal;
        this.executor = executor;
    }

    /// Removes a snapshot from the chain, and starts the merge that frees its space.
    void delete(String id) throws BlockException {
        unfinished.incrementAndGet();
        try {
            journal.exclusively(() -> {
                Chain chain = journal.chain();
                if (chain.prepared().contains(id) || chain.indexOf(id) >= 0) {
                    journal.update(it -> it.without(id));
                }
            });
            request();
        } finally {
            unfinished.decrementAndGet();
        }
    }

    boolean isBusy() {
        return unfinished.get() > 0;
    }

    /// Starts a pass in the background if there is anything to do.
    void request() {
        if (journal.chain().links().stream().anyMatch(Link::needsMerge) && !isRequested.getAndSet(true)) {
            unfinished.incrementAndGet();
            executor.execute(this::run);
        }
    }

    /// Waits for the current merge, and prevents later ones.
    void stop() {
        isStopped = true;
        running.acquireUninterruptibly();
        running.release();
    }

    private void run() {
        running.acquireUninterruptibly();
        try {
            isRequested.set(false);
            for (Snapshot snapshot : journal.chain().snapshots()) {
                try {
                    compact(snapshot);
                } catch (BlockException e) {
                    if (e.kind() == BlockException.Kind.CORRUPT) {
                        unmergeable.add(snapshot.id());
                    }
                    LOG.debug("{}: a merge of deleted snapshots is deferred: {}", description, e.getMessage());
                }
            }
        } finally {
            unfinished.decrementAndGet();
            running.release();
        }
    }

    private List<Link> epoch(Snapshot snapshot) {
        Chain chain = journal.chain();
        int first = chain.indexOf(snapshot.id());
        return first < 0 ? List.of() : chain.links().subList(first, chain.epochEnd(first));
    }

    private void compact(Snapshot snapshot) throws BlockException {
        List<Link> links = epoch(snapshot);
        if (links.stream().noneMatch(Link::isDamaged)) {
            unmergeable.remove(snapshot.id());
        }
        if (isStopped || links.stream().noneMatch(Link::needsMerge) || unmergeable.contains(snapshot.id())) {
            return;
        }
        boolean isLast = journal.chain().links().indexOf(links.getLast())
                == journal.chain().links().size() - 1;
        if (isLast) {
            boolean _ = journal.reading(() -> {
                journal.markLastEpoch();
                return true;
            });
        }
        journal.exclusively(() -> journal.trySeal(isLast));
        links = epoch(snapshot).stream()
                .takeWhile(link -> link.segment() instanceof SealedSegment)
                .toList();
        ClusterBitmap earlier = Chain.bitmap(journal.chain().snapshots().stream()
                .mapToLong(Snapshot::size)
                .max()
                .orElse(0));
        Link previous = null;
        for (int from = 0, to; from < links.size() && !isStopped; from = to) {
            to = groupEnd(links, from);
            List<Link> group = links.subList(from, to);
            Link before = previous;
            previous = journal.reading(() -> {
                List<Link> result =
                        group.stream().anyMatch(Link::needsMerge) ? tryMerge(snapshot, before, group, earlier) : group;
                result.forEach(link -> journal.mark(earlier, link.segment()));
                return result.isEmpty() ? before : result.getLast();
            });
        }
    }

    /// Returns the end of the links from `from` on that become one segment.
    private int groupEnd(List<Link> links, int from) {
        long bytes = 0;
        long runs = 0;
        int end = from;
        for (; end < links.size(); end++) {
            Segment segment = links.get(end).segment();
            bytes += segment.bytes();
            runs += segment.runs();
            if (journal.isFull(bytes, runs)
                    || journal.isFull(segment.bytes() * SMALL_FRACTION, (long) segment.runs() * SMALL_FRACTION)) {
                break;
            }
        }
        return Math.max(from + 1, end);
    }

    /// Returns the links that stand for the group afterwards.
    ///
    /// @param before the link before the group in its epoch
    /// @param earlier the clusters of the links before the group
    private List<Link> tryMerge(Snapshot snapshot, @Nullable Link before, List<Link> group, ClusterBitmap earlier)
            throws IOException {
        List<Segment> inputs = group.stream().map(Link::segment).toList();
        Segment merged;

        try {
            long needed = neededClusters(inputs, earlier);
            long present = neededClusters(inputs, new ClusterBitmap(0));
            if (needed == 0 && before != null) {
                merged = null;
            } else if (inputs.size() == 1
                    && !group.getFirst().isDamaged()
                    && present - needed <= present / WASTE_FRACTION) {
                merged = inputs.getFirst();
            } else {
                merged = SegmentMerger.merge(journal.directory, SnapshotJournal.newSpan(), inputs, earlier);
            }
        } catch (NoSuchFileException e) {
            Segment.checkWasRemoved(journal.chain().files(), e);
            throw changed();
        } catch (BlockException e) {
            if (e.kind() != BlockException.Kind.NO_SPACE) {
                throw e;
            }
            LOG.warn(
                    "{}: deleted snapshots keep their space, because there is none for a merge; "
                            + "delete the oldest snapshot, or add space",
                    description);
            return group;
        }
        install(snapshot, before, inputs, merged);
        if (group.stream().anyMatch(Link::isDamaged)) {
            journal.reportDamage();
        }
        return merged == null ? List.of() : List.of(new Link(merged, null, false));
    }

    private static BlockException changed() {
        return new BlockException(BlockException.Kind.GONE, "the snapshots have changed");
    }

    /// Counts the clusters that a merge would keep. A run of zeroes counts as one.
    private static long neededClusters(List<Segment> segments, ClusterBitmap earlier) throws IOException {
        long count = 0;
        for (Segment segment : segments) {
            for (SavedRun run = segment.next(0); run != null; run = segment.next(run.end())) {
                if (run.end() > earlier.size() || !earlier.allSet(run.key(), run.end())) {
                    count += run.isZeroes() ? 1 : run.count() - countSet(earlier, run);
                }
            }
        }
        return count;
    }

    private static long countSet(ClusterBitmap bitmap, SavedRun run) {
        return LongStream.range(run.key(), Math.min(bitmap.size(), run.end()))
                .filter(bitmap::get)
                .count();
    }

    /// Replaces the inputs, unless a deletion or an import has changed their epoch.
    ///
    /// @param merged null if nothing is left of them
    private void install(Snapshot snapshot, @Nullable Link before, List<Segment> inputs, @Nullable Segment merged)
            throws BlockException {
        journal.exclusively(() -> {
            Chain chain = journal.chain();
            int at = Collections.indexOfSubList(chain.files(), inputs);
            if (at < 0
                    || (before != null && (at == 0 || chain.links().get(at - 1).number() != before.number()))) {
                if (merged != null && !inputs.contains(merged)) {
                    journal.delete(merged);
                }
                throw changed();
            }
            Link first = chain.links().get(at);
            // If the epoch's own snapshot has been deleted meanwhile, the next pass compares with the older segments.
            boolean needsMerge = chain.indexOf(snapshot.id()) < 0;
            List<Link> fresh = merged == null ? List.of() : List.of(new Link(merged, first.boundary(), needsMerge));
            journal.update(it -> it.replace(at, at + inputs.size(), fresh));
        });
    }
}
