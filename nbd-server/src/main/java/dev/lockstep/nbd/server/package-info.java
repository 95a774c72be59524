/// The NBD server and its connections: listening, accepting, TLS and the handshake. Once a client has
/// chosen an export, [dev.lockstep.nbd.server.transmission] takes its requests.
///
/// [NbdServer] is for any thread. A connection belongs to its event loop.
@NullMarked
package dev.lockstep.nbd.server;

import org.jspecify.annotations.NullMarked;
