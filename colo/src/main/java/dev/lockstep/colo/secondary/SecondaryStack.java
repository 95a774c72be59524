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

/// The devices of a secondary, and the switches between them.
///
/// The guest has one gate, [#guest]. Behind it is, in turn: a device that rejects all requests while
/// there is no checkpoint; the active disk; the commit, during a failover to the checkpoint; and
/// finally the disk. The primary has one gate per session, [#openTarget]. Failing that gate fences the
/// session.
///
/// Devices are switched while their gates are drained. These gates are internal to one graph node, so
/// no monitor command affects them. A checkpoint takes the same time however much is buffered, because
/// old buffers are freed and new ones created 100 ms after it.
///
/// **Threads.** [#drain], [#fence], [#serve], [#commit] and [#settle] block. The other methods return
/// at once and must not be called concurrently.
///
/// @hidden
public final class SecondaryStack implements AutoCloseable {
    /// Receives events on the threads of requests. Its methods must not block.
    public interface Listener {
        /// Called before the guest's first write since the checkpoint.
        void guestWrites();

        /// Called when a request of the primary, or a deferred write, has failed.
        void targetFailed(BlockException cause);

        /// Called when the buffers pass 80 % of their limit.
        void buffersFilling(long bufferedBytes, long limitBytes);
    }

    /// Reopens the disk behind its gate, at which requests wait meanwhile.
    interface Renewal {
        void run() throws BlockException;
    }

    private static final Logger LOG = LoggerFactory.getLogger("lockstep.colo");

    /// Longer than a checkpoint takes, and shorter than the interval between two.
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

    /// Serialises the creation of fresh buffers. Taken before [#lock].
    private final ReentrantLock preparing = new ReentrantLock();

    /// Guards the fields below and orders the switches. Not held during requests.
    private final ReentrantLock lock = new ReentrantLock();

    private @Nullable Gate target;
    private boolean guestShut;
    private boolean targetShut;
    private volatile @Nullable Layers layers;
    private volatile @Nullable Layers fresh;

    /// Set by a failover and by closing: there will be no further checkpoint.
    private volatile boolean finished;

    /// The gate below the guest's device after a failover.
    private @Nullable Gate below;

    /// The device behind [#below] until the commit is complete and recorded.
    private volatile @Nullable CommitDevice commit;

    /// Creates a stack that rejects the guest's requests until there is a checkpoint.
    ///
    /// @param limitBytes the limit for both buffers together; requests that exceed it fail
    SecondaryStack(Gate disk, BufferSource buffers, long limitBytes, Listener listener) {
        this.disk = disk;
        this.buffers = buffers;
        this.limitBytes = limitBytes;
        this.listener = listener;
        this.primary = new TargetObserver(listener);
        this.deferred = new DeferredWrites(disk, listener::targetFailed);
        this.guest = new Gate(refusing("this node has no checkpoint yet"));
    }

