package dev.lockstep.colo.secondary;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.overlay.ByteBudget;
import dev.lockstep.colo.machine.DurableRecord;
import dev.lockstep.colo.machine.Identity;
import java.util.Objects;
import java.util.Optional;
import java.util.concurrent.Executors;
import java.util.concurrent.ScheduledExecutorService;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.locks.ReentrantLock;
import java.util.function.Function;
import org.jspecify.annotations.Nullable;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/// The devices of a secondary, and how they change places.
///
/// The guest has one edge for the life of the process, [#guest]. Behind it lies, in turn: a device
/// that refuses everything, while there is no checkpoint; the active buffer over the checkpoint,
/// while a primary writes; the commit, after a failover to the checkpoint; and at last the disk.
/// The primary has an edge a session, [#openTarget]; failing that edge is what fences the session.
///
/// Everything changes by the gates: they are shut and quiet, the devices are exchanged, they are
/// opened. They are the inside of one node of the graph, which no command of the monitor can shut
/// or open. The exchange costs the same whatever was buffered: old buffers are released, and fresh
/// ones made for the next checkpoint, a moment after it.
///
/// **Threads.** [#drain], [#fence], [#serve], [#commit] and [#settle] wait for requests and belong
/// on threads that may wait. The other calls return at once, and are made one after the other.
///
/// @hidden
public final class SecondaryStack implements AutoCloseable {
    /// Hears of what happens under requests, on their threads, so it returns at once.
    public interface Listener {
        /// The guest is about to write for the first time since the buffers are fresh.
        void guestWrites();

        /// A request of the primary failed, and the primary is about to hear so.
        void targetFailed(BlockException cause);

        /// The buffers hold more than four fifths of what they may.
        void buffersFilling(long bufferedBytes, long limitBytes);
    }

    /// Opens the disk anew under its gate, where requests wait meanwhile.
    interface Renewal {
        void run() throws BlockException;
    }

    private static final Logger LOG = LoggerFactory.getLogger("lockstep.colo");

    /// Longer than a checkpoint takes, and shorter than the time between two.
    private static final int RELEASE_DELAY_MILLIS = 100;

    private static final ScheduledExecutorService RELEASER = Executors.newSingleThreadScheduledExecutor(
            Thread.ofPlatform().name("buffers-release").daemon().factory());

    private final Gate disk;
    private final BufferSource buffers;
    private final long limitBytes;
    private final Listener listener;
    private final TargetObserver primary;
    private final Gate guest;
    private final DeferredWrites deferred;

    /// Guards: the making of fresh buffers, one at a time. Taken before [#lock].
    private final ReentrantLock making = new ReentrantLock();

    /// Guards: everything below, and the order of exchanges. Held for no request.
    private final ReentrantLock lock = new ReentrantLock();

    private @Nullable Gate target;
    private boolean guestShut;
    private boolean targetShut;
    private volatile @Nullable Layers layers;
    private volatile @Nullable Layers fresh;

    /// Whether there will be no swap any more.
    private volatile boolean over;

    /// What the guest's device stands on after a failover.
    private @Nullable Gate below;

    /// What is behind [#below] until everything is committed and the record says so.
    private volatile @Nullable CommitDevice commit;

    /// A stack over the way to a disk, whose guest is refused until there is a checkpoint.
    ///
    /// @param limitBytes how much the buffers may hold together; what does not fit is refused
    SecondaryStack(Gate disk, BufferSource buffers, long limitBytes, Listener listener) {
        this.disk = disk;
        this.buffers = buffers;
        this.limitBytes = limitBytes;
        this.listener = listener;
        this.primary = new TargetObserver(listener);
        this.deferred = new DeferredWrites(disk, listener::targetFailed);
        this.guest = new Gate(refusing("there is no checkpoint to show yet"));
    }

    /// The guest's edge: what its export serves.
    public Gate guest() {
        return guest;
    }

