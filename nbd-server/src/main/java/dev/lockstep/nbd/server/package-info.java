/// The NBD server: listening, accepting, TLS and the handshake. When a client has opened an export,
/// [dev.lockstep.nbd.server.transmission] handles its requests.
///
/// [NbdServer] is thread-safe. A connection is confined to its event loop.
@NullMarked
package dev.lockstep.nbd.server;

import org.jspecify.annotations.NullMarked;
