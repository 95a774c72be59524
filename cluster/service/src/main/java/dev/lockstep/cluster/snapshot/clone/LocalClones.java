package dev.lockstep.cluster.snapshot.clone;

import dev.lockstep.backup.Delta;
import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.IoAction;
import dev.lockstep.cluster.catalog.Catalog;
import dev.lockstep.cluster.catalog.ClusterView;
import dev.lockstep.cluster.catalog.VolumeRecord;
import dev.lockstep.cluster.host.LocalHost;
import dev.lockstep.cluster.pool.CloneOverlay;
import dev.lockstep.cluster.pool.Pool;
import dev.lockstep.cluster.snapshot.record.Clone;
import dev.lockstep.cluster.snapshot.record.Snapshot;
import dev.lockstep.cluster.volume.replica.ReplicaOverlays;
import dev.lockstep.colo.node.ImageLayer;
import dev.lockstep.runtime.Loop;
import dev.lockstep.runtime.Task;
import java.io.IOException;
import java.time.Duration;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.function.Function;
import java.util.function.UnaryOperator;
import java.util.stream.Collectors;

/// This host's running replicas of clones, by the volume's name. Thread-safe; only a volume's worker opens and
/// closes its entry.
public final class LocalClones implements ReplicaOverlays, AutoCloseable {
    private static final String ORPHANED =
            "it is an incomplete copy of a snapshot, and the volume has continued without it";

    private final LocalHost host;
    private final Function<Snapshot, BlockDevice> snapshots;
    private final Map<String, LocalClone> running = new ConcurrentHashMap<>();

    /// @param snapshots opens a snapshot without blocking
    public LocalClones(LocalHost host, Function<Snapshot, BlockDevice> snapshots) {
        this.host = host;
        this.snapshots = snapshots;
    }

    @Override
    public Set<String> sources(Catalog catalog) {
        return catalog.volumes().values().stream()
                .flatMap(it -> Clone.of(catalog, it).stream())
                .map(it -> it.source().volumeId())
                .collect(Collectors.toSet());
    }

    @Override
    public ImageLayer open(VolumeRecord volume, Pool.Replica files, UnaryOperator<BlockDevice> reserve)
            throws IOException, InterruptedException {
        Optional<Clone> record = Clone.of(host.view().catalog(), volume);
        if (record.isEmpty()) {
            if (Task.onDisk(() -> CloneOverlay.isAttached(files)).await()) {
                throw new IOException(ORPHANED);
            }
            return ImageLayer.NONE;
        }
        CloneOverlay overlay =
                new CloneOverlay(files, snapshots.apply(record.get().source()), reserve);
        running.put(volume.name(), new LocalClone(host, volume, record.get(), overlay));
        return overlay;
    }

    /// Returns how much each replica of a clone copies from its snapshot; 0 if no copy of it can be read now. The
    /// clone then waits for one, and only the pool's reserve limits its writes.
    long dataBytes(Snapshot source) {
        try (BlockDevice snapshot = snapshots.apply(source)) {
            return Delta.allocatedBytes(snapshot, 0);
        } catch (BlockException _) {
            return 0;
        }
    }

    Optional<LocalClone> find(String volume) {
        return Optional.ofNullable(running.get(volume));
    }

    @Override
    public void start(String volume) {
        find(volume).ifPresent(LocalClone::start);
    }

    @Override
    public boolean isAttached(String volume) {
        return find(volume).filter(LocalClone::isAttached).isPresent();
    }

    @Override
    public Optional<String> progress(String volume) {
        return find(volume).flatMap(LocalClone::progress);
    }

    @Override
    public void check(VolumeRecord volume) throws IOException {
        if (Clone.of(host.view().catalog(), volume).isEmpty() && isAttached(volume.name())) {
            throw new IOException(ORPHANED);
        }
    }

    @Override
    public void stop(String volume, IoAction<IOException> replica) throws IOException {
        LocalClone clone = running.remove(volume);
        if (clone == null) {
            replica.run();
            return;
        }
        try (clone) {
            clone.stop();
            replica.run();
        }
    }

    /// Unpins the sources of independent and deleted clones, if this host plans. It is the step of a [Loop].
    public Duration releaseSources() throws IOException, InterruptedException {
        ClusterView view = host.view();
        if (view.isCurrent()
                && view.planner().equals(Optional.of(host.name()))
                && !Clone.release(view).changes().isEmpty()) {
            ClusterView _ = host.store().update(Clone::release);
        }
        return Loop.UNTIL_WOKEN;
    }

    /// Ends all copies, before the host's replicas stop.
    public void stopAll() {
        running.values().forEach(LocalClone::stop);
    }

    /// Closes the overlays, after the host's replicas have stopped.
    @Override
    public void close() {
        running.values().forEach(LocalClone::close);
    }
}
