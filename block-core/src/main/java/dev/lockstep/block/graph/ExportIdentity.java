package dev.lockstep.block.graph;

import org.jspecify.annotations.Nullable;

/// The export that a connection has reached, however its address was spelled. Comparing two needs no name look-up.
///
/// @param server the peer's IP address and port, or the real path of its socket
/// @param tlsName the server name that TLS has requested, by which a proxy can select a server; null without TLS
public record ExportIdentity(
        String server, String export, @Nullable String tlsName) {
    /// Returns whether two connections are known to have reached one export.
    public boolean isSame(@Nullable ExportIdentity other) {
        return other != null
                && server.equals(other.server)
                && export.equals(other.export)
                && (tlsName == null || other.tlsName == null || tlsName.equals(other.tlsName));
    }
}
