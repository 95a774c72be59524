/// Regular files and block devices on a Linux host.
///
/// [FileDevice] is the block device, and [FileOptions] its configuration. It is built from these
/// classes:
///
/// - [Posix] binds the system calls, and [Errno] interprets their errors.
/// - [OpenFile] is a descriptor with its length, file system type and `O_DIRECT` alignment.
/// - [FileOpener] opens files. [FileLock] holds QEMU's image locks, so that QEMU and Lockstep never
///   write to one image at the same time.
/// - [FileResizer] changes the size of a file, and follows that of a block device.
/// - [InlineWrites] decides when a buffered write may run on a thread that must not block. Reads
///   use `RWF_NOWAIT` instead.
/// - [Flusher] combines concurrent flushes into one `fdatasync`, and remembers a failed one.
/// - [FileSync] fails reads of what a failed sync may have lost, and [PageCache] evicts such pages.
/// - [IoPool] runs blocking system calls, which would otherwise pin a carrier thread.
/// - [NativeAio] submits direct I/O without a thread per request. At queue depth 1, [InlineReads]
///   lets the event loop wait briefly for a direct read.
///
/// A disk's size is its file's length rounded up to 512 bytes. With direct I/O the last block is
/// written whole and the excess is then truncated.
///
/// With [CacheMode#WRITEBACK], the default, writes stay in the page cache until a flush.
@NullMarked
package dev.lockstep.block.file;

import org.jspecify.annotations.NullMarked;
