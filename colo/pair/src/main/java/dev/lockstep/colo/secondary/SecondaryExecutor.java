package dev.lockstep.colo.secondary;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.checksum.BadBlock;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.overlay.BufferStore;
import dev.lockstep.colo.ColoMonitor;
import dev.lockstep.colo.SecondaryOptions.Buffers;
import dev.lockstep.colo.actor.Actor;
import dev.lockstep.colo.disk.GuestGate;
import dev.lockstep.colo.disk.PairNodes;
import dev.lockstep.colo.integrity.BlockChecksums;
import dev.lockstep.colo.integrity.RecoveryExport;
import dev.lockstep.colo.integrity.ScrubDevice;
import dev.lockstep.colo.machine.Action;
import dev.lockstep.colo.machine.BufferUse;
import dev.lockstep.colo.machine.DurableRecord;
import dev.lockstep.colo.machine.Event;
import dev.lockstep.colo.machine.Identity;
import dev.lockstep.colo.machine.Nonce;
import dev.lockstep.colo.machine.ReplicaState;
import dev.lockstep.colo.machine.State;
import dev.lockstep.colo.tracking.LocalDisk;
import dev.lockstep.colo.tracking.OutOfSyncTracker;
import dev.lockstep.nbd.Export;
import dev.lockstep.nbd.server.NbdServer;
import java.io.IOException;
import java.nio.file.Path;
import java.util.List;
import java.util.Optional;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.function.Consumer;
import java.util.function.Supplier;
import java.util.function.UnaryOperator;
import org.jspecify.annotations.Nullable;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/// Carries out a secondary's actions on its replication target and its buffers.
public final class SecondaryExecutor implements SecondaryStack.Listener, AutoCloseable {
    /// The parts of the node that outlive an executor.
    ///
    /// @param server the `--listen` server, which serves `target`
    /// @param post queues an event for the state machine
    public record Host(
            PairNodes nodes,
            ColoMonitor monitor,
            TargetExports target,
            Supplier<NbdServer> server,
            Consumer<Event> post) {}

    /// Where a secondary keeps its buffers.
    ///
    /// @param place null if there are none
    /// @param decorator wraps the store of volatile buffers, for fault injection
    public record BufferSettings(@Nullable Buffers place, long limitBytes, UnaryOperator<BufferStore> decorator) {}

    private static final Logger LOG = LoggerFactory.getLogger("lockstep.colo");

    private final Host host;
    private final BufferSettings settings;
    private final SecondaryStack stack;
    private final OutOfSyncTracker outOfSync;
    private final LocalDisk disk;
    private final BlockChecksums checksums;
    private final AtomicBoolean targetFailed = new AtomicBoolean();

    /// Whether a flush of the disk has failed, so that every later one fails until the disk is reopened. A
    /// commit may reopen it, because it rewrites everything that has changed since the checkpoint's flush.
    private volatile boolean flushFailed;

    /// Opens the buffers. The guest is refused until [#restore] or a session gives it a checkpoint.
    ///
    /// @param watch applies the I/O time-out to a file of the buffers
    public SecondaryExecutor(
            Host host, LocalDisk disk, GuestGate guest, BufferSettings settings, UnaryOperator<BlockDevice> watch)
            throws BlockException {
        this.host = host;
        this.settings = settings;
        Path image = host.nodes().mostPrivateFile();
        BufferSource source = switch (settings.place()) {
            case null -> null;
            case Buffers.Ram _ -> BufferSource.of(settings.decorator().apply(BufferStore.inMemory()));
            case Buffers.Directory directory ->
                BufferSource.of(settings.decorator()
                        .apply((name, size) -> watch.apply(
                                BufferStore.inDirectory(directory.path(), image).create(name, size))));
            case Buffers.Durable(Path path) -> DurableBuffers.open(new BufferDirectory(path, image, watch));
        };
        this.disk = disk;
        this.outOfSync = disk.outOfSync();
        // Deferred writes do not matter to the checksums: they hold what the primary has written in this session.
        this.checksums = new BlockChecksums(disk.unreported());
        this.stack = new SecondaryStack(disk.gate(), guest, source, settings.limitBytes(), this, outOfSync::marking);
    }

    /// Empties durable buffers that are not open, because the disk is about to get another size.
    public static void discardBuffers(@Nullable Buffers place) throws IOException {
        if (place instanceof Buffers.Durable(Path directory)) {
            BufferDirectory.forget(directory);
        }
    }

    /// Returns a stored record, corrected by whether its buffers are there. Damaged ones are discarded.
    public DurableRecord verified(DurableRecord stored) throws BlockException {
        if (buffers().isPresent()) {
            stack.requireBuffers().discardDamaged(stored);
        }
        boolean found = buffers().filter(it -> it.has(stored)).isPresent();
        boolean expected = switch (stored.standing()) {
            case FOLLOWING, STALE, FAILING_OVER -> stored.open() && !stored.volatileBuffers();
            case PAIRED, CHECKPOINTING, ALONE, PROMOTED, INCONSISTENT -> false;
        };
        if (expected && !found) {
            LOG.warn("the buffers of checkpoint {} are missing", stored.epoch());
        }
        return stored.found(
                found, buffers().filter(CheckpointBuffers::areDurable).isPresent());
    }

