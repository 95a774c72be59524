package dev.lockstep.colo.secondary;

import dev.lockstep.block.Attempts;
import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.file.Flusher;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.overlay.ByteBudget;
import dev.lockstep.colo.disk.GuestGate;
import dev.lockstep.colo.machine.DurableRecord;
import dev.lockstep.colo.machine.Identity;
import java.util.Objects;
import java.util.concurrent.Executors;
import java.util.concurrent.ScheduledExecutorService;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.locks.ReentrantLock;
import org.jspecify.annotations.Nullable;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/// The buffers of a secondary's current checkpoint and of its next one, and their commit after a failover.
///
/// They put the active disk behind the guest's gate. A checkpoint takes the same time however much is buffered,
/// because old buffers are freed and new ones created 100 ms after it.
///
/// **Threads.** [#prepare], [#commit] and [#settle] block. The other methods return at once and must not be
/// called concurrently.
public final class CheckpointBuffers {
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
    private final GuestGate guest;
    private final BufferSource source;
    private final long limitBytes;
    private final SecondaryStack.Listener listener;

    /// The primary's writes that wait for their before-images.
    final DeferredWrites deferred;

    /// Serialises the creation of fresh buffers. Taken before [#lock].
    private final ReentrantLock preparing = new ReentrantLock();

    /// Orders the release of buffers with the creation of fresh ones. Not held during requests.
    private final ReentrantLock lock = new ReentrantLock();

    private volatile @Nullable Layers layers;
    private volatile @Nullable Layers fresh;

    /// Set by a failover and by closing: there will be no further checkpoint.
    private volatile boolean finished;

    /// Set from a failover to the checkpoint until the commit is complete and recorded.
    private volatile @Nullable Commit commit;

    /// @param edge the gate through which the primary's device reaches `device`
    private record Commit(CommitDevice device, Gate edge) {}

    /// @param limitBytes the limit for both buffers together; requests that exceed it fail
    CheckpointBuffers(
            Gate disk, GuestGate guest, BufferSource source, long limitBytes, SecondaryStack.Listener listener) {
        this.disk = disk;
        this.guest = guest;
        this.source = source;
        this.limitBytes = limitBytes;
        this.listener = listener;
        this.deferred = new DeferredWrites(disk, listener::targetFailed);
    }

    /// Returns a read-only view of the hidden disk: the disk as it was at the current checkpoint. It stays
    /// valid across checkpoints. Reads fail while there is no checkpoint, and after a failover.
    public BlockDevice hiddenView() {
        return new CheckpointView("hidden disk", disk.size(), () -> {
            Layers now = layers;
            return now == null || finished ? null : now.hidden();
        });
    }

    /// Returns the device that saves before-images in the current buffers and then writes to the disk.
    BlockDevice target() {
        return Objects.requireNonNull(layers, "there are no buffers for before-images")
                .target(deferred);
    }

    /// Creates the buffers for the next swap, and names them after a checkpoint.
    void prepare(Identity checkpoint) throws BlockException {
        prepare();
        try {
            source.name(Objects.requireNonNull(fresh), checkpoint);
        } catch (BlockException e) {
            if (Flusher.isPermanent(e)) {
                fresh = null;
            }
            throw e;
        }
    }

