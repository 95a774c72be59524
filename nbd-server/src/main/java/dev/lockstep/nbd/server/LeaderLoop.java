package dev.lockstep.nbd.server;

import dev.lockstep.nbd.server.transmission.BlockingJobs;
import dev.lockstep.nbd.server.transmission.LoopPacing;
import dev.lockstep.unix.LoopThreads;
import dev.lockstep.unix.LoopThreads.Turn;
import io.netty.channel.DefaultSelectStrategyFactory;
import io.netty.channel.IoEventLoopGroup;
import io.netty.channel.SelectStrategy;
import io.netty.channel.SingleThreadIoEventLoop;
import io.netty.channel.epoll.EpollIoHandler;
import io.netty.util.IntSupplier;
import io.netty.util.concurrent.DefaultThreadFactory;
import io.netty.util.concurrent.FastThreadLocalThread;
import io.netty.util.internal.InternalThreadLocalMap;
import java.io.IOException;
import java.time.Duration;
import java.util.Objects;
import java.util.concurrent.Executor;
import java.util.concurrent.Semaphore;
import java.util.concurrent.TimeUnit;
import org.jspecify.annotations.Nullable;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/// A Netty event loop on [LoopThreads], whose leader counts as the loop's thread and has its thread-local state.
///
/// Netty's own thread waits until the shutdown, and then runs the loop to its end.
final class LeaderLoop extends SingleThreadIoEventLoop implements BlockingJobs {
    private static final Logger LOG = LoggerFactory.getLogger(LeaderLoop.class);

    /// How long a turn runs tasks before the sockets are polled again.
    private static final long TASK_NANOS = TimeUnit.MILLISECONDS.toNanos(100);

    private final Polling polling;
    private final Semaphore handedBack = new Semaphore(0);

    /// Null while Netty's thread runs the loop.
    private volatile @Nullable LoopThreads threads;

    /// @param spin see [ServerOptions#spin]
    LeaderLoop(IoEventLoopGroup parent, Executor executor, Duration spin) {
        this(parent, executor, new Polling(spin));
    }

    private LeaderLoop(IoEventLoopGroup parent, Executor executor, Polling polling) {
        super(parent, executor, PatchedEpollHandler.of(EpollIoHandler.newFactory(0, () -> polling)));
        this.polling = polling;
    }

    /// Keeps Netty from sleeping or spinning while a job may return for the lead.
    private static final class Polling implements SelectStrategy {
        private final SelectStrategy usual;
        boolean maySleep = true;

        Polling(Duration spin) {
            usual = spin.isZero() ? DefaultSelectStrategyFactory.INSTANCE.newSelectStrategy() : new LoopPacing(spin);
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
                    maySleep -> turn(locals, maySleep),
                    handler.descriptor(),
                    new DefaultThreadFactory("nbd-loop", true));
            handler.onWakeup(() -> {
                if (!inEventLoop()) {
                    started.wake();
                }
            });
            threads = started;
            started.start();
            handedBack.acquireUninterruptibly();
        } catch (IOException | OutOfMemoryError e) {
            LOG.warn("an event loop passes all writes to virtual threads, which is slower: {}", e.getMessage());
        }
        threads = null;
        polling.maySleep = !isShuttingDown();
        super.run();
    }

    private Turn turn(InternalThreadLocalMap locals, boolean maySleep) {
        LoopThreads current = Objects.requireNonNull(threads);
        FastThreadLocalThread thread = (FastThreadLocalThread) Thread.currentThread();
        thread.setThreadLocalMap(locals);
        try {
            // Events that are not polled now keep the descriptor readable.
            if (!current.finishJobs()) {
                polling.maySleep = maySleep;
                runIo();
            }
            runAllTasks(TASK_NANOS);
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

    @Override
    public boolean inEventLoop(Thread thread) {
        LoopThreads current = threads;
        return current == null ? super.inEventLoop(thread) : current.isLeader(thread);
    }

    @Override
    public boolean offer(Runnable work, Runnable then) {
        LoopThreads current = threads;
        return current != null && current.offer(work, then);
    }
}
