package dev.lockstep.nbd.server.transmission;

/// Whether a client may still send when its connection ends. A socket that is closed before its
/// input was read resets the connection, and replies that have not arrived are lost. Confined to
/// the connection's loop.
final class Linger {
    /// How long a client that was just answered may take to send its next request.
    static final int SECONDS = 1;

    /// So long the replies to a client with several requests in flight may still lie in the socket.
    static final long BUSY_NANOS = 200_000_000;

    /// Requests of the client were thrown away, so that it awaits replies that do not come.
    boolean ignored;

    private boolean interrupted;
    private long busyUntilNanos = System.nanoTime();

    /// A request is answered, and so many remain in flight.
    void answered(int inFlight) {
        if (inFlight == 1) {
            busyUntilNanos = System.nanoTime() + BUSY_NANOS;
        }
    }

    /// The server ends the connection. Each reply that the client awaits may bring another request.
    void interrupt(int inFlight, long nowNanos) {
        interrupted |= inFlight > 0 || nowNanos - busyUntilNanos < 0;
    }

    boolean isNeeded() {
        return ignored || interrupted;
    }
}
