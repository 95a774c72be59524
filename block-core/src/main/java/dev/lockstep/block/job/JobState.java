package dev.lockstep.block.job;

import static dev.lockstep.block.job.LiveJob.Status.CONCLUDED;
import static dev.lockstep.block.job.LiveJob.Status.CREATED;
import static dev.lockstep.block.job.LiveJob.Status.NULL;
import static dev.lockstep.block.job.LiveJob.Status.PAUSED;
import static dev.lockstep.block.job.LiveJob.Status.READY;
import static dev.lockstep.block.job.LiveJob.Status.RUNNING;
import static dev.lockstep.block.job.LiveJob.Status.STANDBY;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.IoAction;
import dev.lockstep.block.copy.CopyControl;
import dev.lockstep.block.job.LiveJob.IoStatus;
import dev.lockstep.block.job.LiveJob.Status;
import dev.lockstep.block.job.LiveJob.Verb;
import java.time.Duration;
import java.util.EnumSet;
import java.util.Locale;
import java.util.Set;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.locks.Condition;
import java.util.concurrent.locks.ReentrantLock;
import java.util.function.IntConsumer;
import org.jspecify.annotations.Nullable;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/// The status of a job and the commands that it has received. Its threads call it before each step to apply the
/// rate limit, to pause, and to detect cancellation.
final class JobState implements CopyControl {
    private static final Logger LOG = LoggerFactory.getLogger(JobState.class);

    /// The delay before a request is retried under `on-error=ignore`.
    private static final long RETRY_NANOS = TimeUnit.MILLISECONDS.toNanos(200);

    private final LiveJob job;
    private final JobTerms terms;
    private final boolean leavesOut;
    private final LiveListener listener;
    private volatile IntConsumer copied = _ -> {};

    /// Guards the fields below. `changed` wakes the job's threads.
    private final ReentrantLock lock = new ReentrantLock();

    private final Condition changed = lock.newCondition();
    private final RateLimit turns = new RateLimit();
    private final Set<Verb> received = EnumSet.noneOf(Verb.class);
    private Status status = CREATED;
    private IoStatus ioStatus = IoStatus.OK;
    private int workers;
    private int idleWorkers;
    private boolean cancelled;

    /// Whether the first chunk has been admitted. It is always copied, so a job that is paused right after its
    /// start shows the same progress regardless of load.
    private boolean begun;

    private boolean commits;
    private boolean reported;
    private @Nullable BlockException ignored;

    /// The cause given to [#fail].
    private @Nullable BlockException failure;

    /// @param leavesOut see [LiveWork#leavesOut]
    JobState(LiveJob job, JobTerms terms, boolean leavesOut, LiveListener listener) {
        this.job = job;
        this.terms = terms;
        this.leavesOut = leavesOut;
        this.listener = listener;
        turns.limit(terms.bytesPerSecond());
    }

    /// Sets a listener for each copy step. It runs on the copy's threads, outside the lock.
    void setStepListener(IntConsumer bytes) {
        copied = bytes;
    }

    Status status() {
        return locked(() -> status);
    }

    IoStatus ioStatus() {
        return locked(() -> ioStatus);
    }

    long bytesPerSecond() {
        return locked(turns::bytesPerSecond);
    }

    /// Whether the job has received a verb; for a pause, whether it is still in effect.
    boolean hasReceived(Verb verb) {
        return locked(() -> received.contains(verb));
    }

    /// Whether the job was cancelled, so that its result is invalid.
    boolean isCancelled() {
        return locked(() -> cancelled);
    }

    /// Marks the job as cancelled because another job of its group failed or was cancelled.
    void abandon() {
        boolean _ = locked(() -> cancelled = true);
    }

    /// Throws if unreadable data was skipped.
    void throwIgnored() throws BlockException {
        BlockException cause = locked(() -> ignored);
        if (cause != null) {
            throw cause;
        }
    }

    void move(Status next) {
        runLocked(() -> become(next));
    }

    /// Concludes the job. The lock ensures that a client that has received the final event also sees the final
    /// status.
    void end() {
        lock.lock();
        try {
            if (status.compareTo(CONCLUDED) >= 0) {
                return;
            }
            listener.ended(job);
            become(CONCLUDED);
            if (terms.autoDismiss()) {
                become(NULL);
            }
        } finally {
            lock.unlock();
        }
    }

    /// Requires the lock, so that status changes are reported in order. The thread of an abandoned job cannot take
    /// its status back.
    private void become(Status next) {
        if (status.compareTo(Status.ABORTING) >= 0 && next.compareTo(status) <= 0) {
            return;
        }
        status = next;
        changed.signalAll();
        listener.changed(job, next);
    }

