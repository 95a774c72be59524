package dev.lockstep.colo.history;

import static dev.lockstep.block.checksum.ChecksumFile.BLOCK_BYTES;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.RangeSet;
import dev.lockstep.block.checksum.ChecksumDevice;
import dev.lockstep.block.journal.Snapshot;
import dev.lockstep.block.journal.SnapshotDevice;
import dev.lockstep.colo.link.Peer;
import java.io.IOException;
import java.util.List;
import java.util.concurrent.Semaphore;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/// The clusters whose before-images a drive may have dropped in a crash, so that the snapshots would show later data.
/// Thread-safe.
///
/// Such a cluster is not saved, although it no longer matches its checksum. An outdated checksum looks the same, so
/// the cluster is not recorded as lost. It is replaced when another member can read it.
public final class SuspectClusters {
    /// Bounds the memory, and the space that the copies take. A drive's write cache is smaller.
    private static final long BYTES_MAX = 512 << 20;

    private static final Logger LOG = LoggerFactory.getLogger("lockstep.colo");

    /// Held during the search and during a replacement. Guards `ranges`, `bytes` and `snapshots`.
    private final Semaphore busy = new Semaphore(1);

    /// Offsets in bytes.
    private final RangeSet ranges = new RangeSet();

    private long bytes;

    /// The IDs of the snapshots from before the crash.
    private List<String> snapshots = List.of();

    private volatile boolean isSearching;

    /// Begins to search the unsettled blocks. Call it once, before the first write.
    void beginSearch(SnapshotDevice device, ChecksumDevice checksums) {
        if (device.list().isEmpty() || !checksums.isUnsettled(0, checksums.size())) {
            return;
        }
        busy.acquireUninterruptibly();
        isSearching = true;
        snapshots = device.list().stream().map(Snapshot::id).toList();
        Thread.ofVirtual().name("colo-suspect-clusters").start(() -> {
            try {
                checksums.evidence().forEachMismatch((offset, length) -> !device.isSaved(offset, length), this::add);
            } catch (BlockException e) {
                LOG.debug(
                        "{}: the search for dropped before-images has ended: {}", device.description(), e.getMessage());
            } finally {
                isSearching = false;
                busy.release();
            }
        });
    }

    private void add(long offset) {
        bytes += BLOCK_BYTES;
        if (bytes <= BYTES_MAX) {
            ranges.add(offset, offset + BLOCK_BYTES);
        }
    }

    /// Whether the old checksums are still needed. It does not block.
    public boolean isSearching() {
        return isSearching;
    }

    /// Waits for the search, and returns whether clusters remain to be replaced.
    boolean remain() throws InterruptedException {
        busy.acquire();
        try {
            return !ranges.isEmpty();
        } finally {
            busy.release();
        }
    }

    /// Waits for the search, and replaces the clusters that a member can read.
    void replace(SnapshotDevice device, Peer member) throws IOException, InterruptedException {
        busy.acquire();
        try {
            // The older snapshots share the clusters with the newest one.
            Snapshot newest = device.list().reversed().stream()
                    .filter(it -> it.isIntact() && snapshots.contains(it.id()))
                    .findFirst()
                    .orElse(null);
            long _ = ranges.remove(newest == null ? 0 : newest.size(), Long.MAX_VALUE);
            if (newest != null && !ranges.isEmpty() && HistoryTransfer.replace(device, member, newest.id(), ranges)) {
                LOG.warn(
                        "{}: blocks of its snapshots did not match their checksums after a crash, and were copied from"
                                + " another member; check the drive",
                        device.description());
            }
        } finally {
            busy.release();
        }
    }
}
