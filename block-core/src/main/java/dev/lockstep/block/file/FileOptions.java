package dev.lockstep.block.file;

import java.nio.file.Path;

/// The path of a file and how to open it.
///
/// @param path a regular file or a block device
/// @param readOnly whether it is opened read-only
/// @param cache the host cache mode
/// @param locking whether the image is locked against other programs
/// @param shareWriters whether other programs may write meanwhile, as with `qemu-img -U`; requires
///     `readOnly`
/// @param discard how discard requests are handled
/// @param aio how direct I/O is submitted
public record FileOptions(
        Path path, boolean readOnly, CacheMode cache, Locking locking, boolean shareWriters, Discard discard, Aio aio) {

    /// Whether QEMU's byte-range locks are taken.
    public enum Locking {
        /// Lock; fail if the file system does not support locks.
        ON,
        /// Do not lock.
        OFF,
        /// Lock if the file system supports it.
        AUTO
    }

    /// How discard requests are handled.
    public enum Discard {
        /// Release the space.
        UNMAP,
        /// Ignore the request.
        IGNORE
    }

    /// How direct I/O is submitted. Buffered I/O always uses threads. The names are those of QEMU's
    /// `aio=`.
    public enum Aio {
        /// Linux native AIO where it is available, otherwise threads.
        AUTO,
        /// Linux native AIO, with the same fallback as [#AUTO].
        NATIVE,
        /// Accepted for compatibility with QEMU; behaves as [#AUTO].
        IO_URING,
        /// One blocking call per request in a thread pool.
        THREADS
    }

    /// Rejects `shareWriters` without `readOnly`.
    public FileOptions {
        if (shareWriters && !readOnly) {
            throw new IllegalArgumentException("shareWriters requires readOnly");
        }
    }

    /// Returns the defaults: writable, write-back, locked if possible, and with discard enabled.
    public static FileOptions of(Path path) {
        return new FileOptions(path, false, CacheMode.WRITEBACK, Locking.AUTO, false, Discard.UNMAP, Aio.AUTO);
    }

    /// Returns a read-only copy.
    public FileOptions asReadOnly() {
        return new FileOptions(path, true, cache, locking, shareWriters, discard, aio);
    }

    /// Returns a read-only copy that allows other programs to write.
    public FileOptions sharedWithWriters() {
        return new FileOptions(path, true, cache, locking, true, discard, aio);
    }

    /// Returns a copy with another cache mode.
    public FileOptions with(CacheMode mode) {
        return new FileOptions(path, readOnly, mode, locking, shareWriters, discard, aio);
    }

    /// Returns a copy with another locking mode.
    public FileOptions with(Locking way) {
        return new FileOptions(path, readOnly, cache, way, shareWriters, discard, aio);
    }

    /// Returns a copy with another discard mode.
    public FileOptions with(Discard meaning) {
        return new FileOptions(path, readOnly, cache, locking, shareWriters, meaning, aio);
    }

    /// Returns a copy with another AIO mode.
    public FileOptions with(Aio way) {
        return new FileOptions(path, readOnly, cache, locking, shareWriters, discard, way);
    }
}
