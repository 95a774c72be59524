/// Disks that are accessed through a storage system's client library.
///
/// - [NativeLibrary] loads the library when its first disk is opened, and names the package to
///   install if it is missing.
/// - [LibraryDisk] is the interface that each storage system implements.
/// - [LibraryDevice] adapts it to a block device.
///
/// **Threads.** Requests use the library's asynchronous calls, and the calling virtual thread parks
/// until the callback ([Answer]). That gives more IOPS for small reads than blocking calls in a
/// thread pool, which only rare operations use. At queue depth 1, the event loop waits for a small
/// request itself ([LoneRequests]).
@NullMarked
package dev.lockstep.block.clientlib;

import org.jspecify.annotations.NullMarked;
