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

/// Where a job is in its life, and what it was told. Its threads ask here before every step: they
/// wait for their turn, rest while the job is paused, and learn that it was cancelled.
final class JobState implements CopyControl {
    private static final Logger LOG = LoggerFactory.getLogger(JobState.class);

    /// How long a job waits that tries again whatever happens.
    private static final long AGAIN_NANOS = TimeUnit.MILLISECONDS.toNanos(200);

    private final LiveJob job;
    private final JobTerms terms;
    private final boolean leavesOut;
    private final LiveListener listener;
    private volatile IntConsumer copied = _ -> {};

    /// Guards: all that follows. `changed` wakes the job's threads.
    private final ReentrantLock lock = new ReentrantLock();

    private final Condition changed = lock.newCondition();
    private final RateLimit turns = new RateLimit();
    private final Set<Verb> told = EnumSet.noneOf(Verb.class);
    private Status status = CREATED;
    private IoStatus ioStatus = IoStatus.OK;
    private int workers;
    private int resting;
    private boolean givenUp;

    /// Whether its first piece has had its turn. That is copied whatever comes meanwhile: who stops
    /// a job as soon as it has begun finds the same each time, however busy the machine is.
    private boolean begun;

    private boolean commits;
    private boolean reported;
    private @Nullable BlockException ignored;

    /// @param leavesOut as [LiveWork#leavesOut] says
    JobState(LiveJob job, JobTerms terms, boolean leavesOut, LiveListener listener) {
        this.job = job;
        this.terms = terms;
        this.leavesOut = leavesOut;
        this.listener = listener;
        turns.limit(terms.bytesPerSecond());
    }

    /// Tells somebody of every step of its copies, on their threads and outside the lock.
    void tellSteps(IntConsumer bytes) {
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

    /// Whether somebody has said that; a pause only until it is over.
    boolean wasTold(Verb verb) {
        return locked(() -> told.contains(verb));
    }

    /// Whether it is to end at once, and its result is of no use.
    boolean isGivenUp() {
        return locked(() -> givenUp);
    }

    /// Counts it as given up, because another job of its group was or has failed.
    void abandon() {
        boolean _ = locked(() -> givenUp = true);
    }

    /// Fails if something could not be read and was left out.
    void throwIgnored() throws BlockException {
        BlockException cause = locked(() -> ignored);
        if (cause != null) {
            throw cause;
        }
    }

    void move(Status next) {
        lock.lock();
        try {
            become(next);
        } finally {
            lock.unlock();
        }
    }

    /// Ends its life. Whoever asks for the status once he has heard of the end finds it ended.
    void end() {
        lock.lock();
        try {
            listener.ended(job);
            become(CONCLUDED);
            if (terms.autoDismiss()) {
                become(NULL);
            }
        } finally {
            lock.unlock();
        }
    }

    /// The lock is held, so that changes are told in their order.
    private void become(Status next) {
        status = next;
        changed.signalAll();
        listener.changed(job, next);
    }

    /// Takes an order.
    ///
    /// @throws BlockException if the job cannot be told that now
    void tell(Verb verb) throws BlockException {
        lock.lock();
        try {
            require(
                    verb.fits(status) && !(commits && verb == Verb.CANCEL),
                    "Job '%s' in state '%s' cannot accept command verb '%s'"
                            .formatted(job.id(), name(status), name(verb)));
            if (verb == Verb.PAUSE) {
                require(!told.contains(Verb.PAUSE), "Job is already paused");
            } else if (verb == Verb.RESUME) {
                require(told.contains(Verb.PAUSE), "Can't resume a job that was not paused");
                goOn();
            } else if (verb == Verb.CANCEL) {
                givenUp |= status != READY && status != STANDBY;
                goOn();
            }
            told.add(verb);
            changed.signalAll();
        } finally {
            lock.unlock();
        }
    }

    /// Takes no order to give it up from now on: what it does to the graph is done or fails.
    ///
    /// @throws BlockException if it was given up
    void beginCommit() throws BlockException {
        lock.lock();
        try {
            throwIfGivenUp();
            commits = true;
        } finally {
            lock.unlock();
        }
    }

    /// What copies ask that end with the job, but neither rest nor slow down.
    CopyControl urgent() {
        return new CopyControl() {
            @Override
            public void await(int bytes) throws BlockException {
                lock.lock();
                try {
                    throwIfGivenUp();
                } finally {
                    lock.unlock();
                }
            }
        };
    }

    /// Ends it at once, ready or not.
    void giveUp() throws BlockException {
        lock.lock();
        try {
            tell(Verb.CANCEL);
            givenUp = true;
        } finally {
            lock.unlock();
        }
    }

    void limit(long bytesPerSecond) throws BlockException {
        lock.lock();
        try {
            tell(Verb.SET_SPEED);
            turns.limit(bytesPerSecond);
        } finally {
            lock.unlock();
        }
    }

    private static void require(boolean condition, String otherwise) throws BlockException {
        if (!condition) {
            throw new BlockException(Kind.INVALID, otherwise);
        }
    }

    private static String name(Enum<?> value) {
        return value.name().toLowerCase(Locale.ROOT).replace('_', '-');
    }

    /// Returns when it has one of these.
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

    /// Returns when it has one of these, or after that time.
    void awaitStatus(Set<Status> wanted, Duration patience) {
        lock.lock();
        try {
            long left = patience.toNanos();
            while (!wanted.contains(status) && left > 0) {
                left = changed.awaitNanos(left);
            }
        } catch (InterruptedException _) {
            Thread.currentThread().interrupt();
        } finally {
            lock.unlock();
        }
    }

    /// Returns when somebody has said that, or has given the job up.
    void awaitOrder(Verb verb) throws BlockException {
        lock.lock();
        try {
            while (!told.contains(verb) && !givenUp) {
                changed.awaitUninterruptibly();
            }
            throwIfGivenUp();
        } finally {
            lock.unlock();
        }
    }

    /// Waits a moment for an order to end.
    ///
    /// @return whether there is one
    boolean endsWithin(long millis) throws BlockException {
        lock.lock();
        try {
            restWhilePaused();
            long left = TimeUnit.MILLISECONDS.toNanos(millis);
            while (!isToEnd() && !told.contains(Verb.PAUSE) && left > 0) {
                left = changed.awaitNanos(left);
            }
            throwIfGivenUp();
            return isToEnd();
        } catch (InterruptedException _) {
            Thread.currentThread().interrupt();
            return true;
        } finally {
            lock.unlock();
        }
    }

    private boolean isToEnd() {
        return told.contains(Verb.COMPLETE) || told.contains(Verb.CANCEL);
    }

    /// Waits until the next step may be made.
    ///
    /// @throws BlockException if the job was given up
    void rest() throws BlockException {
        lock.lock();
        try {
            restWhilePaused();
        } finally {
            lock.unlock();
        }
    }

    /// The lock is held.
    private void restWhilePaused() throws BlockException {
        resting++;
        while (told.contains(Verb.PAUSE)) {
            standStillIfAllRest();
            changed.awaitUninterruptibly();
        }
        resting--;
        throwIfGivenUp();
    }

    /// A job is at rest once none of its workers does anything. The lock is held.
    private void standStillIfAllRest() {
        if (told.contains(Verb.PAUSE) && resting >= Math.max(1, workers)) {
            standStill();
        }
    }

    private void standStill() {
        if (status == RUNNING || status == READY) {
            become(status == RUNNING ? PAUSED : STANDBY);
        }
    }

    private void goOn() {
        told.remove(Verb.PAUSE);
        ioStatus = IoStatus.OK;
        if (status == PAUSED || status == STANDBY) {
            become(status == PAUSED ? RUNNING : READY);
        }
    }

    /// The lock is held.
    private void throwIfGivenUp() throws BlockException {
        if (givenUp) {
            throw new BlockException(Kind.GONE, "job '%s' was cancelled".formatted(job.id()));
        }
    }

    /// Beside a guest, whose server takes cores as well.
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
        lock.lock();
        try {
            workers--;
            standStillIfAllRest();
        } finally {
            lock.unlock();
        }
    }

