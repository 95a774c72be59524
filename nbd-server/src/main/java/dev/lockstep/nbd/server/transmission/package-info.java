/// The transmission phase: from a request to its reply.
///
/// 1. A socket becomes readable. Its event loop reads once into a buffer that all connections of the loop share
/// (`LoopBuffers`), or directly into the payload in progress.
/// 2. `TransmissionHandler` decodes every request in the buffer.
/// 3. **Fast path.** Reads and writes are tried with `readNow` or `writeNow` and answered in the same tick, without
/// allocation. A large read is answered in several chunks if the client supports them, and a large write is
/// executed in pieces as it arrives (`InlineIo`). For a file this can be zero-copy (`ZeroCopyReads`,
/// `PayloadPipe`).
/// 4. **Slow path.** Everything else becomes a `Request`. A small write to several copies stays on the loop as a record
///    (`RecordedWrites`), and the rest runs as blocking code on another thread (`Dispatcher`). Completed requests are
///    pushed onto a lock-free stack, and the loop is woken once for all of them (`SlowPath`).
/// 5. `Outbox` collects the small replies of a tick in one buffer and sends it with one system call. Large replies
/// are sent from their own buffers.
///
/// **Back-pressure.** A request counts against a quota from its admission until the kernel has accepted its reply.
/// The quota limits bytes and requests, for each connection and for the server (`Allowance`). When it is exhausted
/// the socket is not read. A connection that holds nothing continues in short pieces (`Admission`).
///
/// **Threads.** All state of a connection is confined to its event loop; only slow-path requests run elsewhere.
///
/// **Closing.** After DISC, the end of the stream or a graceful close, the requests in flight complete and are
/// answered (`Closing`). An invalid header or a payload of more than 32 MiB ends that connection immediately.
@NullMarked
package dev.lockstep.nbd.server.transmission;

import org.jspecify.annotations.NullMarked;