    /// Returns a read-only view of the NBD target: the disk with every acknowledged write of the primary.
    public BlockDevice targetView() {
        return Gate.readOnly(new DrainingFilter(disk, deferred));
    }

    /// Returns a read-only view of the hidden disk: the disk as it was at the current checkpoint. It stays
    /// valid across checkpoints. Reads fail while there is no checkpoint, and after a failover.
    public BlockDevice hiddenView() {
        return view("hidden disk", Layers::hidden);
    }

    /// Returns a read-only view of the active disk: the current checkpoint with the writes of this node's
    /// guest. It stays valid across checkpoints. Reads fail while there is no checkpoint, and after a failover.
    public BlockDevice activeView() {
        return view("active disk", Layers::guest);
    }

    private BlockDevice view(String name, Function<Layers, BlockDevice> layer) {
        return new CheckpointView(name, disk.size(), () -> {
            Layers now = layers;
            return now == null || over ? null : layer.apply(now);
        });
    }

    /// Holds the guest's new requests.
    public void shutGuest() {
        lock.lock();
        try {
            if (!guestShut) {
                guestShut = true;
                guest.shut();
            }
        } finally {
            lock.unlock();
        }
    }

    /// Lets the guest's and the primary's requests through again. Harmless if they are.
    public void openGuest() {
        lock.lock();
        try {
            if (guestShut) {
                guestShut = false;
                guest.open();
            }
            openShutTarget();
        } finally {
            lock.unlock();
        }
    }

    /// Waits until nothing of the guest, who is shut, and of the primary is in flight, names fresh
    /// buffers for a checkpoint, if there is to be one, and flushes the disk, unless the primary
    /// had that done after its last write. The primary's requests are held until the buffers are
    /// swapped or the guest is opened.
    ///
    /// @throws BlockException if the buffers or the disk failed, or the guest was opened meanwhile
    public void drain(Optional<Identity> next) throws BlockException {
        Gate session;
        lock.lock();
        try {
            session = target;
            if (session != null && !targetShut) {
                targetShut = true;
                session.shut();
            }
        } finally {
            lock.unlock();
        }
        if (!guest.awaitQuiet() || (session != null && !session.awaitQuiet())) {
            throw new BlockException(Kind.GONE, "the guest was let through again before it was quiet");
        }
        deferred.drain();
        if (primary.isUnflushed()) {
            disk.flush();
        }
        prepare();
        if (next.isPresent()) {
            buffers.name(Objects.requireNonNull(fresh), next.get());
        }
    }

    /// Takes the session's edge away: what it has in flight is waited for by [#fence], and nothing
    /// more is admitted.
    ///
    /// @return what [#fence] waits for
    public @Nullable Gate closeTarget(String reason) {
        lock.lock();
        try {
            Gate session = target;
            target = null;
            deferred.setInSession(false);
            if (session != null) {
                session.fail(new BlockException(Kind.GONE, reason));
                if (!targetShut) {
                    session.shut();
                }
                targetShut = false;
            }
            return session;
        } finally {
            lock.unlock();
        }
    }

    /// Waits until nothing of a session is in flight any more, and flushes the disk.
    public void fence(@Nullable Gate session) throws BlockException {
        if (session != null && !session.awaitQuiet()) {
            throw new IllegalStateException("a fenced edge stays shut");
        }
        deferred.finishSession();
        disk.flush();
    }

    /// Makes an edge for a session's primary. There is none, and the guest is shut and quiet.
    ///
    /// @param saving whether old bytes are saved in the buffers; otherwise there are none any more,
    ///     and the guest is refused until the next swap
    public Gate openTarget(boolean saving) {
        lock.lock();
        try {
            if (target != null) {
                throw new IllegalStateException("one session has the target already");
            }
            Layers saved = saving ? layers : null;
            if (saving && saved == null) {
                throw new IllegalStateException("there are no buffers to save in");
            }
            if (saved == null) {
                exchange(null);
            }
            deferred.setInSession(true);
            target = new Gate(targetDevice(saved));
            targetShut = false;
            return target;
        } finally {
            lock.unlock();
        }
    }

