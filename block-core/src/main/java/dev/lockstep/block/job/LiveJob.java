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
import dev.lockstep.block.Extent;
import dev.lockstep.block.copy.CopyControl;
import dev.lockstep.block.copy.DeviceCopy;
import dev.lockstep.block.graph.CopiedData;
import java.time.Duration;
import java.util.EnumSet;
import java.util.List;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.function.IntConsumer;
import java.util.function.LongSupplier;
import org.jspecify.annotations.Nullable;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/// A block job: work on disks that are in use, with the states and verbs of QEMU's jobs.
///
/// The job's [LiveWork] runs on a virtual thread, and its copies on further threads. A verb that the current status
/// does not allow throws a [BlockException].
public final class LiveJob {
    private static final Logger LOG = LoggerFactory.getLogger(LiveJob.class);

    /// How long a cancelled or failed job waits for its requests before it abandons them.
    private static final Duration STALL_TIMEOUT = Duration.ofSeconds(5);

    /// How long the job then waits for its driver to restore the graph.
    private static final Duration CLEANUP_TIMEOUT = Duration.ofSeconds(2);

    /// QEMU's job status.
    public enum Status {
        CREATED,
        RUNNING,
        PAUSED,
        /// The job can be completed, and keeps its target up to date until then.
        READY,
        /// Paused while ready.
        STANDBY,
        /// The work is done; the job waits for the others of its group.
        WAITING,
        /// Only the graph change remains.
        PENDING,
        ABORTING,
        CONCLUDED,
        /// The job has been dismissed.
        NULL
    }

    /// A command to a job.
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

    /// The last I/O error that paused the job; reset when it resumes.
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
    private final AtomicBoolean isWatched = new AtomicBoolean();
    private final AtomicBoolean isAborted = new AtomicBoolean();
    private volatile Duration stallTimeout = STALL_TIMEOUT;
    private volatile @Nullable BlockException failure;
    private volatile Progress progress = new Progress(() -> 0, () -> 0);

    /// Sources of the current and total progress, in bytes.
    private record Progress(LongSupplier done, LongSupplier total) {}

    /// Creates a job, which [#start] runs.
    ///
    /// @param type QEMU's name for the job type, such as `mirror`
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

    /// Starts the job's thread.
    public void start() {
        state.move(RUNNING);
        Thread.ofVirtual().name("job-" + id).start(this::live);
    }

    /// The job ID.
    public String id() {
        return id;
    }

    /// The job type, such as `mirror`.
    public String type() {
        return type;
    }

    /// The options with which the job was created. See [#bytesPerSecond] for the current rate limit.
    public JobTerms terms() {
        return terms;
    }

    /// The current status.
    public Status status() {
        return state.status();
    }

    /// The rate limit; 0 for none.
    public long bytesPerSecond() {
        return state.bytesPerSecond();
    }

    /// Whether a command or an I/O error has paused the job.
    public boolean isPaused() {
        return state.hasReceived(Verb.PAUSE);
    }

    /// The job's I/O status.
    public IoStatus ioStatus() {
        return state.ioStatus();
    }

    /// Whether the job was cancelled.
    public boolean isCancelled() {
        return state.isCancelled();
    }

    /// The error that ended the job, or null.
    public @Nullable BlockException error() {
        return failure;
    }

    /// Whether every acknowledged guest write is on the target (`actively-synced`).
    public boolean isSynced() {
        return work.isSynced();
    }

    /// The lost ranges of a backup's source that were copied as zeroes.
    public List<Extent> lost() {
        return work instanceof BackupWork backup ? backup.lost() : List.of();
    }

    /// The number of bytes processed.
    public long doneBytes() {
        return Math.min(progress.done.getAsLong(), totalBytes());
    }

    /// The current estimate of the total number of bytes.
    public long totalBytes() {
        return progress.total.getAsLong();
    }

    /// Pauses the job at its next step.
    ///
    /// @throws BlockException if the current status does not allow it
    public void pause() throws BlockException {
        state.apply(Verb.PAUSE);
    }

