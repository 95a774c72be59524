/// Shows a disk as a regular file, by serving the kernel's FUSE protocol on `/dev/fuse`.
///
/// One thread at a time reads the requests ([FuseServer]) and answers those that need not wait. [BlockingRequests]
/// runs the others. The file bypasses the page cache, which would go stale when another client writes to the disk.
@NullMarked
package dev.lockstep.export.fuse;

import org.jspecify.annotations.NullMarked;
