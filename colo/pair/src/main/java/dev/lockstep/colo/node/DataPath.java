package dev.lockstep.colo.node;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.checksum.ChecksumDevice;
import dev.lockstep.block.filter.throttle.ThrottleGroup;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.journal.SnapshotDevice;
import dev.lockstep.colo.ColoMonitor;
import dev.lockstep.colo.actor.Actor;
import dev.lockstep.colo.disk.DiskDamage;
import dev.lockstep.colo.disk.GuestGate;
import dev.lockstep.colo.disk.PairNodes;
import dev.lockstep.colo.disk.WatchedDisk;
import dev.lockstep.colo.disk.WatchedFile;
import dev.lockstep.colo.integrity.NodeChecksums;
import dev.lockstep.colo.link.MemberAddresses;
import dev.lockstep.colo.machine.Action;
import dev.lockstep.colo.machine.ReplicaState;
import dev.lockstep.colo.machine.Role;
import dev.lockstep.colo.machine.State;
import dev.lockstep.colo.primary.BackfillRate;
import dev.lockstep.colo.primary.PrimaryExecutor;
import dev.lockstep.colo.primary.ServingFilter;
import dev.lockstep.colo.replication.RequestSplitter;
import dev.lockstep.colo.secondary.CheckpointBuffers;
import dev.lockstep.colo.secondary.SecondaryExecutor;
import dev.lockstep.colo.store.StateFile;
import dev.lockstep.colo.tracking.LocalDisk;
import dev.lockstep.colo.tracking.OutOfSyncTracker;
import java.io.IOException;
import java.util.Optional;
import java.util.function.LongSupplier;
import org.jspecify.annotations.Nullable;

/// The devices between a node's graph and its disk, for one disk size and until the next demotion.
///
/// A path begins as a secondary's and may be promoted once. The actor's thread calls every method that
/// changes it.
final class DataPath implements AutoCloseable {
    private final NodeOptions options;
    private final PairNodes nodes;
    private final ColoMonitor monitor;
    private final NodeChecksums checksums;
    private final WatchedDisk watch;
    private final LongSupplier resyncRate;
    private final Optional<SnapshotDevice> snapshots;
    private final @Nullable ThrottleGroup rebuildLimit;
    private final BackfillRate backfillRate;
    private final BlockDevice rawDisk;
    private final WatchedDisk.Device watched;
    private final Gate disk;
    private final Gate unreported;
    private final OutOfSyncTracker outOfSync;
    private final SecondaryExecutor secondary;
    private final GuestGate guest;
    private @Nullable Gate edge;

    /// The gate below the primary's device: [#disk], or another edge after a failover to the checkpoint.
    private volatile Gate local;

    /// Whether the last state was that of a secondary whose session has lost its connection.
    private boolean primaryLost;

    private volatile @Nullable PrimaryExecutor primary;
    private volatile long droppedBytes;

    /// Opens the write-intent bitmap and the buffers.
    ///
    /// @param bitmapLabel the bitmap's label according to the state file
    DataPath(
            NodeOptions options,
            BlockDevice image,
            long bitmapLabel,
            NodeChecksums checksums,
            SecondaryExecutor.Host host,
            WatchedDisk watch,
            LongSupplier resyncRate,
            @Nullable ThrottleGroup rebuildLimit,
            BackfillRate backfillRate)
            throws IOException {
        this.resyncRate = resyncRate;
        this.rebuildLimit = rebuildLimit;
        this.backfillRate = backfillRate;
        this.options = options;
        this.nodes = host.nodes();
        this.monitor = host.monitor();
        this.checksums = checksums;
        this.watch = watch;
        snapshots = image instanceof SnapshotDevice journal ? Optional.of(journal) : Optional.empty();
        rawDisk = options.diskFilter.apply(image);
        watched = watch.watch(rawDisk);
        disk = new Gate(watched);
        unreported = new Gate(watched.unreported());
        local = disk;
        guest = new GuestGate(disk);
        outOfSync = OutOfSyncTracker.open(options.state, bitmapLabel, nodes, watched);
        outOfSync.precedeSweeps(this::syncChecksums);
        try {
            secondary = new SecondaryExecutor(
                    host,
                    new LocalDisk(disk, unreported, outOfSync, snapshots, checksums::device),
                    guest,
                    options.buffers,
                    file -> new WatchedFile(new Gate(file), watch));
        } catch (IOException e) {
            outOfSync.close();
            throw e;
        }
    }

