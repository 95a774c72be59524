package dev.lockstep.block.qcow2.table;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.format.HostFile;
import dev.lockstep.block.qcow2.layout.Geometry;
import java.time.Duration;
import java.util.ArrayDeque;
import java.util.Deque;
import java.util.List;
import java.util.Set;
import java.util.concurrent.ConcurrentLinkedDeque;
import java.util.concurrent.atomic.AtomicLong;

/// Decrements refcounts, and discards clusters that become free.
///
/// A cluster is first *unmapped* in memory, then *retired* by the commit that makes this durable, and *freed* when
/// the requests that could still use it have ended. Only the running commit retires and frees such clusters.
final class FreeSpace {
    /// A commit is due when an eighth of the file waits for one to become free, within these bounds.
    private static final long BACKLOG_BYTES_MIN = 1 << 20;

    private static final long BACKLOG_BYTES_MAX = 256 << 20;

    /// How long a request without space waits for older requests, which may hang or depend on it.
    private static final Duration QUIET_TIMEOUT = Duration.ofSeconds(5);

    private final HostFile file;
    private final Geometry geometry;
    private final Refcounts refcounts;
    private final Set<Freed> discarded;
    private final Epochs epochs;
    private final Deque<Retired> retired = new ConcurrentLinkedDeque<>();

    /// The numbers of clusters unmapped, and of those freed, since the image was opened.
    private final AtomicLong unmapped = new AtomicLong();

    private final AtomicLong freed = new AtomicLong();

    /// The bytes that the next commit may make reusable.
    private final AtomicLong backlog = new AtomicLong();

    private record Retired(Deque<Unmapped> ranges, Epochs.Epoch epoch) {}

    /// @param discarded the reasons for which freed clusters are discarded in the file
    FreeSpace(HostFile file, Geometry geometry, Refcounts refcounts, Epochs epochs, Set<Freed> discarded) {
        this.epochs = epochs;
        this.file = file;
        this.geometry = geometry;
        this.refcounts = refcounts;
        this.discarded = Set.copyOf(discarded);
    }

    /// Counts clusters that have lost a reference in memory.
    ///
    /// @param reusable false if they are known to keep another one
    void unmapped(long clusters, boolean reusable) {
        unmapped.addAndGet(clusters);
        if (reusable) {
            backlog.addAndGet(clusters << geometry.clusterBits());
        }
    }

    /// Returns whether enough space waits for a commit to justify its syncs.
    boolean isCommitDue() {
        long bytes = backlog.get();
        return bytes >= BACKLOG_BYTES_MIN && bytes >= Math.min(file.size() / 8, BACKLOG_BYTES_MAX);
    }

    void beginCommit() {
        backlog.set(0);
    }

    long freedClusters() {
        return freed.get();
    }

    /// Returns whether some unmapped clusters have not been freed.
    boolean hasUnmapped() {
        return freed.get() < unmapped.get();
    }

    /// Queues clusters whose unmapping is durable.
    void retire(List<Unmapped> ranges) {
        if (!ranges.isEmpty()) {
            retired.add(new Retired(new ArrayDeque<>(ranges), epochs.next()));
        }
    }

    boolean hasRetired() {
        return !retired.isEmpty();
    }

    /// Waits for the requests that may use retired clusters, and returns whether they have ended.
    boolean awaitRetired() {
        return List.copyOf(retired).stream().allMatch(each -> each.epoch().awaitQuiet(QUIET_TIMEOUT));
    }

    /// Frees the retired clusters that are not in use. Epochs are processed in order, because a request from an
    /// earlier epoch may use a cluster unmapped in a later one.
    void freeRetired() throws BlockException {
        while (hasRetired() && retired.getFirst().epoch().isQuiet()) {
            Deque<Unmapped> ranges = retired.getFirst().ranges();
            while (!ranges.isEmpty()) {
                if (!freeSome(ranges)) {
                    return;
                }
            }
            retired.removeFirst();
        }
    }

    /// Frees the clusters covered by the first one's refcount block. If that cannot be read or reserved, they are
    /// left for the next commit.
    ///
    /// @return false if there is no space for the block
    private boolean freeSome(Deque<Unmapped> ranges) throws BlockException {
        HostRange range = ranges.getFirst().range();
        Freed why = ranges.getFirst().why();
        long counted = geometry.refcountsPerBlock() - range.cluster() % geometry.refcountsPerBlock();
        HostRange part = new HostRange(range.cluster(), Math.min(counted, range.count()));
        discard(part, why);
        try {
            refcounts.reserveBlocks(part);
        } catch (BlockException e) {
            if (e.kind() == BlockException.Kind.NO_SPACE) {
                return false;
            }
            throw e;
        }
        ranges.removeFirst();
        if (part.end() < range.end()) {
            ranges.addFirst(new Unmapped(new HostRange(part.end(), range.end() - part.end()), why));
        }
        refcounts.release(part);
        freed.addAndGet(part.count());
        return true;
    }

    /// Removes one reference from each cluster. The references must already be durably gone.
    void free(HostRange range, Freed why) throws BlockException {
        discard(range, why);
        refcounts.release(range);
    }

    private void discard(HostRange range, Freed why) throws BlockException {
        if (!discarded.contains(why)) {
            return;
        }
        for (long cluster = range.cluster(); cluster < range.end(); ) {
            long first = cluster;
            while (cluster < range.end() && refcounts.isLeaving(cluster)) {
                cluster++;
            }
            long start = first << geometry.clusterBits();
            long end = Math.min(cluster << geometry.clusterBits(), file.size());
            if (start < end) {
                file.release(start, end - start);
            }
            cluster++;
        }
    }
}
