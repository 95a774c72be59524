package dev.lockstep.colo.secondary;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.colo.disk.GuestGate;
import dev.lockstep.colo.machine.Identity;
import java.util.Objects;
import java.util.Optional;
import java.util.concurrent.locks.ReentrantLock;
import java.util.function.UnaryOperator;
import org.jspecify.annotations.Nullable;
import org.slf4j.LoggerFactory;

/// A secondary's replication target: its disk behind one gate for each session, and its buffers if it has any.
///
/// Failing a session's gate fences that session. The device behind it is switched while the gate is drained.
///
/// **Threads.** [#drain] and [#fence] block. The other methods return at once and must not be called
/// concurrently.
final class SecondaryStack implements AutoCloseable {
    /// Receives events on the threads of requests. Its methods must not block.
    interface Listener {
        /// Called before the guest's first write since the checkpoint.
        void guestWrites();

        /// Called when a request of the primary, or a deferred write, has failed.
        void targetFailed(BlockException cause);

        /// Called when the buffers pass 80 % of their limit.
        void buffersFilling(long bufferedBytes, long limitBytes);
    }

    private final Gate disk;
    private final GuestGate guest;
    private final @Nullable CheckpointBuffers buffers;
    private final TargetObserver primary;
    private final UnaryOperator<BlockDevice> marking;

    /// Guards `target` and `targetShut`. Not held during requests.
    private final ReentrantLock lock = new ReentrantLock();

    private @Nullable Gate target;
    private boolean targetShut;

    private @Nullable BlockException closeFailure;

    /// @param source null for a node without buffers
    /// @param limitBytes the limit for both buffers together
    /// @param marking wraps the target, so that it marks the write-intent bitmap
    SecondaryStack(
            Gate disk,
            GuestGate guest,
            @Nullable BufferSource source,
            long limitBytes,
            Listener listener,
            UnaryOperator<BlockDevice> marking) {
        this.marking = marking;
        this.disk = disk;
        this.guest = guest;
        this.buffers = source == null ? null : new CheckpointBuffers(disk, guest, source, limitBytes, listener);
        this.primary = new TargetObserver(listener);
    }

    GuestGate guest() {
        return guest;
    }

    Optional<CheckpointBuffers> buffers() {
        return Optional.ofNullable(buffers);
    }

    /// Returns the buffers, for an action that the state machine orders only on a node that has them.
    CheckpointBuffers requireBuffers() {
        return Objects.requireNonNull(buffers, "this node has no buffers");
    }

    /// Resumes the requests of the guest and the primary, if they are suspended.
    void resume() {
        guest.release();
        lock.lock();
        try {
            openShutTarget();
        } finally {
            lock.unlock();
        }
    }

    /// Prepares a checkpoint. Suspends the primary's requests until the swap or [#resume], waits for
    /// those in flight and for the suspended guest's, and flushes the disk unless the primary has done
    /// so since its last write.
    ///
    /// @param next the checkpoint after which the fresh buffers are named, if there is to be one
    /// @throws BlockException if the buffers or the disk failed, or the guest was resumed meanwhile
    void drain(Optional<Identity> next) throws BlockException {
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
        if (!guest.gate().awaitQuiet() || (session != null && !session.awaitQuiet())) {
            throw new BlockException(Kind.GONE, "the guest was resumed before it was drained");
        }
        if (buffers != null) {
            buffers.deferred.drain();
        }
        if (primary.isUnflushed()) {
            disk.flush();
        }
        if (next.isPresent()) {
            requireBuffers().prepare(next.get());
        } else if (buffers != null) {
            buffers.prepare();
        }
    }

    /// Fails the session's gate, so that it admits no further request.
    ///
    /// @return the gate to pass to [#fence]; null if there was no session
    @Nullable
    Gate closeTarget(String reason) {
        lock.lock();
        try {
            Gate session = target;
            target = null;
            buffers().ifPresent(it -> it.deferred.setInSession(false));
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
    void fence(@Nullable Gate session) throws BlockException {
        if (session != null && !session.awaitQuiet()) {
            throw new IllegalStateException("a fenced gate cannot be reopened");
        }
        if (buffers != null) {
            buffers.deferred.finishSession();
        }
        disk.flush();
    }

    /// Opens the gate of a new session. There must be no other, and the guest must be drained.
    ///
    /// @param saving whether to save before-images. If not, the buffers are released and the guest's
    ///     requests fail until the next swap
    Gate openTarget(boolean saving) {
        lock.lock();
        try {
            if (target != null) {
                throw new IllegalStateException("the target is already open for a session");
            }
            if (!saving) {
                buffers().ifPresent(CheckpointBuffers::forget);
            }
            buffers().ifPresent(it -> it.deferred.setInSession(true));
            target = new Gate(targetDevice(saving));
            targetShut = false;
            return target;
        } finally {
            lock.unlock();
        }
    }

    /// Makes the current disk the checkpoint, with the buffers that [#drain] created. The guest and the target
    /// must be drained.
    void swapBuffers() {
        requireBuffers().swap();
        switchTarget(true);
    }

    /// Releases the buffers and stops saving before-images. The guest and the target must be drained.
    void stopSaving() {
        buffers().ifPresent(CheckpointBuffers::forget);
        switchTarget(false);
    }

    private void switchTarget(boolean saving) {
        lock.lock();
        try {
            if (target != null) {
                target.replace(targetDevice(saving));
            }
            openShutTarget();
        } finally {
            lock.unlock();
        }
    }

    private BlockDevice targetDevice(boolean saving) {
        return new ObservedDevice(marking.apply(saving ? requireBuffers().target() : disk), primary);
    }

    private void openShutTarget() {
        if (target != null && targetShut) {
            targetShut = false;
            target.open();
        }
    }

    /// Closes the buffers. No request may be in flight.
    @Override
    public void close() {
        try {
            if (buffers().isPresent()) {
                buffers().orElseThrow().close();
            }
        } catch (BlockException e) {
            LoggerFactory.getLogger("lockstep.colo").warn("unflushed writes may be lost: {}", e.getMessage());
            closeFailure = e;
        }
    }

    /// Fails if [#close] could not store all writes. That fails a stop, but not the recovery from a disk's failure.
    void requireFlushed() throws BlockException {
        if (closeFailure != null) {
            throw closeFailure;
        }
    }
}
