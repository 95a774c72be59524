package dev.lockstep.nbd.server.transmission;

import dev.lockstep.block.WriteRecord.Progress;
import dev.lockstep.block.WriteRecord.Reply;
import dev.lockstep.unix.LoopThreads.LeadLost;
import dev.lockstep.unix.Spinner;
import dev.lockstep.unix.Watchdog;
import io.netty.channel.EventLoop;
import java.nio.ByteBuffer;
import java.time.Duration;
import java.util.ArrayDeque;
import java.util.ArrayList;
import java.util.Deque;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.RejectedExecutionException;
import java.util.concurrent.TimeUnit;
import java.util.function.Consumer;
import org.jspecify.annotations.Nullable;

/// The small writes of one connection that run without a thread, each as a [WriteRecord]. Confined to the event loop.
///
/// A tick starts its writes, sends once to each peer, writes the local copies, reads the replies that have arrived,
/// and answers what has completed. If the peers have recently replied within [#REPLY_SPIN], further ticks poll for the
/// other replies. Otherwise one job of the loop waits for them, and causes the next tick.
///
/// A write gets a thread as soon as it must wait for anything else. So do all writes when the [Watchdog] finds that a
/// call hangs or a peer is late. The time-outs of the devices begin then.
final class RecordedWrites {
    /// A larger write costs more than its threads, which let its copies use several cores.
    private static final int WRITE_BYTES_MAX = InlineIo.PIECE_BYTES;

    /// The longest poll for a reply. A peer in the same rack replies sooner, and waking a thread can take as long.
    private static final Duration REPLY_SPIN = Duration.ofNanos(300_000);

    private final EventLoop loop;
    private final BlockingJobs jobs;
    private final LoopBuffers buffers = LoopBuffers.current();
    private final Consumer<List<Request>> answer;
    private final Consumer<List<Request>> startThreads;
    private final Runnable tick = this::tick;
    private final Runnable poll = this::poll;
    private final Runnable takeOver = this::takeOver;
    private final Spinner spinner = new Spinner(REPLY_SPIN);

    // A write is in one of these, in this order, unless a call is using it.
    private final Deque<Request> arrived = new ArrayDeque<>();
    private final Deque<Request> started = new ArrayDeque<>();
    private final Deque<Request> waiting = new ArrayDeque<>();
    private List<Request> completed = new ArrayList<>();
    private List<Request> blocked = new ArrayList<>();

    /// Whether a job is reading replies, and whether the writes that it waits for have been given threads.
    private boolean isReading;

    private boolean isReaderLate;

    /// Whether a call of [#poll] is due.
    private boolean isPolling;

    /// Whether a call has lost the lead, and has not returned. A connection therefore holds one such thread at most.
    private boolean hasLateCall;

    /// Whether the watchdog will call [#checkProgress], and the oldest write at the last call.
    private boolean isWatched;

    private @Nullable Request oldest;

    /// @param answer sends the replies to some writes
    /// @param startThreads executes some writes with blocking code
    RecordedWrites(EventLoop loop, Consumer<List<Request>> answer, Consumer<List<Request>> startThreads) {
        this.loop = loop;
        this.jobs = (BlockingJobs) loop;
        this.answer = answer;
        this.startThreads = startThreads;
    }

    /// Executes the writes of one tick.
    void start(List<Request> writes) {
        boolean isLate = hasLateCall || isReaderLate;
        boolean isHealthy = !isLate && jobs.watchesCalls() && buffers.ticks.allowsStep();
        for (Request write : writes) {
            (isHealthy && !write.isFua() && write.length <= WRITE_BYTES_MAX ? arrived : blocked).add(write);
        }
        jobs.defer(tick);
    }

    private void tick() {
        buffers.ticks.beginStep();
        for (Request write = arrived.poll(); write != null; write = arrived.poll()) {
            Request starting = write;
            ByteBuffer data = write.payload().nioBuffer();
            call(write, () -> starting.startNow(data));
            started.add(write);
        }
        for (Request write : started) {
            call(null, write.record()::send);
        }
        while (!started.isEmpty()) {
            call(null, started.getFirst().record()::writeLocally);
            waiting.add(started.remove());
        }
        readReplies();
        for (int count = waiting.size(); count > 0; count--) {
            advance(waiting.remove());
        }
        buffers.ticks.endStep();
        if (!started.isEmpty()) {
            jobs.defer(tick);
        } else if (!waiting.isEmpty() && !isReading && !isPolling) {
            awaitReplies();
        }
        passOn();
    }

