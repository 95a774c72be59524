package dev.lockstep.nbd.server.transmission;

import java.util.concurrent.atomic.AtomicLong;

/// The memory quota of one connection. A request counts from its admission until the kernel has accepted its reply.
/// Confined to the connection's event loop, except for the server's total.
///
/// In the worst case a server holds its total plus one request or 1 MiB for each connection.
public final class Allowance {
    /// Two requests of the largest size, so that one is read while the other is written.
    public static final long CONNECTION_BYTES_MAX = 64L << 20;

    /// The maximum number of requests in flight, each on a virtual thread. No known client uses more than 128.
    public static final int CONNECTION_REQUESTS_MAX = 1024;

    /// Four connections at their limit.
    static final long SERVER_BYTES_MAX = 4 * CONNECTION_BYTES_MAX;

    /// What a connection may hold even if the requests to a hung disk have used up the server's total.
    private static final long RESERVED_BYTES = 1 << 20;

    /// The memory cost of a request besides its buffer: the virtual thread, its stack and the request object.
    static final int REQUEST_BYTES = 1 << 10;

    private final AtomicLong serverBytes;
    private long bytes;
    private int requests;

    /// @param serverBytes the bytes held by all connections of the server
    Allowance(AtomicLong serverBytes) {
        this.serverBytes = serverBytes;
    }

    /// Reserves `cost` bytes for one more request if they fit. A request is always admitted when nothing is held.
    boolean admit(long cost) {
        boolean fits = requests < CONNECTION_REQUESTS_MAX
                && bytes + cost <= CONNECTION_BYTES_MAX
                && (bytes + cost <= RESERVED_BYTES || serverBytes.get() + cost <= SERVER_BYTES_MAX);
        if (fits || requests == 0) {
            hold(cost);
            return true;
        }
        return false;
    }

    /// Reserves `cost` bytes unconditionally.
    void hold(long cost) {
        requests++;
        bytes += cost;
        serverBytes.addAndGet(cost);
    }

    /// Releases the reservation of one request.
    void release(long cost) {
        requests--;
        bytes -= cost;
        serverBytes.addAndGet(-cost);
    }
}
