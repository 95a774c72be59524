/// The NBD client: a remote export as a block device.
///
/// The block graph uses [dev.lockstep.nbd.client.RemoteDevice]. Below it, a [dev.lockstep.nbd.client.NbdConnection]
/// is one socket after its handshake. [dev.lockstep.nbd.client.RemoteServer] lists and describes exports
/// without opening them.
///
/// **Request path.** The calling thread takes a slot, whose index is part of the cookie, queues the request, and
/// parks. A thread that finds no active writer writes everything that is queued in one system call. One platform
/// thread for each connection reads the replies and wakes the callers. The path has no event loop, callback or
/// lock.
///
/// **Reading.** Waking a caller costs two thread switches for each reply. If the owner guarantees that its platform
/// threads are not interrupted, a thread that awaits a reply reads instead of the reader thread (`ReplyReader`).
/// Copies use this mode, with one connection for each worker.
///
/// **Records.** An event loop queues the writes of a tick, sends them together, and lends a thread to read their
/// replies ([dev.lockstep.block.WriteRecord]).
///
/// **Buffer ownership.** A payload belongs to its request until the request has settled *and* neither the writer
/// nor the reader is accessing it. A request that timed out or was aborted therefore returns only when its buffer
/// is free. The socket is closed first so that this happens promptly.
///
/// **Timeouts.** By default requests have no deadline, and a dead host is detected within a minute
/// ([dev.lockstep.nbd.KeepAlive]). Callers such as the replicated pair set deadlines
/// ([dev.lockstep.nbd.client.Timeouts]). Deadlines are counted in watchdog ticks, so a pause of this process does
/// not count against the server.
///
/// **Connection loss.** `Connections` handles every lost connection. Without reconnects, the first loss fails all
/// current and later requests, and the owner is notified. With reconnects, a keeper thread replaces each lost
/// connection, and lost requests are sent again where that is safe (`Replay`).
///
/// **A hostile server** is disconnected at its first protocol violation. It cannot make the client hold more than
/// the callers' own buffers and a few hundred kilobytes.
@NullMarked
package dev.lockstep.nbd.client;

import org.jspecify.annotations.NullMarked;
