package dev.lockstep.nbd.server;

import dev.lockstep.nbd.server.transmission.BlockingJobs;
import dev.lockstep.nbd.server.transmission.LoopPacing;
import dev.lockstep.unix.LoopThreads;
import dev.lockstep.unix.LoopThreads.LeadLost;
import dev.lockstep.unix.LoopThreads.Turn;
import io.netty.channel.DefaultSelectStrategyFactory;
import io.netty.channel.IoEventLoopGroup;
import io.netty.channel.SelectStrategy;
import io.netty.channel.SingleThreadIoEventLoop;
import io.netty.util.IntSupplier;
import io.netty.util.concurrent.DefaultThreadFactory;
import io.netty.util.concurrent.FastThreadLocalThread;
import io.netty.util.internal.InternalThreadLocalMap;
import java.io.IOException;
import java.time.Duration;
import java.util.ArrayDeque;
import java.util.Deque;
import java.util.Objects;
import java.util.Queue;
import java.util.concurrent.Executor;
import java.util.concurrent.Semaphore;
import org.jspecify.annotations.Nullable;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/// A Netty event loop on [LoopThreads], whose leader counts as the loop's thread and has its thread-local state.
///
/// The events, tasks and steps of a turn are all taken from queues, so a new leader can continue it.
///
/// Netty's own thread waits until the shutdown, and then runs the loop to its end.
final class LeaderLoop extends SingleThreadIoEventLoop implements BlockingJobs {
    private static final Logger LOG = LoggerFactory.getLogger(LeaderLoop.class);

    /// How many tasks a turn runs before the sockets are polled again.
    private static final int TASKS_MAX = 1024;

    private static final long UNWATCHED = 0;

    private final Polling polling;
    private final boolean isReplicated;
    private final Queue<Runnable> events = new ArrayDeque<>();
    private final Deque<Runnable> steps = new ArrayDeque<>();
    private final Semaphore handedBack = new Semaphore(0);

    /// Null while Netty's thread runs the loop.
    private volatile @Nullable LoopThreads threads;

    /// Continues the step that is in a call; null outside of calls.
    private @Nullable Runnable takeOver;

    /// The thread-local state that is not in use. Calls have their own, because one that has lost the lead must not
    /// share Netty's buffer caches with the loop.
    private @Nullable InternalThreadLocalMap otherLocals;

    /// @param spin see [ServerOptions#spin]
    /// @param isReplicated whether to warn if the loop cannot run jobs; also see [LoopPacing]
    LeaderLoop(IoEventLoopGroup parent, Executor executor, Duration spin, boolean isReplicated) {
        this(parent, executor, new Polling(spin, isReplicated), isReplicated);
    }

    private LeaderLoop(IoEventLoopGroup parent, Executor executor, Polling polling, boolean isReplicated) {
        super(parent, executor, loop -> new PatchedEpollHandler(loop, polling));
        this.polling = polling;
        this.isReplicated = isReplicated;
    }

    /// Keeps Netty from sleeping or spinning while a job may return for the lead.
    private static final class Polling implements SelectStrategy {
        private final SelectStrategy usual;
        boolean maySleep = true;

        Polling(Duration spin, boolean isReplicated) {
            usual = spin.isZero()
                    ? DefaultSelectStrategyFactory.INSTANCE.newSelectStrategy()
                    : new LoopPacing(spin, isReplicated);
        }

        @Override
        public int calculateStrategy(IntSupplier poll, boolean hasTasks) throws Exception {
            return maySleep ? usual.calculateStrategy(poll, hasTasks) : poll.get();
        }
    }

    @Override
    protected void run() {
        PatchedEpollHandler handler = (PatchedEpollHandler) ioHandler();
        InternalThreadLocalMap locals = InternalThreadLocalMap.get();
        try {
            LoopThreads started = new LoopThreads(
                    maySleep -> turn(locals, maySleep), source(handler), new DefaultThreadFactory("nbd-loop", true));
            handler.onWakeup(() -> {
                if (!inEventLoop()) {
                    started.wake();
                }
            });
            handler.events = events::add;
            threads = started;
            started.start();
            handedBack.acquireUninterruptibly();
        } catch (IOException | OutOfMemoryError e) {
            LOG.warn("an event loop has only one thread, so a hung disk can stop it: {}", e.getMessage());
        }
        threads = null;
        handler.events = Runnable::run;
        polling.maySleep = !isShuttingDown();
        super.run();
    }

    /// Only jobs need Netty's descriptor, which is inaccessible on the module path.
    private int source(PatchedEpollHandler handler) {
        try {
            return handler.descriptor();
        } catch (IOException e) {
            if (isReplicated) {
                LOG.warn("an event loop passes all writes to virtual threads, which is slower: {}", e.getMessage());
            }
            return LoopThreads.NO_SOURCE;
        }
    }

    private Turn turn(InternalThreadLocalMap locals, boolean maySleep) {
        LoopThreads current = Objects.requireNonNull(threads);
        FastThreadLocalThread thread = (FastThreadLocalThread) Thread.currentThread();
        thread.setThreadLocalMap(locals);
        try {
            if (takeOver != null) {
                steps.addFirst(takeOver);
                otherLocals = null;
                takeOver = null;
            }
            runEvents();
            // Events that are not polled now keep the descriptor readable.
            if (!current.finishJobs()) {
                polling.maySleep = maySleep;
                runIo();
            }
            runEvents();
            runTasks();
        } catch (LeadLost e) {
            throw e;
        } catch (RuntimeException | Error e) {
            LOG.warn("unexpected failure in an event loop", e);
            return Turn.BUSY;
        } finally {
            thread.setThreadLocalMap(null);
        }
        if (isShuttingDown()) {
            handedBack.release();
            return Turn.ENDED;
        }
        return hasTasks() || hasScheduledTasks() ? Turn.BUSY : Turn.IDLE;
    }

    private void runEvents() {
        while (!steps.isEmpty() || !events.isEmpty()) {
            (steps.isEmpty() ? events : steps).remove().run();
        }
    }

    private void runTasks() {
        while (hasScheduledTasks()) {
            addTask(pollScheduledTask());
        }
        Runnable task;
        for (int count = 0; count < TASKS_MAX && (task = pollTask()) != null; count++) {
            task.run();
            runEvents();
        }
        afterRunningAllTasks();
    }

    @Override
    public void defer(Runnable step) {
        if (threads == null) {
            step.run();
        } else {
            steps.add(step);
        }
    }

    @Override
    public boolean watchesCalls() {
        return threads != null;
    }

    @Override
    public long beginCall(Runnable takeOver) {
        LoopThreads current = threads;
        if (current == null) {
            return UNWATCHED;
        }
        this.takeOver = takeOver;
        swapLocals();
        return current.beginCall();
    }

    @Override
    public boolean endCall(long call) {
        LoopThreads current = threads;
        if (current == null || !current.endCall(call)) {
            return call == UNWATCHED;
        }
        takeOver = null;
        swapLocals();
        return true;
    }

    private void swapLocals() {
        FastThreadLocalThread thread = (FastThreadLocalThread) Thread.currentThread();
        InternalThreadLocalMap used = thread.threadLocalMap();
        thread.setThreadLocalMap(otherLocals);
        otherLocals = used;
    }

    @Override
    public boolean inEventLoop(Thread thread) {
        LoopThreads current = threads;
        return current == null ? super.inEventLoop(thread) : takeOver == null && current.isLeader(thread);
    }

    @Override
    public boolean offer(Runnable work, Runnable then) {
        LoopThreads current = threads;
        return current != null && current.offer(work, then);
    }
}
