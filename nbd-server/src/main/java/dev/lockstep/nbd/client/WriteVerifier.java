package dev.lockstep.nbd.client;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.Pending;
import dev.lockstep.block.RangeLock;
import dev.lockstep.block.file.Flusher;
import dev.lockstep.nbd.NbdProtocol;
import dev.lockstep.nbd.client.UnflushedWrites.Write;
import java.nio.ByteBuffer;
import java.time.Duration;
import java.util.concurrent.Semaphore;
import java.util.concurrent.atomic.AtomicLong;
import org.jspecify.annotations.Nullable;

/// Checks after a reconnect that the server still has the writes that it acknowledged and has not flushed.
///
/// NBD gives a client no way to detect a server restart, so the writes are read back. The server
/// is flushed before they become more than [UnflushedWrites] can verify. Thread-safe.
final class WriteVerifier {
    final UnflushedWrites unflushed = new UnflushedWrites(UnflushedWrites.Unverifiable.PRESENT);

    /// The ranges of the writes in flight. The result of overlapping ones is unknown.
    private final RangeLock inFlight = new RangeLock();

    /// Count the writes that have overlapped one in flight. They hold no range, so no write that is in flight at the
    /// same time can be read back.
    private final AtomicLong overlapsBegun = new AtomicLong();

    private final AtomicLong overlapsEnded = new AtomicLong();

    /// Lets one new connection at a time be verified.
    private final Semaphore reconnecting = new Semaphore(1);

    /// Counts the connections that have replaced lost ones. It is the route number for [#unflushed].
    private volatile long reconnects;

    /// Reads the unflushed writes back on a connection that carries no requests yet, and returns whether all are
    /// present.
    ///
    /// @param rewrites whether to write the data again, since it may come from a cache whose write-back has failed.
    ///     No other connection may be in use
    /// @throws BlockException if a request fails
    boolean verify(NbdConnection fresh, boolean rewrites) throws BlockException {
        reconnecting.acquireUninterruptibly();
        try {
            long route = reconnects + 1;
            reconnects = route;
            unflushed.suspect(route);
            boolean present = unflushed.verify(
                    (offset, target) -> {
                        transfer(fresh, NbdProtocol.CMD_READ, offset, target);
                        if (rewrites) {
                            transfer(fresh, NbdProtocol.CMD_WRITE, offset, target);
                        }
                    },
                    route);
            // Another connection may have found the loss.
            return present && !unflushed.areLostSince(0);
        } finally {
            reconnecting.release();
        }
    }

    static void transfer(NbdConnection connection, int command, long offset, ByteBuffer target) throws BlockException {
        int max = connection.export().payloadMax();
        for (int done = 0; done < target.remaining(); done += max) {
            int length = Math.min(max, target.remaining() - done);
            connection
                    .start(command, 0, offset + done, length, target.slice(done, length))
                    .await();
        }
    }

    /// Sends a request, and tracks it if it changes or flushes the disk.
    ///
    /// @param flusher flushes the server through this method
    Pending start(
            Flusher flusher,
            Connections connections,
            Replay.Attempt attempt,
            int command,
            int flags,
            long offset,
            long length,
            @Nullable ByteBuffer payload) {
        boolean durable = (flags & NbdProtocol.CMD_FLAG_FUA) != 0;
        return switch (command) {
            case NbdProtocol.CMD_FLUSH -> {
                long covered = unflushed.beginFlush();
                yield new Tracked(connections, attempt, route -> unflushed.completeFlush(covered, route));
            }
            case NbdProtocol.CMD_WRITE, NbdProtocol.CMD_WRITE_ZEROES ->
                write(flusher, connections, attempt, new Write(offset, length, payload, durable));
            case NbdProtocol.CMD_TRIM -> discard(flusher, connections, attempt, offset, length);
            default -> new Replay(connections, attempt);
        };
    }

    /// A write that would make others unverifiable follows a flush.
    private Pending write(Flusher flusher, Connections connections, Replay.Attempt attempt, Write write) {
        RangeLock.Hold hold = inFlight.exclusiveWithin(write.offset(), write.length(), Duration.ZERO);
        if (hold == null) {
            return () -> {
                overlapsBegun.incrementAndGet();
                try {
                    flusher.flush();
                    send(flusher, connections, attempt, write, null).await();
                } finally {
                    overlapsEnded.incrementAndGet();
                }
            };
        }
        Pending first =
                unflushed.hasRoomFor(write) ? send(flusher, connections, attempt, write, unflushed.begin(write)) : null;
        return () -> {
            try (hold) {
                if (first != null) {
                    first.await();
                    return;
                }
                // The flush for another write may have made room meanwhile.
                if (!unflushed.isEmpty() && !unflushed.hasRoomFor(write)) {
                    flusher.flush();
                }
                send(flusher, connections, attempt, write, write.isTooLong() ? null : unflushed.begin(write))
                        .await();
            }
        };
    }

    /// Sends a write. One that cannot be read back completes only when it has been flushed on the same connection,
    /// and leaves the other writes verifiable.
    ///
    /// @param checksums null if the write cannot be read back
    private Pending send(
            Flusher flusher, Connections connections, Replay.Attempt attempt, Write write, int @Nullable [] checksums) {
        long ended = overlapsEnded.get();
        Pending tracked = new Tracked(connections, attempt, route -> {
            if (unflushed.completeIfVerifiable(write, checksums, route, () -> overlapsBegun.get() == ended)) {
                return true;
            }
            if (route == reconnects) {
                flusher.flush();
            }
            return route == reconnects;
        });
        return () -> {
            try {
                tracked.await();
            } catch (BlockException e) {
                unflushed.forget(write.offset(), write.length());
                throw e;
            }
        };
    }

    /// A discard of a part of a piece follows a flush, because the rest could not be read back.
    private Pending discard(
            Flusher flusher, Connections connections, Replay.Attempt attempt, long offset, long length) {
        return () -> {
            if (unflushed.isInsidePiece(offset) || unflushed.isInsidePiece(offset + length)) {
                flusher.flush();
            }
            unflushed.forget(offset, length);
            new Replay(connections, attempt).await();
        };
    }

    /// Records the success of a request.
    private interface Recorder {
        /// Returns whether a success on a route counts.
        boolean record(long route) throws BlockException;
    }

    /// A request that is sent again if its success was recorded too late for a verification.
    private final class Tracked implements Pending {
        private final Connections connections;
        private final Replay.Attempt attempt;
        private final Recorder recorder;
        private Replay replay;
        private long route;

        Tracked(Connections connections, Replay.Attempt send, Recorder recorder) {
            this.connections = connections;
            this.recorder = recorder;
            attempt = connection -> {
                route = reconnects;
                return send.on(connection);
            };
            replay = new Replay(connections, attempt);
        }

        @Override
        public void await() throws BlockException {
            replay.await();
            while (!recorder.record(route)) {
                replay = new Replay(connections, attempt);
                replay.await();
            }
        }
    }
}
