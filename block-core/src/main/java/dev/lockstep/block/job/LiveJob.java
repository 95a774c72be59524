package dev.lockstep.block.job;

import static dev.lockstep.block.job.LiveJob.Status.ABORTING;
import static dev.lockstep.block.job.LiveJob.Status.CONCLUDED;
import static dev.lockstep.block.job.LiveJob.Status.CREATED;
import static dev.lockstep.block.job.LiveJob.Status.NULL;
import static dev.lockstep.block.job.LiveJob.Status.PAUSED;
import static dev.lockstep.block.job.LiveJob.Status.PENDING;
import static dev.lockstep.block.job.LiveJob.Status.READY;
import static dev.lockstep.block.job.LiveJob.Status.RUNNING;
import static dev.lockstep.block.job.LiveJob.Status.STANDBY;
import static dev.lockstep.block.job.LiveJob.Status.WAITING;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.copy.CopyControl;
import dev.lockstep.block.copy.DeviceCopy;
import java.time.Duration;
import java.util.EnumSet;
import java.util.List;
import java.util.function.LongSupplier;
import org.jspecify.annotations.Nullable;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/// Work on disks that guests go on using, with the states and the verbs of QEMU's jobs.
///
/// The work runs on a thread of its own, and its copies on more. All of them ask [#control] before
/// every step.
public final class LiveJob {
    private static final Logger LOG = LoggerFactory.getLogger(LiveJob.class);

    /// Where a job is in its life.
    public enum Status {
        CREATED,
        RUNNING,
        PAUSED,
        /// It may be completed, and keeps its result up to date until then.
        READY,
        /// Paused while ready.
        STANDBY,
        /// The work is done.
        WAITING,
        /// What is left are changes of the graph.
        PENDING,
        ABORTING,
        CONCLUDED,
        /// Nobody knows it any more.
        NULL
    }

    /// What can be asked of a job, and when.
    public enum Verb {
        CANCEL,
        PAUSE,
        RESUME,
        SET_SPEED,
        CHANGE,
        COMPLETE,
        FINALIZE,
        DISMISS;

        boolean fits(Status status) {
            return switch (this) {
                case CANCEL -> status.compareTo(PENDING) <= 0;
                case PAUSE, RESUME, SET_SPEED, CHANGE -> status.compareTo(STANDBY) <= 0;
                case COMPLETE -> status == READY || status == STANDBY;
                case FINALIZE -> status == PENDING;
                case DISMISS -> status == CONCLUDED;
            };
        }
    }

    /// How the last request went that failed, since somebody let the job go on.
    public enum IoStatus {
        OK,
        FAILED,
        NOSPACE
    }

    private final String id;
    private final String type;
    private final JobTerms terms;
    private final LiveWork work;
    private final LiveListener listener;
    private final JobState state;
    private volatile @Nullable BlockException failure;
    private volatile Progress progress = new Progress(() -> 0, () -> 0);

    /// How much is done, and how much there is.
    private record Progress(LongSupplier done, LongSupplier total) {}

    /// A job that [#start] begins.
    ///
    /// @param type as QEMU names it: `mirror`
    public LiveJob(String id, String type, JobTerms terms, LiveWork work, LiveListener listener) {
        this.id = id;
        this.type = type;
        this.terms = terms;
        this.work = work;
        this.listener = listener;
        state = new JobState(this, terms, work.leavesOut(), listener);
        if (terms.group() != null) {
            terms.group().add(this);
        }
        listener.changed(this, CREATED);
    }

    /// Begins the work.
    public void start() {
        state.move(RUNNING);
        Thread.ofVirtual().name("job-" + id).start(this::live);
    }

    /// What people call it.
    public String id() {
        return id;
    }

    /// What kind of job it is.
    public String type() {
        return type;
    }

    /// How it goes on and ends, but for its speed.
    public JobTerms terms() {
        return terms;
    }

    /// Where it is in its life.
    public Status status() {
        return state.status();
    }

    /// The limit of its speed, 0 for none.
    public long bytesPerSecond() {
        return state.bytesPerSecond();
    }

    /// Whether somebody has paused it, or a failure has.
    public boolean isPaused() {
        return state.wasTold(Verb.PAUSE);
    }

    /// Whether its requests succeed.
    public IoStatus ioStatus() {
        return state.ioStatus();
    }

    /// Whether it was given up.
    public boolean isCancelled() {
        return state.isGivenUp();
    }

    /// Why it failed, or null.
    public @Nullable BlockException error() {
        return failure;
    }

    /// Whether its target always has what the guest was told is written.
    public boolean isSynced() {
        return work.isSynced();
    }

    /// How many bytes are dealt with.
    public long doneBytes() {
        return Math.min(progress.done.getAsLong(), totalBytes());
    }

    /// How many there are at the moment.
    public long totalBytes() {
        return progress.total.getAsLong();
    }

    /// Lets it rest soon.
    ///
    /// @throws BlockException if it cannot be asked that now, here and below
    public void pause() throws BlockException {
        state.tell(Verb.PAUSE);
    }

