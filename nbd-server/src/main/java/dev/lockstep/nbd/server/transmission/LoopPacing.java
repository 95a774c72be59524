package dev.lockstep.nbd.server.transmission;

import io.netty.channel.SelectStrategy;
import io.netty.util.IntSupplier;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.concurrent.locks.LockSupport;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/// When a loop that found no more work looks again. Confined to the loop's thread.
///
/// With few requests about, it polls for a while and only then sleeps until there is more: waking a
/// thread costs tens of microseconds, which is most of the time of a lone small request. It does so
/// only after requests that it did itself: those that it handed over need the core.
///
/// With many, polling does harm: it picks up every request by itself, so that each costs a read and
/// a write of the socket, and a wake-up of the client too. So the loop then naps between its ticks,
/// for as long as the clients need for their next few requests, and finds those together.
///
/// How many requests the clients would keep in flight, polling hides, and how fast they are depends
/// on them and on the machine. So a longer nap in a while finds out both.
public final class LoopPacing implements SelectStrategy {
    /// So many requests are to be found together. By then most of what a tick costs is shared, and
    /// a client with twice as many in flight never waits for us.
    private static final int BATCH = 8;

    /// So many ticks in a row with less than half of that end the naps: the clients do not have as
    /// many in flight any more, or each takes long. A single one is a client that lost its core.
    private static final int POOR_TICKS_MAX = 8;

    /// Requests between two trials. One takes as long as sixteen requests: a hundredth of the time
    /// of a client that has but one in flight.
    private static final int TRIAL_INTERVAL = 1024;

    /// What clients are taken to need for a request: the leanest spends 6 us. The upper bound is
    /// one for naps too, since a client with one request in flight may be among those that have
    /// many.
    private static final long CLIENT_NANOS_MIN = 2_000;

    private static final long CLIENT_NANOS_MAX = 12_000;

    /// What a thread sleeps beyond the time it asked for.
    private static final long OVERSLEPT_NANOS = 15_000;

    private static final Logger LOG = LoggerFactory.getLogger(LoopPacing.class);

    private enum Mode {
        POLLING,
        TRYING,
        NAPPING
    }

    private final long spinNanos;
    private Mode mode = Mode.POLLING;

    /// What the clients need for a request, as far as is known.
    private long clientNanos;

    /// Requests since polling began, and when that was.
    private int polled;

    private long polledSinceNanos = System.nanoTime();
    private int poorTicks;
    private long tickBeganNanos;
    private long tickBeforeNanos;
    private boolean idle;
    private long pollsUntilNanos;
    private boolean napsAreShort;

    public LoopPacing(Duration spin) {
        spinNanos = spin.toNanos();
    }

    @Override
    public int calculateStrategy(IntSupplier poll, boolean hasTasks) throws Exception {
        int requests = LoopBuffers.current().takeRequests();
        if (requests > 0 && !hasTasks) {
            nap(nanosAfter(requests));
        }
        int ready = poll.get();
        long now = System.nanoTime();
        if (ready > 0 || hasTasks) {
            idle = false;
            tickBeforeNanos = tickBeganNanos;
            tickBeganNanos = now;
            return ready;
        }
        if (!idle) {
            idle = true;
            pollsUntilNanos = requests > 0 ? now + spinNanos : now;
        }
        if (now - pollsUntilNanos < 0) {
            Thread.onSpinWait();
            return 0;
        }
        idle = false;
        return SelectStrategy.SELECT;
    }

    /// How long to nap after a tick of so many requests.
    private long nanosAfter(int requests) {
        return switch (mode) {
            case POLLING -> afterPolling(requests);
            case TRYING -> {
                // A client with this many in flight is never without replies while we nap.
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
            poorTicks = 0;
            long needed = bounded((tickBeganNanos - tickBeforeNanos) / requests);
            clientNanos += (needed - clientNanos) / 8;
        } else if (++poorTicks == POOR_TICKS_MAX) {
            poorTicks = 0;
            polledSinceNanos = System.nanoTime();
            mode = Mode.POLLING;
            return 0;
        }
        // The clients have been at work on the replies during the tick as well.
        return BATCH * clientNanos - (System.nanoTime() - tickBeganNanos);
    }

    private static long bounded(long nanos) {
        return Math.clamp(nanos, CLIENT_NANOS_MIN, CLIENT_NANOS_MAX);
    }

    private void nap(long nanos) {
        if (nanos <= OVERSLEPT_NANOS) {
            return;
        }
        if (!napsAreShort) {
            napsAreShort = true;
            wakeOnTime();
        }
        LockSupport.parkNanos(nanos - OVERSLEPT_NANOS);
    }

    /// By default Linux lets a thread sleep 50 us too long, in order to wake several together.
    private static void wakeOnTime() {
        try {
            Path thread = Path.of("/proc/thread-self").toRealPath().getFileName();
            Files.writeString(Path.of("/proc", thread.toString(), "timerslack_ns"), "1");
        } catch (IOException e) {
            LOG.debug("naps take longer than asked for: {}", e.toString());
        }
    }
}
