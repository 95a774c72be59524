package dev.lockstep.nbd.server.transmission;

/// What the transmission phase needs of its connection. Called on the connection's event loop.
public interface Client {
    /// The event that asks a connection to finish its requests in flight and close.
    enum Finish {
        /// The only one.
        INSTANCE
    }

    /// Has the socket read again, or not for now.
    void read(boolean on);

    /// Hangs up because of what the peer did.
    void drop(String reason);

    /// Hangs up because of a failure; a peer that just went away is not worth a word.
    void drop(Throwable cause);

    /// Tells the peer that nothing more comes, and leaves it to the peer to hang up. What it still
    /// sends arrives as it is, encrypted or not.
    void endOutput();

    /// The socket is closed and no request is in flight.
    void ended();
}