    /// Lets it go on.
    public void resume() throws BlockException {
        state.tell(Verb.RESUME);
    }

    /// Limits its speed, 0 for no limit.
    public void setSpeed(long bytesPerSecond) throws BlockException {
        state.limit(bytesPerSecond);
    }

    /// Says whether a guest's writes wait for the target from now on.
    public void setWriteBlocking(boolean wanted) throws BlockException {
        state.tell(Verb.CHANGE);
        work.setWriteBlocking(wanted);
    }

    /// Ends one that is ready, with all that its work does to the graph.
    public void complete() throws BlockException {
        state.tell(Verb.COMPLETE);
    }

    /// Gives it up.
    ///
    /// @param atOnce otherwise one that is ready ends well, but for the change of the graph
    public void cancel(boolean atOnce) throws BlockException {
        if (atOnce) {
            state.giveUp();
        } else {
            state.tell(Verb.CANCEL);
        }
        if (isCancelled()) {
            work.stopWaiting();
            if (terms.group() != null) {
                terms.group().fail();
            }
        }
    }

    /// Lets it change the graph, and all jobs of its group.
    public void finish() throws BlockException {
        state.tell(Verb.FINALIZE);
        JobGroup group = terms.group();
        for (LiveJob job : group == null ? List.<LiveJob>of() : group.jobs()) {
            if (!job.equals(this) && !job.terms.autoFinalize()) {
                // Its work is done too, but its own thread may not have said so yet.
                job.state.awaitStatus(EnumSet.range(PENDING, NULL));
                job.state.tell(Verb.FINALIZE);
            }
        }
    }

    /// Lets it be forgotten.
    public void dismiss() throws BlockException {
        state.tell(Verb.DISMISS);
        state.move(NULL);
    }

    /// Returns when it has ended.
    public void awaitEnd() {
        state.awaitStatus(EnumSet.of(CONCLUDED, NULL));
    }

    /// Returns when it has ended, or after that time: it may wait for a request that hangs.
    public void awaitEnd(Duration patience) {
        state.awaitStatus(EnumSet.of(CONCLUDED, NULL), patience);
    }

    /// Lets one that is giving up do so, or that time pass: what it waits for may hang.
    public void letGiveUp(Duration patience) {
        if (status() == ABORTING) {
            state.awaitStatus(terms.autoDismiss() ? EnumSet.of(NULL) : EnumSet.of(CONCLUDED, NULL), patience);
        }
    }

    /// What its copies ask before every step.
    CopyControl control(WriteBehind target) {
        state.tellSteps(target::count);
        return state;
    }

    /// Whether a job that is ready was told to give up the change of the graph.
    public boolean keepsGraph() {
        return state.wasTold(Verb.CANCEL);
    }

    /// Shows how far the work is.
    void shows(LongSupplier done, LongSupplier total) {
        progress = new Progress(done, total);
    }

    /// Makes a copy that looks at `size` bytes, and shows how far that is.
    void run(DeviceCopy copy, long size) throws BlockException {
        shows(copy::doneBytes, () -> size);
        copy.run();
    }

    /// Says that the job may be completed.
    void becomesReady() {
        if (status() == RUNNING && !isCancelled()) {
            state.move(READY);
            listener.ready(this);
        }
    }

    /// Tells of a rest that is over at once. QEMU's jobs tell of one when the graph stands still
    /// for them, and programs go by what they are told.
    void tellsOfRest() {
        state.move(PAUSED);
        state.move(RUNNING);
    }

    /// Waits a moment for an order to end.
    ///
    /// @return whether there is one
    boolean endsWithin(long millis) throws BlockException {
        return state.endsWithin(millis);
    }

    private void live() {
        try {
            if (terms.group() != null) {
                terms.group().throwIfFailed();
            }
            work.run(this);
            state.rest();
            state.throwIgnored();
            state.move(WAITING);
            if (terms.group() != null) {
                terms.group().awaitOthers();
            }
            state.move(PENDING);
            if (!terms.autoFinalize()) {
                listener.pending(this);
                state.awaitOrder(Verb.FINALIZE);
            }
            work.catchUp(state.urgent());
            if (terms.group() == null) {
                beginCommit();
            } else {
                terms.group().beginCommit();
            }
            work.commit();
        } catch (BlockException e) {
            fail(e);
        } catch (RuntimeException | Error e) {
            LOG.error("job {} went wrong", id, e);
            fail(new BlockException(Kind.IO, "internal error: " + e, e));
        }
        state.end();
    }

    /// Cannot be given up any more from now on.
    ///
    /// @throws BlockException if it was
    void beginCommit() throws BlockException {
        state.beginCommit();
    }

    private void fail(BlockException cause) {
        if (terms.group() != null && terms.group().hasFailed()) {
            state.abandon();
        }
        if (!isCancelled()) {
            failure = cause;
        }
        state.move(ABORTING);
        if (terms.group() != null) {
            terms.group().fail();
        }
        try {
            work.abort();
        } catch (RuntimeException | Error e) {
            LOG.error("job {} left something behind", id, e);
        }
    }
}
