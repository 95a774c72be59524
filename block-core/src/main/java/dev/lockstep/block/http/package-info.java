/// Read-only files on web servers. [HttpEndpoint] sends requests through the [WebClient], [HttpFile] validates the
/// responses, and [HttpDevice] caches, reads ahead and retries. Internal: not part of the library's API.
///
/// In this package a `BlockException` is final, and any other `IOException` is worth a retry.
@NullMarked
package dev.lockstep.block.http;

import org.jspecify.annotations.NullMarked;
