package dev.lockstep.cluster.snapshot.clone;

import dev.lockstep.backup.Delta;
import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.cluster.catalog.VolumeRecord;
import dev.lockstep.cluster.host.LocalHost;
import dev.lockstep.cluster.pool.CloneOverlay;
import dev.lockstep.cluster.pool.Pool;
import dev.lockstep.cluster.snapshot.record.Clone;
import dev.lockstep.cluster.snapshot.record.Snapshot;
import dev.lockstep.colo.disk.ImageLayer;
import java.io.IOException;
import java.util.Map;
import java.util.Optional;
import java.util.concurrent.ConcurrentHashMap;
import java.util.function.Function;
import java.util.function.UnaryOperator;

/// This host's running replicas of clones, by the volume's name. Thread-safe; only a volume's worker opens and
/// closes its entry.
///
/// @hidden
public final class LocalClones implements AutoCloseable {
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

    /// Returns the layer for a replica that is about to start.
    ///
    /// @param reserve see [CloneOverlay]
    public ImageLayer open(VolumeRecord volume, Pool.Replica files, UnaryOperator<BlockDevice> reserve)
            throws IOException {
        Optional<Clone> record = Clone.of(host.view().catalog(), volume);
        if (record.isEmpty()) {
            if (CloneOverlay.isAttached(files)) {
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

    public Optional<LocalClone> find(String volume) {
        return Optional.ofNullable(running.get(volume));
    }

    /// Fails a running replica that depends on a snapshot which is no longer pinned.
    public void check(VolumeRecord volume) throws IOException {
        if (Clone.of(host.view().catalog(), volume).isEmpty()
                && find(volume.name()).filter(LocalClone::isAttached).isPresent()) {
            throw new IOException(ORPHANED);
        }
    }

    public interface Stop {
        void run() throws IOException;
    }

    /// Stops the replica of a volume, whether or not it is a clone's.
    public void stop(String volume, Stop replica) throws IOException {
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
