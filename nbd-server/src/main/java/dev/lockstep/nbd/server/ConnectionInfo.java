package dev.lockstep.nbd.server;

/// One entry in the list of a server's clients.
///
/// @param peer the client's address, or the listening address if the client has none
/// @param export the name of its export; empty during the handshake
public record ConnectionInfo(String peer, String export) {}