    /// Starts the buffers that [#prepare] or [#drain] made: the disk as it is becomes the
    /// checkpoint. The guest and the target are quiet.
    public void swapBuffers() {
        goOn(true);
    }

    /// Has the primary's writes go on without saving anything. Otherwise as [#swapBuffers].
    void forgetState() {
        goOn(false);
    }

    private void goOn(boolean saving) {
        lock.lock();
        try {
            Layers next = null;
            if (saving) {
                next = Objects.requireNonNull(fresh, "no buffers were prepared");
                fresh = null;
            }
            exchange(next);
            if (target != null) {
                target.replace(targetDevice(next));
            }
            openShutTarget();
        } finally {
            lock.unlock();
        }
    }

    /// Goes on with buffers that an earlier process left, if they are there: the checkpoint that
    /// they are for, and what the guest wrote since. There is no session.
    boolean adopt(DurableBuffers kept, DurableRecord record) throws BlockException {
        Layers found = kept.find(record, disk, budget());
        if (found != null) {
            lock.lock();
            try {
                exchange(found);
            } finally {
                lock.unlock();
            }
        }
        return found != null;
    }

    /// Begins with empty buffers, which a record names: the disk is its checkpoint.
    void begin(Identity checkpoint) throws BlockException {
        prepare();
        buffers.name(Objects.requireNonNull(fresh), checkpoint);
        swapBuffers();
    }

    /// Whether the guest wrote since the checkpoint.
    boolean holdsGuestsWrites() {
        Layers now = layers;
        return now != null && now.activeBytes() > 0;
    }

    /// Begins a failover, after which there is no target any more.
    ///
    /// @param toCheckpoint whether the checkpoint and what the guest wrote since are kept, which
    ///     [#commit] then brings onto the disk; otherwise they are dropped
    /// @return an edge to the disk as the failover leaves it, for the device that [#serve] is given
    public Gate promote(boolean toCheckpoint) {
        lock.lock();
        try {
            Layers kept = toCheckpoint ? layers : null;
            commit = kept == null ? null : new CommitDevice(disk, kept);
            below = new Gate(commit == null ? disk : commit);
            release(fresh);
            fresh = null;
            over = true;
            return below;
        } finally {
            lock.unlock();
        }
    }

    /// Puts the device of a promoted side behind the guest's edge as soon as that is quiet, and
    /// lets the guest through. The guest may be shut before, so that nothing of it passes until
    /// then.
    public void serve(BlockDevice device) {
        guest.drain();
        lock.lock();
        try {
            guest.replace(device);
            guest.open();
            if (commit == null) {
                release(layers);
                layers = null;
            }
        } finally {
            lock.unlock();
        }
        openGuest();
    }

    /// Brings what the buffers hold onto the disk, while the guest is served; `changes` hears of it
    /// before. After a call that failed, the next one goes on where that one stopped.
    ///
    /// @throws BlockException if something could not be written to the disk
    public void commit(Layers.Ranges changes) throws BlockException {
        CommitDevice device = commit;
        Layers committed = layers;
        if (device != null && committed != null) {
            committed.forEachHeld(changes);
            new Committer(device, committed, disk).run();
        }
    }

    /// Serves the disk itself after a commit, once the record says that no restart will look for
    /// the buffers. They are gone then.
    public void settle() {
        CommitDevice device = commit;
        Gate edge = below;
        if (device == null || edge == null) {
            return;
        }
        device.progress().settled();
        edge.drain();
        edge.replace(disk);
        edge.open();
        lock.lock();
        try {
            commit = null;
            release(layers);
            layers = null;
        } finally {
            lock.unlock();
        }
    }

    /// Has the disk opened anew; fails unless it can be flushed then.
    void renewDisk(Renewal renewal) throws BlockException {
        try {
            renewal.run();
            disk.flush();
        } catch (BlockException e) {
            failFlushes(e);
            throw e;
        }
    }