    /// Shows the checkpoint that a state has, from durable buffers or from the disk itself.
    public void restore(ReplicaState node) throws BlockException {
        boolean committing = node.state() == State.FAILING_OVER;
        if (committing || node.hasCheckpoint()) {
            DurableRecord record = node.record().orElseThrow();
            CheckpointBuffers buffers = stack.requireBuffers();
            if (!buffers.adopt(record)) {
                buffers.begin(record.identity());
            } else if (buffers.holdsGuestsWrites()) {
                guestWrites();
            }
        }
        if (!committing && buffers().isPresent()) {
            // The next checkpoint uses them, and a failure to create them is better known now.
            stack.requireBuffers().prepare();
        }
    }

    /// Returns the buffers; empty on a node that has none.
    public Optional<CheckpointBuffers> buffers() {
        return stack.buffers();
    }

    /// Returns how full the buffers are; empty if there are none.
    public Optional<BufferUse> bufferUse() {
        return buffers().map(it -> new BufferUse(it.bufferedBytes(), settings.limitBytes()));
    }

    /// Carries out an action, and returns false if it is not a secondary's.
    public boolean carryOut(Action action, Actor actor) {
        switch (action) {
            case Action.ShutGuest _ -> stack.guest().hold();
            case Action.OpenGuest _ -> stack.resume();
            case Action.Drain(long ticket, Optional<Identity> next) -> actor.begin(ticket, () -> stack.drain(next));
            case Action.Fence(long ticket) -> fence(ticket, actor);
            case Action.OpenTarget(Nonce session, boolean saving) -> openTarget(session, saving);
            case Action.SweepMarks(long ticket) -> actor.begin(ticket, outOfSync::sweep);
            case Action.SwapBuffers _ -> stack.swapBuffers();
            case Action.StopSaving _ -> stack.stopSaving();
            default -> {
                return false;
            }
        }
        return true;
    }

    private void openTarget(Nonce session, boolean saving) {
        targetFailed.set(false);
        Gate edge = stack.openTarget(saving);
        ScrubDevice scrub = ScrubDevice.ofSecondary(disk, () -> {
            if (buffers().isPresent()) {
                stack.requireBuffers().deferred.drain();
            }
        });
        Export export = host.target()
                .open(
                        session,
                        edge,
                        checksums,
                        SavingFilter.bypassing(disk.forRepairs(edge)),
                        scrub,
                        new RecoveryExport(edge, disk));
        host.monitor().daemon().list(targetId(), host.nodes().disk(), export);
        // Buffers report only when they become full, and these may be full already.
        Buffers place = settings.place();
        if (place != null && (bufferUse().orElseThrow().filling() || place.isLowOnSpace())) {
            host.post().accept(new Event.Filling());
        }
    }

    private void fence(long ticket, Actor actor) {
        List<Export> gone = closeTarget();
        Gate edge = stack.closeTarget("this session is over");
        actor.begin(ticket, () -> {
            if (!gone.isEmpty()) {
                host.server().get().closeConnectionsIf(gone::contains);
            }
            try {
                stack.fence(edge);
            } catch (BlockException e) {
                flushFailed = true;
                throw e;
            }
        });
    }

    /// Begins a failover to the checkpoint on a node with buffers, and returns the gate to the resulting disk.
    public Gate beginCommit() {
        return stack.requireBuffers()
                .beginCommit((offset, length) -> disk.checksums()
                        .get()
                        .orElseThrow(() -> BadBlock.at(disk.gate(), offset))
                        .markLost(offset, length, _ -> 0));
    }

    /// Commits the buffers to the disk after a failover to the checkpoint.
    public void commit() throws BlockException {
        CheckpointBuffers buffers = buffers().orElse(null);
        if (buffers == null) {
            return;
        }
        if (flushFailed) {
            buffers.renewDisk(host.nodes()::renewDisk);
            flushFailed = false;
        }
        buffers.commit(outOfSync::change);
    }

    @Override
    public void guestWrites() {
        host.post().accept(new Event.GuestWrote());
    }

    /// Reports the first failure of a session. The primary drops the session after it.
    @Override
    public void targetFailed(BlockException cause) {
        if (targetFailed.compareAndSet(false, true)) {
            host.post().accept(new Event.RemoteFailed(Optional.empty(), cause.getMessage()));
        }
    }

    @Override
    public void buffersFilling(long bufferedBytes, long limitBytes) {
        LOG.warn("the buffers hold {} of {} bytes; a checkpoint empties them", bufferedBytes, limitBytes);
        host.monitor().buffersFilling(bufferedBytes, limitBytes);
        host.post().accept(new Event.Filling());
    }

    private String targetId() {
        return host.nodes().pair() + "-target";
    }

    private List<Export> closeTarget() {
        host.monitor().daemon().unlist(targetId());
        return host.target().close();
    }

    /// Closes the target, waits for its requests, and closes the buffers. The guest is drained.
    @Override
    public void close() {
        List<Export> _ = closeTarget();
        Gate session = stack.closeTarget("this node has stopped");
        if (session != null) {
            boolean _ = session.awaitQuiet();
        }
        stack.close();
    }

    /// Fails if [#close] could not store all writes.
    public void requireFlushed() throws BlockException {
        stack.requireFlushed();
    }
}
