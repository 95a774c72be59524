/// A server and a client for the QEMU Machine Protocol (QMP), which controls a running process.
///
/// A [QmpServer] listens on sockets, negotiates with clients and runs registered commands. A
/// command has a name, [Parameter]s and a [CommandHandler]. Arguments are validated before the
/// handler runs, so an invalid request has no side effect. A [QmpClient] offers blocking calls and
/// events, and reports a lost connection immediately.
///
/// Both read through a [JsonStream], which does not depend on line ends or read boundaries and
/// recovers after invalid input. Both write through a [MessageWriter], which bounds the queue for a
/// peer that does not read.
///
/// **Order.** The commands of one connection run one at a time, in order. Connections do not wait
/// for each other. Out-of-band execution is not supported.
///
/// **Threads.** Each connection has a reader, which also runs the commands, and a writer. Both are
/// platform threads, because heartbeats use this protocol and must not wait behind guest I/O for a
/// carrier thread. [QmpServer#CONNECTIONS_MAX] bounds their number.
///
/// This package contains nothing specific to disks or replication.
@NullMarked
package dev.lockstep.qmp;

import org.jspecify.annotations.NullMarked;