    /// Adds the path to the graph, and returns the edge that the clients use.
    Gate serve(ReplicaState node) throws BlockException {
        followMembers(node);
        if (node.role() == Role.SECONDARY || node.state() == State.FAILING_OVER) {
            secondary.restore(node);
        }
        Gate served = nodes.serve(
                new RequestSplitter(guest.gate()),
                secondary.buffers().map(CheckpointBuffers::hiddenView).orElse(null),
                options.buffers.place());
        edge = served;
        return served;
    }

    private boolean syncChecksums() {
        try (var _ = watch.watchFile("checksum file " + StateFile.checksums(options.state))) {
            return checksums.maintain(ChecksumDevice::sync);
        }
    }

    private void followMembers(ReplicaState node) {
        if (node.hasMembers()) {
            outOfSync.useMembers();
        }
    }

    SecondaryExecutor secondary() {
        return secondary;
    }

    /// Returns the primary's executor; null before the promotion.
    @Nullable
    PrimaryExecutor primary() {
        return primary;
    }

    OutOfSyncTracker outOfSync() {
        return outOfSync;
    }

    /// Returns how many bytes of the old primary's writes the promotion dropped.
    long droppedBytes() {
        return droppedBytes;
    }

    void installed(ReplicaState node) {
        followMembers(node);
        PrimaryExecutor current = primary;
        if (current != null) {
            current.installed(node);
        }
        boolean lost = node.role() == Role.SECONDARY && node.session().isPresent() && !node.isConnected();
        if (lost && !primaryLost && node.settings().arbitrated()) {
            Thread.ofVirtual().name("colo-flush-ahead").start(this::flushAhead);
        }
        primaryLost = lost;
        if (node.state() == State.FAILED) {
            fail(new BlockException(Kind.IO, node.error().orElseThrow()));
        }
    }

    /// Writes back dirty pages while the node waits for an automatic failover, whose own flush is then short.
    private void flushAhead() {
        try {
            disk.flush();
        } catch (BlockException _) {
            // The watched disk has reported the failure to the state machine.
        }
    }

    /// Flushes the local disk for a snapshot, and syncs its checksums. A failure of the disk is also reported to the
    /// state machine.
    void flushWithChecksums() throws BlockException {
        disk.flush();
        boolean _ = syncChecksums();
    }

    void carryOut(Action action, Actor actor, MemberAddresses peers) {
        PrimaryExecutor current = primary;
        if (current != null && current.carryOut(action)) {
            return;
        }
        switch (action) {
            case Action.Commit(long ticket) -> commit(ticket, actor, peers);
            case Action.DropBuffers _ -> {
                promote(actor, peers);
                secondary
                        .buffers()
                        .ifPresent(it -> Thread.ofVirtual().name("colo-settle").start(it::settle));
            }
            case Action.TestDisk(long ticket) -> actor.begin(ticket, () -> testDisk(current == null));
            default -> {
                if (!secondary.carryOut(action, actor)) {
                    throw new IllegalStateException("not an action of this role: " + action);
                }
            }
        }
    }

    /// Serves the disk as the primary, unless the path does so already. The guest is drained.
    void promote(Actor actor, MemberAddresses peers) {
        if (primary == null) {
            guest.serve(newPrimary(actor, peers));
            secondary.buffers().ifPresent(CheckpointBuffers::discard);
            guest.release();
            nodes.promote();
        }
    }

    /// Commits the buffers. The guest waits at its gate until the requests to the old device have completed.
    private void commit(long ticket, Actor actor, MemberAddresses peers) {
        BlockDevice device;
        if (primary == null) {
            guest.gate().shut();
            guest.release();
            secondary.buffers().ifPresent(buffers -> {
                droppedBytes = buffers.hiddenBytes();
                local = secondary.beginCommit();
            });
            device = newPrimary(actor, peers);
            nodes.promote();
        } else {
            device = null;
        }
        actor.begin(ticket, () -> {
            if (device != null) {
                guest.serve(device);
                guest.gate().open();
            }
            secondary.commit();
        });
    }