    /// Resumes a paused job.
    public void resume() throws BlockException {
        state.apply(Verb.RESUME);
    }

    /// Sets the rate limit; 0 for none.
    public void setSpeed(long bytesPerSecond) throws BlockException {
        state.limit(bytesPerSecond);
    }

    /// Sets whether guest writes wait for a mirror's target.
    public void setWriteBlocking(boolean wanted) throws BlockException {
        state.apply(Verb.CHANGE);
        work.setWriteBlocking(wanted);
    }

    /// Completes a ready job, including its graph change.
    public void complete() throws BlockException {
        state.apply(Verb.COMPLETE);
    }

    /// Cancels the job.
    ///
    /// @param atOnce if false, a ready job completes successfully but without its graph change
    public void cancel(boolean atOnce) throws BlockException {
        if (atOnce) {
            state.forceCancel();
        } else {
            state.apply(Verb.CANCEL);
        }
        if (isCancelled()) {
            work.stopWaiting();
            watch(new BlockException(Kind.GONE, "job '%s' was cancelled".formatted(id)));
            if (terms.group() != null) {
                terms.group().fail();
            }
        }
    }

    /// Fails the job from another thread, without blocking. Does nothing if the job is already ending.
    void fail(BlockException cause) {
        if (state.fail(cause)) {
            LOG.warn("job {}: {}", id, cause.getMessage());
            watch(cause);
        }
    }

    /// Sets how long the job waits for its requests once it is cancelled or has failed.
    void setStallTimeout(Duration timeout) {
        stallTimeout = timeout;
    }

    /// Finalizes the job and all others of its group, which lets them change the graph.
    public void finish() throws BlockException {
        state.apply(Verb.FINALIZE);
        JobGroup group = terms.group();
        for (LiveJob job : group == null ? List.<LiveJob>of() : group.jobs()) {
            if (!job.equals(this) && !job.terms.autoFinalize()) {
                // Its work is done too, but its thread may not have changed the status yet.
                job.state.awaitStatus(EnumSet.range(PENDING, NULL));
                job.state.apply(Verb.FINALIZE);
            }
        }
    }

    /// Dismisses a concluded job.
    public void dismiss() throws BlockException {
        state.apply(Verb.DISMISS);
        state.move(NULL);
    }

    /// Waits until the job has ended.
    public void awaitEnd() {
        state.awaitStatus(EnumSet.of(CONCLUDED, NULL));
    }

    /// Waits until the job has ended, or until the time-out, since a request may hang.
    public void awaitEnd(Duration timeout) {
        state.awaitStatus(EnumSet.of(CONCLUDED, NULL), timeout);
    }

    /// If the job is aborting, waits until it has ended or until the time-out.
    public void letGiveUp(Duration timeout) {
        if (status() == ABORTING) {
            state.awaitStatus(terms.autoDismiss() ? EnumSet.of(NULL) : EnumSet.of(CONCLUDED, NULL), timeout);
        }
    }

    /// The control that the job's copies consult before each step.
    CopyControl control(IntConsumer onStep) {
        state.setStepListener(onStep);
        return state;
    }

    /// The control for a job that cannot repeat lost writes, and therefore fails at the first step after a loss.
    CopyControl control(WriteBehind target, CopiedData copied) {
        return control(bytes -> {
            try {
                copied.requireIntact();
                target.count(bytes);
                copied.count(bytes);
            } catch (BlockException e) {
                fail(e);
            }
        });
    }

    /// Whether the job has accepted the last command that it needs to succeed, and has not been cancelled since.
    public boolean isCompleting() {
        boolean asked = state.hasReceived(Verb.COMPLETE) || state.hasReceived(Verb.CANCEL);
        return !isCancelled() && (state.hasReceived(Verb.FINALIZE) || (asked && terms.autoFinalize()));
    }

    /// Whether a ready job was cancelled softly instead of being completed, and so ends without its graph change.
    public boolean keepsGraph() {
        return state.hasReceived(Verb.CANCEL) && !state.hasReceived(Verb.COMPLETE);
    }

