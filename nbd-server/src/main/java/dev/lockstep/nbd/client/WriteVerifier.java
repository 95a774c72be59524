package dev.lockstep.nbd.client;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.Pending;
import dev.lockstep.block.RangeLock;
import dev.lockstep.nbd.NbdProtocol;
import dev.lockstep.nbd.client.UnflushedWrites.Write;
import java.nio.ByteBuffer;
import java.time.Duration;
import java.util.concurrent.Semaphore;
import java.util.concurrent.atomic.AtomicLong;
import java.util.function.LongPredicate;
import org.jspecify.annotations.Nullable;

/// Checks after a reconnect that the server still has the writes that it acknowledged and has not flushed.
///
/// NBD gives a client no way to detect a server restart, so the writes are read back. The server
/// is flushed before they become more than [UnflushedWrites] can verify. Thread-safe.
final class WriteVerifier {
    final UnflushedWrites unflushed = new UnflushedWrites(UnflushedWrites.Unverifiable.PRESENT);

    /// The ranges of the writes in flight. The result of overlapping ones is unknown.
    private final RangeLock inFlight = new RangeLock();

    /// Counts the writes that have overlapped one in flight.
    private final AtomicLong overlaps = new AtomicLong();

    /// Lets one new connection at a time be verified.
    private final Semaphore reconnecting = new Semaphore(1);

    /// Lets the writes that find no room share one flush.
    private final Semaphore makingRoom = new Semaphore(1);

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
    Pending start(
            BlockDevice device,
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
                write(device, connections, attempt, new Write(offset, length, payload, durable));
            case NbdProtocol.CMD_TRIM -> {
                unflushed.forget(offset, length);
                yield new Replay(connections, attempt);
            }
            default -> new Replay(connections, attempt);
        };
    }

    /// A write that would make others unverifiable follows a flush. One that cannot be read back itself completes
    /// only when it has been flushed on the same connection.
    private Pending write(BlockDevice device, Connections connections, Replay.Attempt attempt, Write write) {
        RangeLock.Hold hold = inFlight.exclusiveWithin(write.offset(), write.length(), Duration.ZERO);
        long firstRoute = reconnects;
        Pending first = hold != null && unflushed.hasRoomFor(write) ? send(connections, attempt, write, true) : null;
        return () -> {
            try (hold) {
                if (first == null) {
                    if (hold == null) {
                        device.flush();
                    } else {
                        makeRoom(device, write);
                    }
                    send(connections, attempt, write, hold != null).await();
                } else {
                    first.await();
                }
                for (long route = firstRoute; !unflushed.areVerifiable(); ) {
                    device.flush();
                    if (route == reconnects) {
                        return;
                    }
                    route = reconnects;
                    send(connections, attempt, write, hold != null).await();
                }
            }
        };
    }

    /// Flushes, unless the flush for another write has made room meanwhile.
    private void makeRoom(BlockDevice device, Write write) throws BlockException {
        makingRoom.acquireUninterruptibly();
        try {
            if (!unflushed.isEmpty() && !unflushed.hasRoomFor(write)) {
                device.flush();
            }
        } finally {
            makingRoom.release();
        }
    }

    /// @param isAlone whether no overlapping write is in flight
    private Pending send(Connections connections, Replay.Attempt attempt, Write write, boolean isAlone) {
        long overlapsBefore = overlaps.get();
        if (!isAlone) {
            overlaps.incrementAndGet();
            unflushed.forgetAll();
        }
        int[] checksums = isAlone ? unflushed.begin(write) : null;
        Pending tracked = new Tracked(
                connections,
                attempt,
                route -> unflushed.complete(write, overlaps.get() == overlapsBefore ? checksums : null, route));
        return () -> {
            try {
                tracked.await();
            } catch (BlockException e) {
                unflushed.forget(write.offset(), write.length());
                throw e;
            }
        };
    }

    /// A request that is sent again if its success was recorded too late for a verification.
    private final class Tracked implements Pending {
        private final Connections connections;
        private final Replay.Attempt attempt;
        private final LongPredicate record;
        private Replay replay;
        private long route;

        /// @param record records the success on a route, and returns whether it counts
        Tracked(Connections connections, Replay.Attempt send, LongPredicate record) {
            this.connections = connections;
            this.record = record;
            attempt = connection -> {
                route = reconnects;
                return send.on(connection);
            };
            replay = new Replay(connections, attempt);
        }

        @Override
        public void await() throws BlockException {
            replay.await();
            while (!record.test(route)) {
                replay = new Replay(connections, attempt);
                replay.await();
            }
        }
    }
}
