package dev.lockstep.nbd.server;

import io.netty.channel.Channel;
import io.netty.channel.ChannelFuture;
import io.netty.channel.EventLoop;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.locks.ReentrantLock;
import org.jspecify.annotations.Nullable;

/// Moves a connection to a dedicated event loop while it is busy, and back to its shared loop afterwards.
///
/// A dedicated loop may wait for the connection's disk, so it executes writes itself. A channel between two loops
/// must not be used, so other threads reach it only through [#execute]. The other methods run on its present loop.
final class LoopAffinity {
    /// A connection is busy if it sends this many requests in a period.
    static final int BUSY_REQUESTS = 64;

    private static final long PERIOD_NANOS = TimeUnit.SECONDS.toNanos(5);

    /// The handler of the connection's requests.
    interface Handler {
        /// Stops at the end of a request, and runs `paused` when none is in flight, unless the connection ends.
        void pause(Runnable paused);

        /// Continues on the calling thread's loop.
        void resume();
    }

    private final Channel channel;
    private final Transport transport;
    private final Handler handler;
    private final EventLoop shared;

    /// Guards `deferred`, and with it the channel's choice of loop.
    private final ReentrantLock lock = new ReentrantLock();

    /// The tasks that wait for the end of a move; null unless the channel is between two loops.
    private @Nullable List<Runnable> deferred;

    /// The loop that this connection has taken from the transport, or null.
    private volatile @Nullable EventLoop dedicated;

    private int requests;
    private long periodBeganNanos = System.nanoTime();

    LoopAffinity(Channel channel, Transport transport, Handler handler) {
        this.channel = channel;
        this.transport = transport;
        this.handler = handler;
        shared = channel.eventLoop();
    }

    /// Returns the loop on which the connection began.
    EventLoop sharedLoop() {
        return shared;
    }

    /// Whether the connection's loop may be waiting for a disk. Thread-safe.
    boolean isDedicated() {
        return dedicated != null;
    }

    /// Runs a task on the channel's loop; at once if that is the calling thread. Thread-safe.
    void execute(Runnable task) {
        EventLoop loop;
        lock.lock();
        try {
            if (deferred != null) {
                deferred.add(task);
                return;
            }
            loop = channel.eventLoop();
        } finally {
            lock.unlock();
        }
        if (loop.inEventLoop()) {
            task.run();
        } else {
            loop.execute(() -> execute(task));
        }
    }

    /// Counts a request.
    void countRequest() {
        if (++requests < BUSY_REQUESTS || dedicated != null) {
            return;
        }
        long now = System.nanoTime();
        EventLoop taken = now - periodBeganNanos < PERIOD_NANOS ? transport.takeDedicatedLoop() : null;
        requests = 0;
        periodBeganNanos = now;
        if (taken != null) {
            dedicated = taken;
            handler.pause(() -> move(taken, this::awaitIdle));
        }
    }

    private void awaitIdle() {
        requests = 0;
        var _ = channel.eventLoop().schedule(this::leaveIfIdle, PERIOD_NANOS, TimeUnit.NANOSECONDS);
    }

    private void leaveIfIdle() {
        if (!channel.isOpen()) {
            return;
        }
        if (requests < 0 || requests >= BUSY_REQUESTS) {
            awaitIdle();
        } else {
            handler.pause(() -> move(shared, this::release));
        }
    }

    /// Returns the dedicated loop to the transport, if the connection has one.
    void release() {
        EventLoop taken = dedicated;
        dedicated = null;
        if (taken != null) {
            transport.returnDedicatedLoop(taken);
        }
    }

    private void move(EventLoop target, Runnable arrived) {
        setDeferred(new ArrayList<>());
        ChannelFuture _ = channel.deregister()
                .addListener(_ -> target.register(channel)
                        .addListener(_ -> target.execute(() -> {
                            List<Runnable> tasks = setDeferred(null);
                            arrived.run();
                            handler.resume();
                            tasks.forEach(this::execute);
                        })));
    }

    /// Replaces the deferred tasks, and returns the previous ones.
    private List<Runnable> setDeferred(@Nullable List<Runnable> tasks) {
        lock.lock();
        try {
            List<Runnable> before = deferred == null ? List.of() : deferred;
            deferred = tasks;
            return before;
        } finally {
            lock.unlock();
        }
    }
}