    /// Sets the sources of the job's progress.
    void setProgress(LongSupplier done, LongSupplier total) {
        progress = new Progress(done, total);
    }

    /// Reports the progress of work that runs its own loop, and waits while the job is paused.
    ///
    /// @throws BlockException if the job was cancelled
    public void advance(long doneBytes, long totalBytes) throws BlockException {
        setProgress(() -> doneBytes, () -> totalBytes);
        state.pausePoint();
    }

    /// Runs a copy of `size` bytes and reports its progress as the job's.
    void run(DeviceCopy copy, long size) throws BlockException {
        setProgress(copy::doneBytes, () -> size);
        copy.run();
    }

    /// Makes the job ready for completion.
    void makeReady() {
        if (status() == RUNNING && !isCancelled()) {
            state.move(READY);
            listener.ready(this);
        }
    }

    /// Emits `JOB_STATUS_CHANGE` for `paused` and then `running`, without pausing the job.
    ///
    /// QEMU emits this pair when it drains the graph for a job, and clients expect the same sequence.
    void emitPauseEvents() {
        state.move(PAUSED);
        state.move(RUNNING);
    }

    /// Waits up to `millis` for a command to complete or cancel.
    ///
    /// @return whether one was received
    boolean endsWithin(long millis) throws BlockException {
        return state.endsWithin(millis);
    }

    private void live() {
        try {
            if (terms.group() != null) {
                terms.group().throwIfFailed();
            }
            work.run(this);
            state.pausePoint();
            state.throwIgnored();
            state.move(WAITING);
            if (terms.group() != null) {
                terms.group().awaitOthers();
            }
            state.move(PENDING);
            if (!terms.autoFinalize()) {
                listener.pending(this);
                state.awaitVerb(Verb.FINALIZE);
            }
            work.catchUp(state.urgent());
            if (terms.group() == null) {
                beginCommit();
            } else {
                terms.group().beginCommit();
            }
            work.commit();
            state.end();
        } catch (BlockException e) {
            abort(e);
        } catch (RuntimeException | Error e) {
            LOG.error("job {} failed with an internal error", id, e);
            abort(new BlockException(Kind.IO, "internal error: " + e, e));
        }
    }

    /// Rejects cancellation from now on.
    ///
    /// @throws BlockException if the job was cancelled
    void beginCommit() throws BlockException {
        state.beginCommit();
    }

    /// Accepts cancellation again until [#beginCommit], unless the others of a group are changing the graph.
    ///
    /// @return a control that stops copies on cancellation
    CopyControl allowCancel() {
        if (terms.group() == null) {
            state.allowCancel();
        }
        return state.urgent();
    }

    /// Restores the graph and concludes the job. Only the first call does anything.
    private void abort(BlockException cause) {
        if (isAborted.getAndSet(true)) {
            return;
        }
        enterAborting(cause);
        watch(cause);
        try {
            work.abort();
        } catch (RuntimeException | Error e) {
            LOG.error("job {} could not clean up after aborting", id, e);
        }
        state.end();
    }

    private void enterAborting(BlockException cause) {
        if (status().compareTo(ABORTING) >= 0) {
            return;
        }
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
    }

    /// Ensures that the job ends even if a request never returns.
    private void watch(BlockException cause) {
        if (!isWatched.getAndSet(true)) {
            Thread.ofVirtual().name("job-watchdog-" + id).start(() -> endIfStalled(cause));
        }
    }

    private void endIfStalled(BlockException cause) {
        if (hasEndedAfter(stallTimeout)) {
            return;
        }
        LOG.warn("job {}: a request has not completed; the job ends without waiting for it", id);
        if (work.abandon(cause)) {
            Thread.ofVirtual().name("job-abort-" + id).start(() -> abort(cause));
            if (hasEndedAfter(CLEANUP_TIMEOUT)) {
                return;
            }
        }
        // The thread that hangs releases the remaining nodes when its request returns.
        enterAborting(cause);
        state.end();
    }

    private boolean hasEndedAfter(Duration timeout) {
        awaitEnd(timeout);
        return status().compareTo(CONCLUDED) >= 0;
    }
}
