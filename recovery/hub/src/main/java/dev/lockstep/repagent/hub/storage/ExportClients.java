package dev.lockstep.repagent.hub.storage;

import dev.lockstep.nbd.Export;

/// The NBD clients of the hub.
public interface ExportClients {
    /// Disconnects the clients of an export.
    void disconnect(Export export) throws InterruptedException;

    /// Whether an export has clients.
    boolean hasClients(Export export);
}
