package dev.lockstep.cluster.host;

import dev.lockstep.cluster.catalog.Catalog;
import dev.lockstep.cluster.catalog.CatalogEdit;
import dev.lockstep.cluster.catalog.ClusterView;
import dev.lockstep.cluster.catalog.DriveRecord;
import dev.lockstep.cluster.catalog.ReplicaDrive;
import dev.lockstep.cluster.catalog.VolumeRecord;
import dev.lockstep.cluster.event.ClusterEvent;
import dev.lockstep.cluster.pool.RepairRecord;
import dev.lockstep.runtime.Backoff;
import dev.lockstep.runtime.Deadline;
import dev.lockstep.runtime.Loop;
import java.io.IOException;
import java.time.Duration;
import java.util.LinkedHashMap;
import java.util.Map;
import java.util.TreeMap;
import java.util.concurrent.ConcurrentSkipListMap;

/// Adds the repairs of this host's replicas to the [RepairRecord] of their drives, and records an event for each
/// volume. Thread-safe.
///
/// The first repair is stored at once. While more follow, the interval grows, so that a failing drive floods neither
/// etcd nor the events. During an outage of etcd the counts wait in memory.
public final class RepairCounter implements Loop.Step {
    private static final Duration INTERVAL = Duration.ofSeconds(1);

    private final LocalHost host;

    /// The blocks that the catalog does not count yet, by the name of their volume.
    private final Map<String, Long> pending = new ConcurrentSkipListMap<>();

    // Used only by the loop.
    private final Backoff pauses = new Backoff(INTERVAL, Duration.ofSeconds(30));
    private Deadline nextStore = Deadline.after(Duration.ZERO);

    RepairCounter(LocalHost host) {
        this.host = host;
    }

    /// Counts repaired blocks. It does not block.
    public void add(String volume, long blocks) {
        pending.merge(volume, blocks, Long::sum);
    }

    @Override
    public Duration run() throws IOException, InterruptedException {
        if (!nextStore.hasPassed() || !host.view().isCurrent()) {
            return INTERVAL;
        }
        Map<String, Long> taken = new TreeMap<>(pending);
        if (taken.isEmpty()) {
            pauses.reset();
            return INTERVAL;
        }
        ClusterView _ = host.store().update(view -> count(view.catalog(), taken));
        taken.forEach((volume, blocks) -> {
            add(volume, -blocks);
            pending.remove(volume, 0L);
            host.record(ClusterEvent.of(
                            "repair",
                            "repaired %d damaged %s on %s; check its disk"
                                    .formatted(blocks, blocks == 1 ? "block" : "blocks", host.name()))
                    .onVolume(volume));
        });
        nextStore = Deadline.after(pauses.next());
        return INTERVAL;
    }

    /// Omits a replica that has left a host with several drives, because its drive is no longer known.
    private CatalogEdit count(Catalog catalog, Map<String, Long> repaired) {
        Map<DriveRecord, Long> sums = new LinkedHashMap<>();
        repaired.forEach((name, blocks) -> {
            VolumeRecord volume = catalog.volumes().get(name);
            ReplicaDrive.byId(catalog, host.name(), volume == null ? "" : volume.id())
                    .ifPresent(drive -> sums.merge(drive, blocks, Long::sum));
        });
        CatalogEdit edit = new CatalogEdit();
        sums.forEach((drive, sum) -> edit.put(
                RepairRecord.key(drive), RepairRecord.of(catalog, drive).plus(sum)));
        return edit;
    }
}