    /// Applies a verb.
    ///
    /// @throws BlockException if the current status does not allow it
    void apply(Verb verb) throws BlockException {
        lock.lock();
        try {
            require(
                    verb.fits(status) && !(commits && verb == Verb.CANCEL),
                    "Job '%s' in state '%s' cannot accept command verb '%s'"
                            .formatted(job.id(), name(status), name(verb)));
            switch (verb) {
                case PAUSE -> require(!received.contains(Verb.PAUSE), "Job is already paused");
                case RESUME -> {
                    require(received.contains(Verb.PAUSE), "Can't resume a job that was not paused");
                    resume();
                }
                case COMPLETE ->
                    require(
                            !received.contains(Verb.CANCEL),
                            "The active block job '%s' cannot be completed".formatted(job.id()));
                case CANCEL -> {
                    cancelled |= status != READY && status != STANDBY;
                    resume();
                }
                default -> {}
            }
            received.add(verb);
            changed.signalAll();
        } finally {
            lock.unlock();
        }
    }

    /// Rejects cancellation from now on, while the job changes the graph.
    ///
    /// @throws BlockException if the job was cancelled
    void beginCommit() throws BlockException {
        runLocked(() -> {
            throwIfStopping();
            commits = true;
        });
    }

    /// Undoes [#beginCommit].
    void allowCancel() {
        runLocked(() -> commits = false);
    }

    /// A control for copies that stop on cancellation but ignore pauses and the rate limit.
    CopyControl urgent() {
        return new CopyControl() {
            @Override
            public void await(int bytes) throws BlockException {
                runLocked(() -> throwIfStopping());
            }
        };
    }

    /// Cancels the job even if it is ready.
    void forceCancel() throws BlockException {
        runLocked(() -> {
            apply(Verb.CANCEL);
            cancelled = true;
        });
    }

    /// Makes the job's threads throw `cause` at their next step.
    ///
    /// @return false if the job is already ending
    boolean fail(BlockException cause) {
        return locked(() -> {
            if (isStopping() || commits || !Verb.CANCEL.fits(status)) {
                return false;
            }
            failure = cause;
            resume();
            changed.signalAll();
            return true;
        });
    }

    private boolean isStopping() {
        return cancelled || failure != null;
    }

    void limit(long bytesPerSecond) throws BlockException {
        runLocked(() -> {
            apply(Verb.SET_SPEED);
            turns.limit(bytesPerSecond);
        });
    }

    private static void require(boolean condition, String otherwise) throws BlockException {
        if (!condition) {
            throw new BlockException(Kind.INVALID, otherwise);
        }
    }

    private static String name(Enum<?> value) {
        return value.name().toLowerCase(Locale.ROOT).replace('_', '-');
    }

    /// Waits until the job has one of the statuses.
    void awaitStatus(Set<Status> wanted) {
        lock.lock();
        try {
            while (!wanted.contains(status)) {
                changed.awaitUninterruptibly();
            }
        } finally {
            lock.unlock();
        }
    }

    /// Waits until the job has one of the statuses, or until the time-out.
    void awaitStatus(Set<Status> wanted, Duration timeout) {
        lock.lock();
        try {
            long left = timeout.toNanos();
            while (!wanted.contains(status) && left > 0) {
                left = changed.awaitNanos(left);
            }
        } catch (InterruptedException _) {
            Thread.currentThread().interrupt();
        } finally {
            lock.unlock();
        }
    }

    /// Waits until the job receives a verb, and throws if it is cancelled first.
    void awaitVerb(Verb verb) throws BlockException {
        lock.lock();
        try {
            while (!received.contains(verb) && !isStopping()) {
                changed.awaitUninterruptibly();
            }
            throwIfStopping();
        } finally {
            lock.unlock();
        }
    }

    /// Waits up to `millis` for a command to complete or cancel.
    ///
    /// @return whether one was received
    boolean endsWithin(long millis) throws BlockException {
        lock.lock();
        try {
            waitWhilePaused();
            long left = TimeUnit.MILLISECONDS.toNanos(millis);
            while (!isToEnd() && !received.contains(Verb.PAUSE) && left > 0) {
                left = changed.awaitNanos(left);
            }
            throwIfStopping();
            return isToEnd();
        } catch (InterruptedException _) {
            Thread.currentThread().interrupt();
            return true;
        } finally {
            lock.unlock();
        }
    }

    private boolean isToEnd() {
        return received.contains(Verb.COMPLETE) || received.contains(Verb.CANCEL) || isStopping();
    }

    /// Blocks while the job is paused.
    ///
    /// @throws BlockException if the job was cancelled
    void pausePoint() throws BlockException {
        runLocked(() -> waitWhilePaused());
    }