    /// Creates the buffers for the next swap, unless they exist or are not needed.
    void prepare() throws BlockException {
        preparing.lock();
        try {
            if (fresh == null && !finished) {
                keep(source.fresh(disk, budget()));
            }
        } finally {
            preparing.unlock();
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
        source.release(made);
    }

    /// Switches to the buffers that [#prepare] created, so that the current disk becomes the checkpoint. The
    /// guest and the target must be drained.
    void swap() {
        show(Objects.requireNonNull(fresh, "no buffers were prepared"));
        // The next buffers may reuse the files of the old ones, so they must not be prepared earlier.
        fresh = null;
    }

    /// Releases the checkpoint. The guest's requests fail until the next swap.
    void forget() {
        guest.refuse("the disk is being resynchronised");
        exchange(null);
    }

    /// Resumes with the buffers that an earlier process left for a record, and returns whether there
    /// were any. There must be no session.
    boolean adopt(DurableRecord record) throws BlockException {
        Layers found = source instanceof DurableBuffers kept ? kept.find(record, disk, budget()) : null;
        if (found != null) {
            show(found);
        }
        return found != null;
    }

    /// Deletes the damaged buffers that an earlier process has left.
    void discardDamaged(DurableRecord record) throws BlockException {
        if (source instanceof DurableBuffers kept) {
            kept.discardDamaged(record, disk);
        }
    }

    /// Whether an earlier process has left buffers for a record.
    boolean has(DurableRecord record) {
        return source instanceof DurableBuffers kept && kept.has(record);
    }

    /// Whether the buffers outlive their process and a power failure.
    boolean areDurable() {
        return source.isDurable();
    }

    /// Starts with empty buffers, so that the current disk is the given checkpoint.
    void begin(Identity checkpoint) throws BlockException {
        prepare(checkpoint);
        swap();
    }

    /// Whether the guest wrote since the checkpoint.
    boolean holdsGuestsWrites() {
        Layers now = layers;
        return now != null && now.activeBytes() > 0;
    }

    /// Begins a failover that keeps the checkpoint and the guest's writes, for [#commit].
    ///
    /// @param losses durably marks a range of the disk as lost, because its before-image is
    /// @return the gate to the resulting disk, on which the primary's device is built
    Gate beginCommit(Layers.Ranges losses) {
        finish();
        Layers kept = layers;
        if (kept == null) {
            return disk;
        }
        CommitDevice device = new CommitDevice(disk, kept, losses);
        Commit begun = new Commit(device, new Gate(device));
        commit = begun;
        return begun.edge();
    }

    /// Writes the buffers to the disk while the guest runs. After a failure, the next call continues.
    ///
    /// @param changes receives each range before the commit changes it
    /// @throws BlockException if a range could not be written
    void commit(Layers.Ranges changes) throws BlockException {
        Commit current = commit;
        Layers committed = layers;
        if (current != null && committed != null) {
            committed.forEachHeld(changes);
            new Committer(current.device(), committed, disk).run();
        }
    }

    /// Switches from the commit to the plain disk and releases the buffers. The state file must already
    /// record that a restart does not need them.
    public void settle() {
        Commit current = commit;
        if (current != null) {
            current.device().progress().settled();
            current.edge().drain();
            current.edge().replace(disk.device());
            current.edge().open();
            commit = null;
            discard();
        }
    }

    /// Releases all buffers permanently. The guest no longer uses them.
    public void discard() {
        finish();
        exchange(null);
    }

    private void finish() {
        lock.lock();
        try {
            release(fresh);
            fresh = null;
            finished = true;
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

    /// Fails the flushes that wait for the end of a commit.
    public void failFlushes(BlockException cause) {
        Commit current = commit;
        if (current != null) {
            current.device().progress().failed(cause);
        }
    }

    /// Closes the buffers. Durable ones are flushed and stay on disk. No request may be in flight.
    void close() throws BlockException {
        Attempts<BlockException> flushes = new Attempts<>(BlockException.class);
        flushes.make(deferred::finishSession);
        if (source.isDurable()) {
            Layers kept = layers;
            finished = true;
            layers = null;
            if (kept != null) {
                flushes.make(kept::flush);
            }
        } else {
            discard();
        }
        source.close();
        flushes.finish();
    }

    private ByteBudget budget() {
        return new ByteBudget(limitBytes, () -> listener.buffersFilling(bufferedBytes(), limitBytes));
    }

    /// Puts buffers behind the guest's gate, and releases the old ones.
    private void show(Layers next) {
        guest.serve(new ObservedDevice(next.guest(), new FirstWrite(listener)));
        exchange(next);
    }

    private void exchange(@Nullable Layers next) {
        lock.lock();
        try {
            release(layers);
            layers = next;
        } finally {
            lock.unlock();
        }
    }

    /// Frees old buffers and creates the next ones in the background. Freeing 1 GiB takes 100 ms of CPU
    /// time and creating files may wait for the disk, which must not delay the checkpoint.
    private void release(@Nullable Layers old) {
        RELEASER.schedule(() -> recycle(old), RELEASE_DELAY_MILLIS, TimeUnit.MILLISECONDS);
    }

    private void recycle(@Nullable Layers old) {
        if (old != null) {
            source.release(old);
        }
        try {
            prepare();
        } catch (BlockException e) {
            LOG.debug("cannot prepare buffers, retrying at the next checkpoint: {}", e.getMessage());
        }
    }
}
