package dev.lockstep.colo.link;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.IoCall;
import dev.lockstep.nbd.Deadline;
import java.io.IOException;
import java.time.Duration;
import java.util.concurrent.Semaphore;
import java.util.concurrent.atomic.AtomicBoolean;

/// Lets a few volumes at a time connect to a host, in the order of arrival. Hundreds of TLS handshakes at once would
/// delay the heartbeats, and every lost session needs another handshake. Thread-safe.
public final class ConnectQueue {
    static final int TURNS_MAX = 8;

    /// Rejects an attempt that has become pointless while it waited.
    interface Check {
        void run() throws IOException;
    }

    private final Semaphore turns = new Semaphore(TURNS_MAX, true);
    private final Duration turnMax;

    /// @param turnMax after this time an attempt no longer counts, so that a hung volume does not delay the others
    ConnectQueue(Duration turnMax) {
        this.turnMax = turnMax;
    }

    /// Waits for a turn, and runs an attempt.
    <T> T run(Check afterWaiting, IoCall<T, BlockException> attempt) throws BlockException {
        boolean waits = turns.availablePermits() == 0;
        turns.acquireUninterruptibly();
        AtomicBoolean ended = new AtomicBoolean();
        Runnable end = () -> turns.release(ended.getAndSet(true) ? 0 : 1);
        try (Deadline _ = new Deadline(turnMax, end)) {
            if (waits) {
                afterWaiting.run();
            }
            return attempt.run();
        } catch (BlockException e) {
            throw e;
        } catch (IOException e) {
            throw new BlockException(BlockException.Kind.GONE, String.valueOf(e.getMessage()), e);
        } finally {
            end.run();
        }
    }
}
