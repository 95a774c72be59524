package dev.lockstep.nbd.server.transmission;

import dev.lockstep.block.WriteBatch;
import dev.lockstep.nbd.NbdProtocol;
import io.netty.channel.EventLoop;
import java.util.ArrayList;
import java.util.List;
import java.util.function.Consumer;
import java.util.function.Predicate;
import org.jspecify.annotations.Nullable;

/// Chooses the thread for each blocking request of one connection. Confined to the connection's event loop.
///
/// The writes of a tick form one batch, and so do its flushes. A client's writes first go to [RecordedWrites]. What
/// remains of a batch runs as one of the [BlockingJobs] on a thread of the loop, or else its requests start together on
/// virtual threads. Every other request gets a virtual thread at once. Writes and flushes have one job each, so a hung
/// disk holds few threads, and a write does not wait for a flush.
final class Dispatcher {
    private final EventLoop loop;
    private final Closing closing;
    private final Consumer<List<Request>> answer;
    private final Lane writes = new Lane(this::startWrites);
    private final Lane syncs = new Lane(this::startSyncs);

    private @Nullable RecordedWrites recorded;

    /// Whether the jobs run as a [WriteBatch].
    boolean isReplica;

    /// @param answer sends the replies to the requests that a job has completed
    Dispatcher(EventLoop loop, Closing closing, Consumer<List<Request>> answer) {
        this.loop = loop;
        this.closing = closing;
        this.answer = answer;
    }

    void start(Request request) {
        boolean isWrite = request.type == NbdProtocol.CMD_WRITE;
        if (!(loop instanceof BlockingJobs) || request.verdict != null) {
            Thread.startVirtualThread(request);
        } else if (request.type == NbdProtocol.CMD_FLUSH || (isWrite && isReplica && request.isFua())) {
            syncs.add(request);
        } else if (isWrite) {
            writes.add(request);
        } else {
            Thread.startVirtualThread(request);
        }
    }

    private boolean startWrites(List<Request> batch) {
        if (isReplica) {
            return startJob(batch, () -> writeCached(batch), writes::startBatch);
        }
        if (recorded == null) {
            recorded = new RecordedWrites(loop, answer, this::startBlocked);
        }
        recorded.start(batch);
        return false;
    }

    /// Starts the writes that need a thread.
    private void startBlocked(List<Request> batch) {
        if (closing.inFlight() == 1) {
            // The next writes do not wait for this job.
            boolean _ = startJob(batch, batch.getFirst()::executeCatching, () -> {});
        } else {
            LoopBuffers.current().countPassedOn(batch.size());
            startTogether(batch);
        }
    }

    private boolean startSyncs(List<Request> batch) {
        return startJob(batch, () -> sync(batch), syncs::startBatch);
    }

    /// Starts a batch as a job, and returns true, unless no thread is available for one.
    ///
    /// @param work executes the batch, and removes the requests that it has passed to other threads
    /// @param next runs on the loop after the job
    private boolean startJob(List<Request> batch, Runnable work, Runnable next) {
        Runnable then = () -> {
            next.run();
            answer.accept(batch);
            if (!isReplica && closing.inFlight() == 0) {
                // No other request needs the CPU, so the loop may poll for the next one.
                LoopBuffers.current().countRequest();
            }
        };
        boolean isJob = ((BlockingJobs) loop).offer(isReplica ? () -> WriteBatch.run(work) : work, then);
        if (!isJob) {
            startTogether(batch);
        }
        return isJob;
    }

    private static void writeCached(List<Request> batch) {
        List<Request> declined = WriteBatch.run(batch, Request::writeCached);
        batch.removeAll(declined);
        startTogether(declined);
    }

    /// Gives each request a virtual thread, so that one which waits delays no other. They start from one carrier, so
    /// they cost one wake-up, and their requests to a peer share system calls.
    private static void startTogether(List<Request> batch) {
        if (batch.size() == 1) {
            Thread.startVirtualThread(batch.getFirst());
        } else if (!batch.isEmpty()) {
            Thread.startVirtualThread(() -> batch.forEach(Thread::startVirtualThread));
        }
    }

    /// Executes flushes and writes with FUA, which share one flush.
    private static void sync(List<Request> batch) {
        if (batch.size() == 1) {
            batch.getFirst().executeCatching();
            return;
        }
        batch.removeIf(request -> request.type == NbdProtocol.CMD_WRITE && isPassedOn(request));
        if (!batch.isEmpty()) {
            Request.flushTogether(batch);
        }
    }

    /// Executes a write, unless it needs a read or a sync first. It then gets a virtual thread, and delays no other.
    private static boolean isPassedOn(Request write) {
        if (write.writeCached()) {
            return false;
        }
        Thread.startVirtualThread(write);
        return true;
    }

    /// Collects requests in batches. A batch holds those of one tick, or those that have arrived during the last job.
    private final class Lane {
        private final Predicate<List<Request>> starter;
        private final List<Request> waiting = new ArrayList<>();

        /// Whether a call of [#startBatch] is due.
        private boolean isActive;

        /// @param starter starts a batch, and returns whether its job will call [#startBatch]
        Lane(Predicate<List<Request>> starter) {
            this.starter = starter;
        }

        void add(Request request) {
            waiting.add(request);
            if (!isActive) {
                isActive = true;
                loop.execute(this::startBatch);
            }
        }

        void startBatch() {
            List<Request> batch = new ArrayList<>(waiting);
            waiting.clear();
            isActive = !batch.isEmpty() && starter.test(batch);
        }
    }
}
