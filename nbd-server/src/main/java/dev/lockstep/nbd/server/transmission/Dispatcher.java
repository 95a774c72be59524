package dev.lockstep.nbd.server.transmission;

import dev.lockstep.block.DedicatedThread;
import dev.lockstep.block.WriteBatch;
import dev.lockstep.nbd.NbdProtocol;
import io.netty.channel.EventLoop;
import java.util.ArrayList;
import java.util.List;
import java.util.function.Consumer;

/// Chooses the thread for each blocking request of one connection. Confined to the connection's event loop.
///
/// The requests for which a thread switch matters most run as [BlockingJobs] on a thread of the loop: flushes, a
/// client's lone write, and a replica's cached writes. Every other request gets a virtual thread. A connection has at
/// most two jobs, so a hung disk holds few threads, and a write does not wait for a flush.
final class Dispatcher {
    private final EventLoop loop;
    private final Closing closing;
    private final Consumer<List<Request>> answer;
    private final Lane writes = new Lane(this::write);
    private final Lane syncs = new Lane(Dispatcher::sync);

    /// Whether the jobs run as a [DedicatedThread].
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
        } else if (isWrite && (isReplica || closing.inFlight() == 1)) {
            writes.add(request);
        } else {
            if (!isReplica) {
                // The write that waits for the end of the tick is not alone after all.
                writes.take().forEach(Thread::startVirtualThread);
            }
            Thread.startVirtualThread(request);
        }
    }

    private void write(List<Request> batch) {
        if (isReplica) {
            List<Request> declined = WriteBatch.run(batch, Request::writeCached);
            batch.removeAll(declined);
            declined.forEach(Thread::startVirtualThread);
        } else {
            batch.forEach(Request::executeCatching);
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

    /// Executes requests in batches, one job at a time. A batch holds those of one tick, or those that have arrived
    /// during the previous batch.
    private final class Lane {
        private final Consumer<List<Request>> work;
        private final List<Request> waiting = new ArrayList<>();

        /// Whether a call of [#startBatch] is due.
        private boolean isActive;

        /// @param work executes a batch, and removes the requests that it has passed to other threads
        Lane(Consumer<List<Request>> work) {
            this.work = work;
        }

        void add(Request request) {
            waiting.add(request);
            if (!isActive) {
                isActive = true;
                loop.execute(this::startBatch);
            }
        }

        List<Request> take() {
            List<Request> batch = new ArrayList<>(waiting);
            waiting.clear();
            return batch;
        }

        private void startBatch() {
            List<Request> batch = take();
            Runnable job = () -> work.accept(batch);
            Runnable then = () -> {
                startBatch();
                answer.accept(batch);
                if (!isReplica && closing.inFlight() == 0) {
                    // No other request needs the CPU, so the loop may poll for the next one.
                    LoopBuffers.current().countRequest();
                }
            };
            BlockingJobs jobs = (BlockingJobs) loop;
            isActive = !batch.isEmpty()
                    && (isReplica ? jobs.offer(() -> DedicatedThread.run(job), then) : jobs.offerRequest(job, then));
            if (!isActive) {
                batch.forEach(Thread::startVirtualThread);
            }
        }
    }
}
