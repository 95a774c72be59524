package dev.lockstep.nbd.server.transmission;

/// Decides whether to linger before closing, because the client may still send. Closing a socket with unread input
/// resets the connection, which loses undelivered replies. Confined to the connection's loop.
final class Linger {
    /// How long to wait for a client's next request after a reply.
    static final int SECONDS = 1;

    /// How long the replies to a client with several requests in flight may stay in the socket.
    static final long BUSY_NANOS = 200_000_000;

    /// Whether requests were discarded, so that the client awaits replies that will not come.
    boolean ignored;

    private boolean interrupted;
    private long busyUntilNanos = System.nanoTime();

    /// Records a reply, with the number of requests that remain in flight.
    void answered(int inFlight) {
        if (inFlight == 1) {
            busyUntilNanos = System.nanoTime() + BUSY_NANOS;
        }
    }

    /// Starts a server-initiated close. Each outstanding reply may prompt the client to send another request.
    void interrupt(int inFlight, long nowNanos) {
        interrupted |= inFlight > 0 || nowNanos - busyUntilNanos < 0;
    }

    boolean isNeeded() {
        return ignored || interrupted;
    }
}
