package dev.lockstep.nbd.client;

import java.io.IOException;

/// The server violated the protocol, and the connection cannot continue.
final class ProtocolException extends IOException {
    private static final long serialVersionUID = 1L;

    ProtocolException(String breach) {
        super("the server broke the NBD protocol: " + breach);
    }
}