    @Override
    public boolean isHeld() {
        return locked(() -> told.contains(Verb.PAUSE) || givenUp || turns.nanosLeft() > 0);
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
        restWhilePaused();
        for (long left = turns.nanosLeft(); left > 0; left = turns.nanosLeft()) {
            long _ = changed.awaitNanos(left);
            restWhilePaused();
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
            throwIfGivenUp();
            if (reported) {
                throw cause;
            }
            if (!told.contains(Verb.PAUSE)) {
                judge(side, cause);
            }
            restWhilePaused();
            return ignored == null;
        } finally {
            lock.unlock();
        }
    }

    /// The lock is held.
    private void judge(Side side, BlockException cause) throws BlockException {
        OnError wanted = side == Side.SOURCE ? terms.onSourceError() : terms.onTargetError();
        OnError action = wanted.against(cause.kind());
        LOG.warn("job {}: {}", job.id(), cause.getMessage());
        listener.failed(job, side, action);
        if (action == OnError.REPORT) {
            reported = true;
            throw cause;
        } else if (action == OnError.STOP) {
            ioStatus = cause.kind() == Kind.NO_SPACE ? IoStatus.NOSPACE : IoStatus.FAILED;
            told.add(Verb.PAUSE);
            standStill();
        } else if (leavesOut) {
            ignored = cause;
        } else {
            waitMoment();
        }
    }

    private void waitMoment() throws BlockException {
        try {
            long left = AGAIN_NANOS;
            while (left > 0 && !givenUp) {
                left = changed.awaitNanos(left);
            }
        } catch (InterruptedException e) {
            throw new BlockException(Kind.GONE, "job '%s' was interrupted".formatted(job.id()), e);
        }
    }

    /// Reads what the lock guards.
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
