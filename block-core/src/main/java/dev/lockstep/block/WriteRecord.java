package dev.lockstep.block;

import java.util.ArrayList;
import java.util.List;
import java.util.Queue;
import java.util.concurrent.ConcurrentLinkedQueue;
import java.util.concurrent.atomic.AtomicInteger;
import org.jspecify.annotations.Nullable;

/// The outstanding parts of a write that has no thread: its requests to peers, and its writes to local disks.
///
/// The devices add the parts in [BlockDevice#startWriteNow]. The caller, normally an event loop, then calls [#send],
/// [#writeLocally] and [#progress]. It always ends with the write's [Pending#await]: on its own thread if every part
/// has succeeded, and otherwise on a thread that may block, after [#leave]. All handling of faults therefore stays in
/// blocking code.
///
/// One thread at a time uses a record, except that another may call [#leave] while a [Step] hangs.
public final class WriteRecord {
    /// A call that normally returns at once.
    public interface Step {
        /// Makes the call if it is unlikely to block, and returns whether it has succeeded.
        boolean runNow();

        /// Lets another thread do what [#runNow] has not done. It does not block.
        void runElsewhere();
    }

    /// The reply of a peer.
    public interface Reply {
        /// Returns whether the reply has arrived, and whether it reports success. It does not block.
        Progress progress();

        /// Returns the connection on which the reply arrives.
        Object connection();

        /// Waits until this reply or another one has arrived on its connection, and reads all that have.
        void readConnection();

        /// Reads the replies that have arrived on its connection. It blocks only if one has arrived in part.
        default void pollConnection() {}
    }

    /// What a write needs next.
    public enum Progress {
        /// A peer has not replied yet.
        WAITING,
        /// The peers have succeeded, and the caller must call [#advance].
        REPLIED,
        /// Every part has succeeded, so awaiting the write is not expected to block.
        COMPLETE,
        /// A part has failed or would block, so the write needs a thread.
        BLOCKED
    }

    private final Queue<Step> sends = new ConcurrentLinkedQueue<>();
    private final Queue<Step> writes = new ConcurrentLinkedQueue<>();
    private volatile boolean isBlocked;

    /// Set before [#leave] takes the steps, and read after a declined step is put back.
    private volatile boolean hasLeft;

    /// The steps that have not succeeded.
    private final AtomicInteger openSteps = new AtomicInteger();

    private final List<Reply> replies = new ArrayList<>(2);
    private @Nullable Runnable afterReplies;

    /// Adds a step that sends the queued requests of a connection. The sends of all records precede their writes.
    public void addSend(Step send) {
        openSteps.incrementAndGet();
        sends.add(send);
    }

    /// Adds a write to a local disk.
    public void addWrite(Step write) {
        openSteps.incrementAndGet();
        writes.add(write);
    }

    /// Adds a request to a peer.
    public void addReply(Reply reply) {
        replies.add(reply);
    }

    /// Sets a task that adds further parts once all peers have succeeded. It does not run if the write is blocked.
    public void afterReplies(Runnable task) {
        afterReplies = task;
    }

    /// Records that the write has a part which runs only when it is awaited.
    public void block() {
        isBlocked = true;
    }

    /// Returns the requests to peers. The caller must not change the list.
    public List<Reply> replies() {
        return replies;
    }

    /// Sends the requests to the peers, together with those of the other records that have been started.
    public void send() {
        run(sends);
    }

    /// Writes to the local disks.
    public void writeLocally() {
        run(writes);
    }

    private void run(Queue<Step> steps) {
        for (Step step = steps.poll(); step != null; step = steps.poll()) {
            if (!step.runNow()) {
                isBlocked = true;
                steps.add(step);
                if (hasLeft) {
                    leave();
                }
                return;
            }
            openSteps.decrementAndGet();
        }
    }

    /// Returns what the write needs next, after [#writeLocally]. It does not block.
    public Progress progress() {
        if (isBlocked || openSteps.get() > 0) {
            return Progress.BLOCKED;
        }
        Progress progress = afterReplies == null ? Progress.COMPLETE : Progress.REPLIED;
        for (Reply reply : replies) {
            Progress own = reply.progress();
            if (own == Progress.BLOCKED) {
                return own;
            }
            progress = own == Progress.WAITING ? own : progress;
        }
        return progress;
    }

    /// Runs the task of [#afterReplies]. [#writeLocally] follows.
    public void advance() {
        Runnable task = afterReplies;
        afterReplies = null;
        if (task != null) {
            task.run();
        }
    }

    /// Whether every part has succeeded, so that awaiting one needs neither a thread nor a time-out.
    public boolean isComplete() {
        return progress() == Progress.COMPLETE;
    }

    /// Passes the steps that have not run to other threads. The thread that awaits an incomplete write calls this
    /// first.
    public void leave() {
        isBlocked = true;
        hasLeft = true;
        for (Queue<Step> steps : List.of(sends, writes)) {
            for (Step step = steps.poll(); step != null; step = steps.poll()) {
                step.runElsewhere();
            }
        }
    }
}
