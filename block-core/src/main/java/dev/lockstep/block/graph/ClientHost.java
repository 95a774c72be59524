package dev.lockstep.block.graph;

import java.net.InetAddress;
import org.jspecify.annotations.Nullable;

/// The host from which a client uses an export.
///
/// @param address null for a local client that does not use TCP
/// @hidden
public record ClientHost(@Nullable InetAddress address) {
    /// The host of all clients that have no IP address.
    public static final ClientHost LOCAL = new ClientHost(null);
}
