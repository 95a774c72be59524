package dev.lockstep.nbd.server.transmission;

/// The shutdown state of a connection.
enum Phase {
    /// Requests are taken.
    OPEN,
    /// No more requests are accepted; those in flight are completed.
    FINISHING,
    /// The last replies are being sent, after which the socket is closed.
    LAST_REPLIES,
    /// The last replies are sent and the client is expected to disconnect; further input is discarded.
    ENDED,
    /// The socket is closed; requests may still be in flight.
    CLOSED
}