    /// Reads what has arrived from the peers that the oldest write waits for.
    private void readReplies() {
        if (isReading || waiting.isEmpty()) {
            return;
        }
        for (Reply reply : waiting.getFirst().record().replies()) {
            if (reply.progress() == Progress.WAITING) {
                call(null, reply::pollConnection);
            }
        }
    }

    private void awaitReplies() {
        if (buffers.polls && buffers.yields.allowsStep() && spinner.keepsPolling(System.nanoTime())) {
            isPolling = true;
            // Unlike a plain task, it lets the loop poll its sockets first.
            loop.schedule(poll, 0, TimeUnit.NANOSECONDS);
        } else if (!startReading()) {
            blockAll();
        }
    }

    @SuppressWarnings("ThreadPriorityCheck") // A peer on this host may need the core; nothing relies on it.
    private void poll() {
        isPolling = false;
        buffers.yields.beginStep();
        Thread.yield();
        buffers.yields.endStep();
        jobs.defer(tick);
    }

    private void advance(Request write) {
        switch (write.record().progress()) {
            case WAITING -> waiting.add(write);
            case BLOCKED -> blocked.add(write);
            case REPLIED -> {
                call(write, write.record()::advance);
                started.add(write);
                spinner.foundWork(System.nanoTime());
            }
            case COMPLETE -> {
                call(write, write::executeCatching);
                completed.add(write);
                buffers.countRequest();
                spinner.foundWork(System.nanoTime());
            }
        }
    }

    /// Makes a call that may hang. Another thread then continues with [#takeOver].
    ///
    /// @param owned a write that cannot continue before the call has returned
    private void call(@Nullable Request owned, Runnable call) {
        long number = jobs.beginCall(takeOver);
        try {
            call.run();
        } catch (RuntimeException | Error e) {
            Thread.currentThread().getUncaughtExceptionHandler().uncaughtException(Thread.currentThread(), e);
        }
        if (!jobs.endCall(number)) {
            if (owned != null) {
                Thread.startVirtualThread(owned);
            }
            runOnLoop(() -> hasLateCall = false, () -> {});
            throw new LeadLost();
        }
    }

    private void takeOver() {
        hasLateCall = true;
        buffers.ticks.endStep();
        blockAll();
        passOn();
    }

    /// Gives each write that is not complete a virtual thread.
    private void blockAll() {
        for (Deque<Request> writes : List.of(waiting, started, arrived)) {
            writes.forEach(Thread::startVirtualThread);
            writes.clear();
        }
    }

    private void passOn() {
        if (!waiting.isEmpty() && !isWatched) {
            isWatched = true;
            Watchdog.runAtNextSample(() -> runOnLoop(this::checkProgress, this::blockAll));
        }
        if (!blocked.isEmpty()) {
            List<Request> writes = blocked;
            blocked = new ArrayList<>();
            startThreads.accept(writes);
        }
        if (!completed.isEmpty()) {
            List<Request> writes = completed;
            completed = new ArrayList<>();
            answer.accept(writes);
        }
    }

    /// Starts the job that waits for replies on each connection that owes one, unless no thread is available.
    private boolean startReading() {
        Map<Object, Reply> awaited = HashMap.newHashMap(2);
        for (Request write : waiting) {
            for (Reply reply : write.record().replies()) {
                if (reply.progress() == Progress.WAITING) {
                    awaited.putIfAbsent(reply.connection(), reply);
                }
            }
        }
        isReading = jobs.offer(() -> awaited.values().forEach(Reply::readConnection), () -> {
            isReading = false;
            isReaderLate = false;
            jobs.defer(tick);
        });
        return isReading;
    }

    /// Gives the writes threads if the oldest has waited since the previous sample of the watchdog.
    private void checkProgress() {
        isWatched = false;
        if (oldest != null && oldest.equals(waiting.peek())) {
            isReaderLate = isReading;
            blockAll();
        }
        oldest = waiting.peek();
        passOn();
    }

    /// @param otherwise runs on the calling thread if the loop has ended
    private void runOnLoop(Runnable task, Runnable otherwise) {
        try {
            loop.execute(task);
        } catch (RejectedExecutionException _) {
            otherwise.run();
        }
    }
}