    /// Returns the guest's gate, which its export serves.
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
            return now == null || finished ? null : layer.apply(now);
        });
    }

    /// Suspends the guest's new requests.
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

    /// Resumes the requests of the guest and the primary, if they are suspended.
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

    /// Prepares a checkpoint. Suspends the primary's requests until the swap or [#openGuest], waits for
    /// those in flight and for the suspended guest's, and flushes the disk unless the primary has done
    /// so since its last write.
    ///
    /// @param next the checkpoint after which the fresh buffers are named, if there is to be one
    /// @throws BlockException if the buffers or the disk failed, or the guest was resumed meanwhile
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
            throw new BlockException(Kind.GONE, "the guest was resumed before it was drained");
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

    /// Fails the session's gate, so that it admits no further request.
    ///
    /// @return the gate to pass to [#fence]; null if there was no session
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

    /// Waits for the requests of a closed session, and flushes the disk.
    public void fence(@Nullable Gate session) throws BlockException {
        if (session != null && !session.awaitQuiet()) {
            throw new IllegalStateException("a fenced gate cannot be reopened");
        }
        deferred.finishSession();
        disk.flush();
    }

    /// Opens the gate of a new session. There must be no other, and the guest must be drained.
    ///
    /// @param saving whether to save before-images. If not, the buffers are released and the guest's
    ///     requests fail until the next swap
    public Gate openTarget(boolean saving) {
        lock.lock();
        try {
            if (target != null) {
                throw new IllegalStateException("the target is already open for a session");
            }
            Layers saved = saving ? layers : null;
            if (saving && saved == null) {
                throw new IllegalStateException("there are no buffers for before-images");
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

    /// Switches to the buffers that [#prepare] or [#drain] created, so that the current disk becomes
    /// the checkpoint. The guest and the target must be drained.
    public void swapBuffers() {
        switchBuffers(true);
    }

    /// Releases the buffers and stops saving before-images. The guest and the target must be drained.
    void forgetState() {
        switchBuffers(false);
    }

    private void switchBuffers(boolean saving) {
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

    /// Resumes with the buffers that an earlier process left for a record, and returns whether there
    /// were any. There must be no session.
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

    /// Starts with empty buffers, so that the current disk is the given checkpoint.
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

    /// Begins a failover. There is no target afterwards.
    ///
    /// @param toCheckpoint whether to keep the checkpoint and the guest's writes, for [#commit];
    ///     otherwise they are discarded
    /// @return the gate to the resulting disk, on which the device for [#serve] is built
    public Gate promote(boolean toCheckpoint) {
        lock.lock();
        try {
            Layers kept = toCheckpoint ? layers : null;
            commit = kept == null ? null : new CommitDevice(disk, kept);
            below = new Gate(commit == null ? disk : commit);
            release(fresh);
            fresh = null;
            finished = true;
            return below;
        } finally {
            lock.unlock();
        }
    }

    /// Drains the guest's gate, puts a promoted node's device behind it and resumes the guest.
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

    /// Writes the buffers to the disk while the guest runs. After a failure, the next call continues.
    ///
    /// @param changes receives each range before the commit changes it
    /// @throws BlockException if a range could not be written
    public void commit(Layers.Ranges changes) throws BlockException {
        CommitDevice device = commit;
        Layers committed = layers;
        if (device != null && committed != null) {
            committed.forEachHeld(changes);
            new Committer(device, committed, disk).run();
        }
    }

    /// Switches from the commit to the plain disk and releases the buffers. The state file must already
    /// record that a restart does not need them.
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

    /// Reopens the disk and flushes it.
    void renewDisk(Renewal renewal) throws BlockException {
        try {
            renewal.run();
            disk.flush();
        } catch (BlockException e) {
            failFlushes(e);
            throw e;
        }
    }

    /// Returns the bytes that count against the buffer limit.
    public long bufferedBytes() {
        Layers now = layers;
        return now == null ? 0 : now.usedBytes();
    }

    /// Returns the bytes that the primary has overwritten since the checkpoint, which a failover to it
    /// discards.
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

    /// Fails the flushes that wait for the end of a commit.
    private void failFlushes(BlockException cause) {
        CommitDevice committing = commit;
        if (committing != null) {
            committing.progress().failed(cause);
        }
    }

    /// Creates the buffers for the next swap, unless they exist or are not needed.
    public void prepare() throws BlockException {
        preparing.lock();
        try {
            if (needsFresh()) {
                keep(buffers.fresh(disk, budget()));
            }
        } finally {
            preparing.unlock();
        }
    }

    private boolean needsFresh() {
        lock.lock();
        try {
            return fresh == null && !finished && !buffers.equals(BufferSource.NONE);
        } finally {
            lock.unlock();
        }
    }

    private void keep(Layers made) {
        lock.lock();
        try {
            if (!finished) {
                fresh = made;
                return;
            }
        } finally {
            lock.unlock();
        }
        buffers.release(made);
    }

    /// Closes the buffers. Durable ones are flushed and stay on disk. No request may be in flight.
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
            finished = true;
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

    /// Puts new buffers, or none, behind the guest's gate, and releases the old ones.
    private void exchange(@Nullable Layers next) {
        guest.drain();
        guest.replace(
                next == null
                        ? refusing("the disk is being resynchronised")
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

    /// Frees old buffers and creates the next ones in the background. Freeing 1 GiB takes 100 ms of CPU
    /// time and creating files may wait for the disk, which must not delay the checkpoint.
    private void release(@Nullable Layers old) {
        RELEASER.schedule(() -> recycle(old), RELEASE_DELAY_MILLIS, TimeUnit.MILLISECONDS);
    }

    private void recycle(@Nullable Layers old) {
        if (old != null) {
            buffers.release(old);
        }
        try {
            prepare();
        } catch (BlockException e) {
            LOG.debug("cannot prepare buffers, retrying at the next checkpoint: {}", e.getMessage());
        }
    }
}
