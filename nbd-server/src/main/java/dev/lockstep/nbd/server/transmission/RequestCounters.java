package dev.lockstep.nbd.server.transmission;

import dev.lockstep.nbd.NbdProtocol;
import dev.lockstep.nbd.RequestStatistics;
import dev.lockstep.nbd.RequestStatistics.Operation;
import org.jspecify.annotations.Nullable;

/// Counts the requests of one connection for its export's statistics. Requests that complete within one tick are
/// summed here and timed from the first request to the end of the tick, so a small request costs neither a clock
/// read nor a shared counter. Confined to the event loop.
final class RequestCounters {
    private final RequestStatistics statistics;

    /// Reads and writes of this tick.
    private int reads;

    private int writes;
    private long bytesRead;
    private long bytesWritten;

    private boolean ticking;
    private long tickBeganNanos;

    RequestCounters(RequestStatistics statistics) {
        this.statistics = statistics;
    }

    /// Records that a request was decoded.
    ///
    /// @return its start time
    long begins() {
        if (!ticking) {
            ticking = true;
            tickBeganNanos = System.nanoTime();
        }
        return tickBeganNanos;
    }

    /// Records a read or a write that completed inline.
    void doneInline(RequestHeader header) {
        boolean read = header.type == NbdProtocol.CMD_READ;
        long bytes = header.offset - header.origin;
        if (!ticking || header.beganNanos != tickBeganNanos) {
            statistics.done(read ? Operation.READ : Operation.WRITE, 1, bytes, System.nanoTime() - header.beganNanos);
        } else if (read) {
            reads++;
            bytesRead += bytes;
        } else {
            writes++;
            bytesWritten += bytes;
        }
    }

    /// Changes the number of requests on the slow path.
    void addPending(int type, int requests) {
        Operation operation = operation(type);
        if (operation != null) {
            statistics.addPending(operation, requests);
        }
    }

    /// Counts a completed slow-path request.
    ///
    /// @param bytes the length of its range
    void done(int type, boolean failed, long bytes, long beganNanos) {
        Operation operation = operation(type);
        if (operation == null) {
            return;
        }
        long nanos = System.nanoTime() - beganNanos;
        if (failed) {
            statistics.failed(operation, nanos);
        } else {
            statistics.done(operation, 1, bytes, nanos);
        }
    }

    /// Records the error of a request for health checks, if it points to the disk.
    ///
    /// @param errno the NBD error, or 0 for success
    void recordDiskError(int type, int errno, String message, long offset, long length) {
        if (errno == NbdProtocol.EIO || errno == NbdProtocol.ENOSPC) {
            Operation operation = operation(type);
            if (operation != null) {
                statistics.setDiskError(operation, new RequestStatistics.DiskError(message, offset, length));
            }
        }
    }

    /// Counts a request that was rejected without being executed.
    void refused(int type) {
        Operation operation = operation(type);
        if (operation != null) {
            statistics.refused(operation);
        }
    }

    /// Adds this tick's counts to the statistics, when the replies are sent.
    void tickEnds() {
        if (!ticking) {
            return;
        }
        ticking = false;
        if (reads + writes == 0) {
            return;
        }
        long nanos = System.nanoTime() - tickBeganNanos;
        if (reads > 0) {
            statistics.done(Operation.READ, reads, bytesRead, nanos);
        }
        if (writes > 0) {
            statistics.done(Operation.WRITE, writes, bytesWritten, nanos);
        }
        reads = 0;
        writes = 0;
        bytesRead = 0;
        bytesWritten = 0;
    }

    private static @Nullable Operation operation(int type) {
        return switch (type) {
            case NbdProtocol.CMD_READ, NbdProtocol.CMD_CACHE -> Operation.READ;
            case NbdProtocol.CMD_WRITE, NbdProtocol.CMD_WRITE_ZEROES -> Operation.WRITE;
            case NbdProtocol.CMD_TRIM -> Operation.UNMAP;
            case NbdProtocol.CMD_FLUSH -> Operation.FLUSH;
            default -> null;
        };
    }
}
