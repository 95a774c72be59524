package dev.lockstep.export;

import java.util.Set;

/// The place where the clients of one export connect, whatever its protocol. Thread-safe.
public interface Endpoint {
    /// Returns whether a client uses the export.
    boolean hasClients();

    /// Returns the IDs of the clients that are known to be local processes.
    default Set<Integer> clientProcesses() {
        return Set.of();
    }

    /// Begins to disconnect the clients, without waiting for their requests.
    void hangUp() throws InterruptedException;

    /// Disconnects the clients, waits for their last requests, and releases the endpoint. Idempotent.
    void close() throws InterruptedException;

    /// Notifies the clients if the size of the disk has changed. Does not block.
    default void announceSize() {}
}
