package dev.lockstep.cluster.snapshot.clone;

import dev.lockstep.block.BlockException;
import dev.lockstep.cluster.catalog.CatalogEdit;
import dev.lockstep.cluster.catalog.ClusterView;
import dev.lockstep.cluster.catalog.VolumeRecord;
import dev.lockstep.cluster.host.LocalHost;
import dev.lockstep.cluster.pool.CloneOverlay;
import dev.lockstep.cluster.snapshot.record.Clone;
import dev.lockstep.runtime.Loop;
import dev.lockstep.runtime.Task;
import dev.lockstep.runtime.Time;
import java.io.IOException;
import java.time.Duration;
import java.util.Optional;
import java.util.concurrent.Semaphore;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/// Copies the snapshot into this host's replica of a clone, during one run of that replica. Thread-safe.
final class LocalClone implements AutoCloseable {
    private static final Duration INTERVAL = Duration.ofMillis(100);

    /// How long a replica that stops may still read the snapshot.
    private static final Duration STOP_GRACE = Duration.ofSeconds(2);

    private static final Logger LOG = LoggerFactory.getLogger("lockstep.cluster");

    private final LocalHost host;
    private final VolumeRecord volume;
    private final String source;
    private final CloneOverlay overlay;
    private final Loop loop;

    /// Lets one thread at a time attach the overlay.
    private final Semaphore attaching = new Semaphore(1);

    LocalClone(LocalHost host, VolumeRecord volume, Clone clone, CloneOverlay overlay) {
        this.host = host;
        this.volume = volume;
        this.overlay = overlay;
        source = clone.source().fullName();
        loop = new Loop(volume.name(), this::step);
    }

    boolean isAttached() {
        return overlay.isAttached();
    }

    /// Begins to copy, after the replica has started.
    void start() {

        loop.start();
    }

    /// Makes the replica of a volume that is being created read as the snapshot.
    void attach() throws IOException, InterruptedException {
        attaching.acquire();
        try {
            if (!isBeingCreated()) {
                throw new IOException("the volume is no longer being created");
            }
            overlay.attach();
        } finally {
            attaching.release();
        }
    }

    private boolean isBeingCreated() {
        return host.view().catalog().current(volume).map(VolumeRecord::origin).isPresent();
    }

    private Duration step() throws IOException, InterruptedException {
        if (isBeingCreated()) {
            return INTERVAL;
        }
        if (overlay.isAttached()) {
            if (host.pool().requireDrive(volume).space().copyBytes() == 0) {
                throw new IOException("its pool has no space; add space, or run `lockstep volume move`");
            }
            if (!overlay.fill(host.nodes()::awaitRebuildLimit)) {
                return Duration.ZERO;
            }
            overlay.detach();
            LOG.info("{}: the replica no longer depends on {}", volume.name(), source);
        }
        ClusterView _ = host.store()
                .update(view -> Clone.of(view.catalog(), volume)
                        .map(it -> it.filledOn(host.name()))
                        .orElseGet(CatalogEdit::new));
        return Loop.UNTIL_WOKEN;
    }

    /// Describes the copy for the status; empty if it is complete.
    Optional<String> progress() {
        String obstacle = overlay.obstacle() != null ? overlay.obstacle() : loop.fault();
        return Optional.of("%d %% of %s is copied%s"
                        .formatted(
                                overlay.filledBytes() / Math.ceilDiv(volume.sizeBytes(), 100),
                                source,
                                obstacle == null ? "" : ", and the rest waits: " + obstacle))
                .filter(_ -> overlay.isAttached());
    }

    /// Ends the copy before the replica stops. It does not block.
    void stop() {
        loop.stop();
        Task<?> _ = Task.run(volume.name(), () -> {
            Time.sleep(STOP_GRACE);
            overlay.closeSnapshot();
        });
    }

    /// Closes the overlay after the replica has stopped.
    @Override
    public void close() {
        try (overlay;
                loop) {
            overlay.closeSnapshot();
        } catch (BlockException e) {
            LOG.warn("{}: {}", volume.name(), e.getMessage());
        }
    }
}
