package dev.lockstep.nbd.server.transmission;

/// How far a connection is on its way to the end.
enum Phase {
    /// Requests are taken.
    OPEN,
    /// No more requests are taken; those in flight are answered.
    FINISHING,
    /// The last replies are on their way, then the socket is closed.
    FAREWELL,
    /// The client has the last replies and is to hang up; what it still says is thrown away.
    ENDED,
    /// The socket is closed; requests may still be in flight.
    CLOSED
}