    private BlockDevice newPrimary(Actor actor, MemberAddresses peers) {
        // During a commit, the disk itself still has the writes that are being rolled back.
        Gate reader = local.equals(disk) ? unreported : local;
        PrimaryExecutor created = new PrimaryExecutor(
                nodes,
                new LocalDisk(local, reader, outOfSync, snapshots, checksums::device),
                guest,
                peers,
                new PrimaryExecutor.Settings(
                        options.ioTimeout, options.clearInterval, resyncRate, rebuildLimit, backfillRate),
                actor::post,
                monitor::report);
        created.pair().limitHold(options.clientTimeoutNanos);
        created.installed(actor.node());
        primary = created;
        return new ServingFilter(created.pair(), actor, options.clientTimeoutNanos);
    }

    /// Only a secondary reopens a disk whose flushes keep failing, which would hide the loss of writes from a primary's
    /// clients. Only a secondary needs all its tables, because a failed primary could not resynchronise its peer.
    private void testDisk(boolean isSecondary) throws BlockException {
        if (watch.hasOverdueRequests()) {
            throw new BlockException(Kind.TIMEOUT, "the disk has not answered an earlier request yet");
        }
        Gate used = local;
        used.drain();
        try {
            watch.test(rawDisk, checksums::repeatFailedWrite);
            if (isSecondary) {
                nodes.readTables();
            }
        } catch (BlockException e) {
            if (watch.reportDamage(e) || !isSecondary) {
                throw e;
            }
            reopenDisk();
        } finally {
            used.open();
        }
    }

    private void reopenDisk() throws BlockException {
        try {
            nodes.renewDisk();
            nodes.readTables();
        } catch (BlockException e) {
            boolean _ = watch.reportDamage(e);
            throw e;
        }
        watch.test(rawDisk, checksums::repeatFailedWrite);
    }

    /// Restores the damaged images of a secondary. Those of a primary stay as they are, because its clients would read
    /// zeroes in place of the missing data.
    void restoreDisk(DiskDamage damage, String reason) throws IOException {
        if (primary != null || watch.hasOverdueRequests()) {
            throw new BlockException(Kind.CORRUPT, reason);
        }
        disk.drain();
        try {
            damage.restore(reason);
            checksums.acceptChanges();
            // The redo log must not be replayed after the resync has compared the image.
            rawDisk.flush();
        } finally {
            disk.open();
        }
    }

    /// Fails every client request, including those that wait for the disk or for a decision. It does not block.
    void fail(String reason) {
        fail(new BlockException(Kind.GONE, reason));
    }

    private void fail(BlockException cause) {
        guest.gate().fail(cause);
        secondary.buffers().ifPresent(it -> it.failFlushes(new BlockException(Kind.IO, cause.getMessage())));
        nodes.abortJobs(cause);
    }

    /// Has the resync rewrite the range that the disk has failed last.
    void markLastFailure() {
        WatchedDisk.Failure failure = watch.lastFailure();
        try {
            if (failure.length() > 0) {
                outOfSync.change(failure.offset(), failure.length());
            }
        } catch (BlockException _) {
            // The write-intent bitmap is on the failed disk, and the store that follows reports that.
        }
    }

    /// Stops waiting for a disk that may never answer.
    void abandonDisk() {
        watched.abandon();
    }

    /// Closes the path at the end of the node, and fails if the buffers could not store all writes.
    void stop() throws IOException {
        close();
        secondary.requireFlushed();
    }

    /// Takes the path out of the graph, and closes the buffers and the write-intent bitmap.
    @Override
    public void close() throws IOException {
        fail("this node has stopped serving the disk");
        PrimaryExecutor current = primary;
        if (current != null) {
            current.close();
        }
        try (outOfSync;
                secondary) {
            if (edge != null) {
                nodes.retire();
                edge = null;
            }
        }
    }
}