    /// The lock is held.
    private void waitWhilePaused() throws BlockException {
        idleWorkers++;
        while (received.contains(Verb.PAUSE)) {
            enterPausedIfIdle();
            changed.awaitUninterruptibly();
        }
        idleWorkers--;
        throwIfStopping();
    }

    /// Enters the paused status once all workers are idle. Requires the lock.
    private void enterPausedIfIdle() {
        if (received.contains(Verb.PAUSE) && idleWorkers >= Math.max(1, workers)) {
            enterPaused();
        }
    }

    private void enterPaused() {
        if (status == RUNNING || status == READY) {
            become(status == RUNNING ? PAUSED : STANDBY);
        }
    }

    private void resume() {
        received.remove(Verb.PAUSE);
        ioStatus = IoStatus.OK;
        if (status == PAUSED || status == STANDBY) {
            become(status == PAUSED ? RUNNING : READY);
        }
    }

    /// The lock is held.
    private void throwIfStopping() throws BlockException {
        if (failure != null) {
            throw failure;
        }
        if (cancelled) {
            throw new BlockException(Kind.GONE, "job '%s' was cancelled".formatted(job.id()));
        }
    }

    /// Few workers, since the guest's server needs the cores too.
    @Override
    public int workersPerCore() {
        return 2;
    }

    @Override
    public void join() {
        int _ = locked(() -> ++workers);
    }

    @Override
    public void leave() {
        runLocked(() -> {
            workers--;
            enterPausedIfIdle();
        });
    }

    @Override
    public boolean isHeld() {
        return locked(() -> received.contains(Verb.PAUSE) || isStopping() || turns.nanosLeft() > 0);
    }

    @Override
    public void await(int bytes) throws BlockException {
        lock.lock();
        try {
            if (begun) {
                awaitTurn();
            }
            begun = true;
            turns.take(bytes);
        } catch (InterruptedException e) {
            throw new BlockException(Kind.GONE, "job '%s' was interrupted".formatted(job.id()), e);
        } finally {
            lock.unlock();
        }
        copied.accept(bytes);
    }

    /// The lock is held.
    private void awaitTurn() throws BlockException, InterruptedException {
        waitWhilePaused();
        for (long left = turns.nanosLeft(); left > 0; left = turns.nanosLeft()) {
            long _ = changed.awaitNanos(left);
            waitWhilePaused();
        }
    }

    @Override
    public void giveBack(long bytes) {
        lock.lock();
        try {
            if (bytes > 0 && turns.nanosLeft() > 0) {
                turns.giveBack(bytes);
                changed.signalAll();
            }
        } finally {
            lock.unlock();
        }
    }

    @Override
    public boolean repeats(Side side, BlockException cause) throws BlockException {
        lock.lock();
        try {
            throwIfStopping();
            if (reported) {
                throw cause;
            }
            if (!received.contains(Verb.PAUSE)) {
                applyErrorPolicy(side, cause);
            }
            waitWhilePaused();
            return ignored == null;
        } finally {
            lock.unlock();
        }
    }

    /// The lock is held.
    private void applyErrorPolicy(Side side, BlockException cause) throws BlockException {
        OnError wanted = side == Side.SOURCE ? terms.onSourceError() : terms.onTargetError();
        OnError action = wanted.against(cause.kind());
        LOG.warn("job {}: {}", job.id(), cause.getMessage());
        listener.failed(job, side, action);
        if (action == OnError.REPORT) {
            reported = true;
            throw cause;
        } else if (action == OnError.STOP) {
            ioStatus = cause.kind() == Kind.NO_SPACE ? IoStatus.NOSPACE : IoStatus.FAILED;
            received.add(Verb.PAUSE);
            enterPaused();
        } else if (leavesOut) {
            ignored = cause;
        } else {
            waitBeforeRetry();
        }
    }

    private void waitBeforeRetry() throws BlockException {
        try {
            long left = RETRY_NANOS;
            while (left > 0 && !isStopping()) {
                left = changed.awaitNanos(left);
            }
        } catch (InterruptedException e) {
            throw new BlockException(Kind.GONE, "job '%s' was interrupted".formatted(job.id()), e);
        }
    }

    private <X extends Exception> void runLocked(IoAction<X> step) throws X {
        lock.lock();
        try {
            step.run();
        } finally {
            lock.unlock();
        }
    }

    /// A read of state that the lock guards.
    private interface Look<T extends @Nullable Object> {
        T at();
    }

    private <T extends @Nullable Object> T locked(Look<T> look) {
        lock.lock();
        try {
            return look.at();
        } finally {
            lock.unlock();
        }
    }
}
