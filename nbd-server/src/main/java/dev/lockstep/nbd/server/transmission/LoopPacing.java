package dev.lockstep.nbd.server.transmission;

import dev.lockstep.unix.Spinner;
import io.netty.channel.SelectStrategy;
import io.netty.util.IntSupplier;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.concurrent.locks.LockSupport;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/// Decides how an idle event loop waits: by polling, napping or sleeping. Confined to the loop's thread.
///
/// At low queue depths the loop polls briefly before it sleeps, because a wake-up costs tens of microseconds, which
/// is most of the latency of a small request. It polls only after fast-path requests and lone jobs; other slow-path
/// requests need the CPU. For the [Spinner], a request counts when it has ended.
///
/// At high queue depths polling is harmful: it picks up each request separately, which costs a socket read, a
/// socket write and a client wake-up each. The loop then naps between ticks for as long as the clients need to send
/// a batch. It also naps between batches of writes that other threads execute, except in a replicated server, where
/// a nap would leave the peers idle.
///
/// Polling hides the clients' queue depth and speed, so an occasional longer nap measures both.
public final class LoopPacing implements SelectStrategy {
    /// The target batch size. It amortises most of a tick's cost, and a client with twice as many requests in
    /// flight never waits.
    private static final int BATCH = 8;

    /// This many consecutive ticks with less than half a batch end the napping. A single one may be a descheduled
    /// client.
    private static final int SPARSE_TICKS_MAX = 8;

    /// The number of requests between two trials. A trial takes as long as 16 requests, which costs a client at
    /// queue depth 1 about 1 % of its time.
    private static final int TRIAL_INTERVAL = 1024;

    /// The bounds of the assumed client time per request; the fastest client needs 6 us. The upper bound also
    /// limits naps, since a client at queue depth 1 may share the loop with deeper queues.
    private static final long CLIENT_NANOS_MIN = 2_000;

    private static final long CLIENT_NANOS_MAX = 12_000;

    /// The timer slack: how much longer a thread sleeps than requested.
    private static final long TIMER_SLACK_NANOS = 15_000;

    /// The timer slack belongs to a thread, and a loop's thread can be replaced.
    private static final ThreadLocal<Boolean> SLEEPS_ARE_SHORT = ThreadLocal.withInitial(() -> false);

    private static final Logger LOG = LoggerFactory.getLogger(LoopPacing.class);

    private enum Mode {
        POLLING,
        TRYING,
        NAPPING
    }

    private final Spinner spinner;
    private final boolean isReplicated;
    private Mode mode = Mode.POLLING;

    /// The estimated time that the clients need for one request.
    private long clientNanos;

    /// The number of requests since polling began, and its start time.
    private int polled;

    private long polledSinceNanos = System.nanoTime();
    private int sparseTicks;
    private long tickBeganNanos;
    private long tickBeforeNanos;
    private boolean idle;

    /// Creates the pacing of a server that may be replicated. Such a server polls only after short requests.
    public LoopPacing(Duration spin, boolean isReplicated) {
        this.isReplicated = isReplicated;
        spinner = isReplicated ? new Spinner(spin) : Spinner.afterEveryRequest(spin);
    }

    @Override
    public int calculateStrategy(IntSupplier poll, boolean hasTasks) throws Exception {
        LoopBuffers buffers = LoopBuffers.current();
        buffers.polls = true;
        int completed = buffers.takeRequests();
        int passedOn = buffers.takePassedOn();
        int requests = isReplicated ? completed : completed + passedOn;
        if (requests == 0 && !hasTasks && !idle) {
            return SelectStrategy.SELECT;
        }
        if (completed > 0) {
            spinner.foundWork(System.nanoTime());
        }
        if (requests > 0) {
            nap(hasTasks ? 0 : nanosAfter(requests));
        }
        int ready = poll.get();
        if (ready > 0 || hasTasks) {
            idle = false;
            tickBeforeNanos = tickBeganNanos;
            tickBeganNanos = System.nanoTime();
            return ready;
        }
        idle = spinner.keepsPolling(System.nanoTime());
        return idle ? 0 : SelectStrategy.SELECT;
    }

    /// Returns how long to nap after a tick with the given number of requests.
    private long nanosAfter(int requests) {
        return switch (mode) {
            case POLLING -> afterPolling(requests);
            case TRYING -> {
                // A client with this queue depth does not run out of replies during a nap.
                boolean many = requests >= BATCH * 3 / 2;
                mode = many ? Mode.NAPPING : Mode.POLLING;
                yield many ? BATCH * clientNanos : 0;
            }
            case NAPPING -> afterNap(requests);
        };
    }

    private long afterPolling(int requests) {
        polled += requests;
        if (polled < TRIAL_INTERVAL) {
            return 0;
        }
        long now = System.nanoTime();
        clientNanos = bounded((now - polledSinceNanos) / polled);
        polled = 0;
        polledSinceNanos = now;
        mode = Mode.TRYING;
        return 2 * BATCH * clientNanos;
    }

    private long afterNap(int requests) {
        if (requests >= BATCH / 2) {
            sparseTicks = 0;
            long needed = bounded((tickBeganNanos - tickBeforeNanos) / requests);
            clientNanos += (needed - clientNanos) / 8;
        } else if (++sparseTicks == SPARSE_TICKS_MAX) {
            sparseTicks = 0;
            polledSinceNanos = System.nanoTime();
            mode = Mode.POLLING;
            return 0;
        }
        // The clients have also been processing replies during the tick.
        return BATCH * clientNanos - (System.nanoTime() - tickBeganNanos);
    }

    private static long bounded(long nanos) {
        return Math.clamp(nanos, CLIENT_NANOS_MIN, CLIENT_NANOS_MAX);
    }

    private void nap(long nanos) {
        if (nanos <= TIMER_SLACK_NANOS) {
            return;
        }
        if (!SLEEPS_ARE_SHORT.get()) {
            SLEEPS_ARE_SHORT.set(true);
            wakeOnTime();
        }
        LockSupport.parkNanos(nanos - TIMER_SLACK_NANOS);
    }

    /// Reduces the timer slack, which by default makes Linux sleep 50 us too long.
    private static void wakeOnTime() {
        try {
            Path thread = Path.of("/proc/thread-self").toRealPath().getFileName();
            Files.writeString(Path.of("/proc", thread.toString(), "timerslack_ns"), "1");
        } catch (IOException e) {
            LOG.debug("cannot reduce the timer slack: {}", e.toString());
        }
    }
}
