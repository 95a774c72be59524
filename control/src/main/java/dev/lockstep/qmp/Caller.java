package dev.lockstep.qmp;

/// The connection that a command came from.
public interface Caller {
    /// Describes the client for logs, such as `127.0.0.1:4711` or `unix client 3`.
    String description();

    /// Returns the descriptor that was sent with the command over a Unix socket, or -1. The caller
    /// then owns it.
    default int takeDescriptor() {
        return -1;
    }

    /// Runs an action once when the connection closes, or immediately if it is closed. The action
    /// runs on one of the connection's threads and must not block.
    void whenGone(Runnable action);

    /// Returns whether the client is known to have left. [#whenGone] may learn that only after the current command.
    /// It does not block.
    default boolean hasLeft() {
        return false;
    }

    /// Closes the connection. Queued messages may be lost.
    void disconnect();
}