    /// Bytes that the buffers hold.
    public long bufferedBytes() {
        Layers now = layers;
        return now == null ? 0 : now.usedBytes();
    }

    /// Bytes of the disk that the primary has overwritten since the checkpoint: what a failover to
    /// it drops.
    public long hiddenBytes() {
        Layers now = layers;
        return now == null ? 0 : now.hiddenBytes();
    }

    /// Refuses every request of the guest from now on.
    public void refuseGuest(String reason) {
        BlockException cause = new BlockException(Kind.IO, reason);
        guest.fail(cause);
        failFlushes(cause);
    }

    /// Those that wait for the end of a commit.
    private void failFlushes(BlockException cause) {
        CommitDevice committing = commit;
        if (committing != null) {
            committing.progress().failed(cause);
        }
    }

    /// Makes the buffers for the next swap, unless they are there or there will be none.
    public void prepare() throws BlockException {
        making.lock();
        try {
            if (needsFresh()) {
                keep(buffers.fresh(disk, budget()));
            }
        } finally {
            making.unlock();
        }
    }

    private boolean needsFresh() {
        lock.lock();
        try {
            return fresh == null && !over && !buffers.equals(BufferSource.NONE);
        } finally {
            lock.unlock();
        }
    }

    private void keep(Layers made) {
        lock.lock();
        try {
            if (!over) {
                fresh = made;
                return;
            }
        } finally {
            lock.unlock();
        }
        buffers.release(made);
    }

    /// Closes the buffers, which remain if they are durable, with all that the guest wrote, flushed
    /// or not. Nothing is in flight.
    @Override
    public void close() {
        try {
            deferred.finishSession();
        } catch (BlockException e) {
            LOG.warn("unflushed writes of the primary did not reach the disk: {}", e.getMessage());
        }
        Layers kept = layers;
        lock.lock();
        try {
            for (Layers each : new Layers[] {layers, fresh}) {
                if (each != null && !buffers.isDurable()) {
                    release(each);
                }
            }
            layers = null;
            fresh = null;
            over = true;
        } finally {
            lock.unlock();
        }
        if (buffers.isDurable()) {
            if (kept != null) {
                kept.flushOrWarn();
            }
            buffers.close();
        }
    }

    private ByteBudget budget() {
        return new ByteBudget(limitBytes, () -> listener.buffersFilling(bufferedBytes(), limitBytes));
    }

    /// Puts layers behind the guest's edge, if there are any, and releases those that were there.
    private void exchange(@Nullable Layers next) {
        guest.drain();
        guest.replace(
                next == null
                        ? refusing("the disk is being copied to")
                        : new ObservedDevice(next.guest(), new FirstWrite(listener)));
        guest.open();
        release(layers);
        layers = next;
    }

    private BlockDevice targetDevice(@Nullable Layers saving) {
        return new ObservedDevice(saving == null ? disk : saving.target(deferred), primary);
    }

    private void openShutTarget() {
        if (target != null && targetShut) {
            targetShut = false;
            target.open();
        }
    }

    private RefusingDevice refusing(String reason) {
        return new RefusingDevice(disk.description(), disk.size(), disk.capabilities(), reason);
    }

    /// Gives buffers back behind the exchange that took them away, and then makes the next ones.
    /// The kernel frees a GiB in 100 ms of one core, and to make files in a folder may wait for its
    /// disk: while a checkpoint is answered that core and the guest have better to do.
    private void release(@Nullable Layers old) {
        RELEASER.schedule(() -> renew(old), RELEASE_DELAY_MILLIS, TimeUnit.MILLISECONDS);
    }

    private void renew(@Nullable Layers old) {
        if (old != null) {
            buffers.release(old);
        }
        try {
            prepare();
        } catch (BlockException e) {
            LOG.debug("fresh buffers are made when they are needed: {}", e.getMessage());
        }
    }
}
