package dev.lockstep.colo.history;

import dev.lockstep.block.Extent;
import dev.lockstep.block.journal.LostClusters;
import dev.lockstep.block.journal.Snapshot;
import dev.lockstep.block.journal.SnapshotDevice;
import dev.lockstep.colo.link.Peer;
import dev.lockstep.colo.machine.Nonce;
import java.io.IOException;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.Semaphore;
import java.util.concurrent.TimeUnit;
import java.util.function.Supplier;
import java.util.stream.Collectors;
import org.jspecify.annotations.Nullable;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/// Periodically inspects a journal's files, deletes its leftovers, and fetches its lost and suspect clusters from the
/// other members. Thread-safe.
public final class JournalUpkeep {
    private static final long INTERVAL_NANOS = TimeUnit.SECONDS.toNanos(2);

    /// Clusters that no member had are requested again after this many rounds.
    private static final int REPAIR_ROUNDS = 15;

    private static final Logger LOG = LoggerFactory.getLogger("lockstep.colo");

    public final SuspectClusters suspects = new SuspectClusters();

    /// Held during a round, and guards `rounds` and `lastNanos`.
    private final Semaphore running = new Semaphore(1);

    private long rounds;
    private long lastNanos = System.nanoTime() - INTERVAL_NANOS;
    private volatile Map<String, List<Extent>> lost = Map.of();

    /// The complete snapshots in the catalog; null until they are known.
    private volatile @Nullable Set<Nonce> wanted;

    public void setWanted(Set<Nonce> ids) {
        wanted = ids;
    }

    /// Returns how much a snapshot lacked in the last round.
    public long lostBytes(String id) {
        return lost.getOrDefault(id, List.of()).stream()
                .mapToLong(Extent::length)
                .sum();
    }

    /// Begins a round if one is due. It does not block.
    void tick(SnapshotDevice device, Supplier<List<Peer>> members) {
        if (!running.tryAcquire()) {
            return;
        }
        if (System.nanoTime() - lastNanos < INTERVAL_NANOS) {
            running.release();
            return;
        }

        Thread.ofVirtual().name("colo-journal-upkeep").start(() -> {
            try {
                run(device, members);
            } catch (IOException | InterruptedException e) {
                LOG.debug("{}: cannot inspect the snapshots: {}", device.description(), e.getMessage());
            } finally {
                lastNanos = System.nanoTime();
                running.release();
            }
        });
    }

    private void run(SnapshotDevice device, Supplier<List<Peer>> members) throws IOException, InterruptedException {
        device.inspect();
        Set<String> intact = device.list().stream()
                .filter(Snapshot::isIntact)
                .map(Snapshot::id)
                .collect(Collectors.toSet());
        Set<Nonce> ids = wanted;
        if (ids != null && ids.stream().map(Nonce::toString).allMatch(intact::contains)) {
            device.deleteLeftovers();
        }
        Map<String, List<Extent>> before = lost;
        lost = intact.isEmpty() ? Map.of() : LostClusters.find(device);
        boolean isDue = ++rounds % REPAIR_ROUNDS == 0;
        if ((!lost.isEmpty() && (isDue || !lost.equals(before)))
                || ((isDue || rounds < REPAIR_ROUNDS) && suspects.remain())) {
            repair(device, members.get());
        }
    }

    /// Fetches the lost and the suspect clusters that the other members have.
    void repair(SnapshotDevice device, List<Peer> members) throws InterruptedException {
        for (Peer member : members) {
            try {
                suspects.replace(device, member);
                while (HistoryTransfer.repair(device, member)) {
                    LOG.info("{}: lost blocks of its snapshots were copied from another member", device.description());
                }
            } catch (IOException e) {
                LOG.debug("{}: cannot repair the snapshots: {}", device.description(), e.getMessage());
            }
        }
    }
}
