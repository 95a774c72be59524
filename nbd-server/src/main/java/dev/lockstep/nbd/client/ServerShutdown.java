package dev.lockstep.nbd.client;

import java.io.EOFException;

/// The server replied with ESHUTDOWN. The request that received this reply was not executed.
final class ServerShutdown extends EOFException {
    private static final long serialVersionUID = 1L;

    ServerShutdown() {
        super("the server is shutting down");
    }
}
