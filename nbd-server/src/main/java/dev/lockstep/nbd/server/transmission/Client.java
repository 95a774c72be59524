package dev.lockstep.nbd.server.transmission;

/// The connection, as the transmission phase uses it. Called on the connection's event loop.
public interface Client {
    /// The event that asks a connection to finish its requests in flight and close.
    enum Finish {
        /// The only one.
        INSTANCE
    }

    /// Enables or suspends reading from the socket.
    void read(boolean on);

    /// Disconnects because the peer violated the protocol.
    void drop(String reason);

    /// Disconnects because of a failure. An ordinary disconnect by the peer is not logged.
    void drop(Throwable cause);

    /// Shuts down the output and waits for the peer to disconnect. Further input arrives undecrypted.
    void endOutput();

    /// The socket is closed and no request is in flight.
    void ended();

    /// The peer has sent `NBD_CMD_DISC`.
    default void disconnectRequested() {}

    /// The peer has violated the protocol, and receives an error.
    default void violated(String reason) {}

    /// A request has failed on the server's side.
    ///
    /// @param command one of `NbdProtocol.CMD_*`
    default void failed(int command, Throwable cause) {}
}
