package dev.lockstep.colo.disk;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.file.IoPool;
import dev.lockstep.colo.Disks;
import dev.lockstep.colo.machine.DiskState;
import dev.lockstep.colo.machine.Event;
import dev.lockstep.colo.machine.ReplicaState;
import dev.lockstep.colo.machine.Role;
import dev.lockstep.colo.store.DiskMarks;
import dev.lockstep.colo.store.StateFile;
import java.io.IOException;
import java.util.Optional;
import java.util.concurrent.Semaphore;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicReference;
import java.util.function.Consumer;
import org.jspecify.annotations.Nullable;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/// Tracks the loss of data from a node's images, from its detection until a resync has repaired it. Thread-safe.
///
/// Unlike a failed request, damage does not end when the disk works again. It is recorded in the state file before an
/// image is extended or replaced, because the missing data then reads as zeroes.
public final class DiskDamage {
    private static final long INSPECTION_NANOS = TimeUnit.SECONDS.toNanos(5);
    private static final Logger LOG = LoggerFactory.getLogger("lockstep.colo");

    private final Disks disks;
    private final PairNodes nodes;
    private final StateFile stateFile;
    private final Consumer<Event> post;

    /// Held while the images are inspected or restored.
    private final Semaphore busy = new Semaphore(1);

    /// The first damage that was found in the open images.
    private final AtomicReference<@Nullable String> pending = new AtomicReference<>();

    /// The last damage, until the disk is up to date again.
    private volatile @Nullable String unrepaired;

    /// Used only by the actor's thread.
    private long inspectedNanos = System.nanoTime();

    /// Examines the images at the start, before the stored state is used.
    public DiskDamage(Disks disks, PairNodes nodes, StateFile stateFile, Consumer<Event> post) throws IOException {
        this.disks = disks;
        this.nodes = nodes;
        this.stateFile = stateFile;
        this.post = post;
        Optional<String> corruption = nodes.findCorruption(stateFile.record().isPresent());
        if (corruption.isPresent()) {
            LOG.error("{}; it is not served until a resync has repaired it", corruption.get());
            stateFile.markDamaged(corruption.get());
        }
        unrepaired = stateFile.damage().orElse(null);
    }

    /// Returns the damage of the images that are open now.
    public Optional<String> pending() {
        return Optional.ofNullable(pending.get());
    }

    /// Returns the damage that no resync has repaired yet.
    public Optional<String> unrepaired() {
        return Optional.ofNullable(unrepaired).or(this::pending);
    }

    /// Reports damage to the state machine.
    void report(String reason) {
        if (pending.compareAndSet(null, reason)) {
            unrepaired = null;
            LOG.error("{}: the disk is damaged: {}", nodes.pair(), reason);
        }
        post.accept(new Event.DiskDamaged(reason));
    }

    /// Receives the state at each tick of the clock. It also begins the inspections, which find damage that no request
    /// has met.
    public void update(ReplicaState node) {
        if (pending.get() != null) {
            return;
        }
        if (node.diskState() == DiskState.UP_TO_DATE) {
            unrepaired = null;
        }
        long now = System.nanoTime();
        if (now - inspectedNanos >= INSPECTION_NANOS && busy.tryAcquire()) {
            inspectedNanos = now;
            // An open image that was deleted may be the last copy, and can still be the source of a resync.
            boolean dispensable = node.role() == Role.PRIMARY ? node.hasSuccessor() : node.isConnected();
            IoPool.start(() -> inspect(dispensable));
        }
    }

    private void inspect(boolean dispensable) {
        try {
            nodes.findDamage(dispensable).ifPresent(this::report);
        } catch (IOException e) {
            LOG.debug("{}: cannot inspect the images: {}", nodes.pair(), e.getMessage());
        } finally {
            busy.release();
        }
    }

    /// Prepares a resize, after which a disk that was too short would look intact. It runs between two stores.
    public void beforeGrowing() throws IOException {
        if (!stateFile.knowsSizes() && !nodes.disk().placesOnWrite()) {
            report("%s is smaller than the primary's disk, and its former size is unknown".formatted(disks));
        }
        Optional<String> damage = pending().or(stateFile::damage);
        if (damage.isPresent()) {
            stateFile.markDamaged(damage.get());
        }
    }

    /// Replaces the damaged images with ones that a resync can overwrite. It runs between two stores, and no request is
    /// in flight.
    public void restore(String reason) throws IOException {
        if (!busy.tryAcquire()) {
            throw new BlockException(BlockException.Kind.TIMEOUT, "the disk has not answered an inspection yet");
        }
        try {
            stateFile.markDamaged(reason);
            nodes.restoreDisks(reason);
            stateFile.useMarks(DiskMarks.read(disks));
            unrepaired = reason;
            pending.set(null);
        } catch (IOException e) {
            String failure = "%s; it cannot be restored: %s".formatted(reason, e.getMessage());
            if (!failure.equals(unrepaired)) {
                LOG.error("{}: {}", nodes.pair(), failure);
            }
            unrepaired = failure;
            throw e;
        } finally {
            busy.release();
        }
    }
}
