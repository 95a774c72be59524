package dev.lockstep.block.file;

import java.nio.file.Path;

/// Which file, and how it is used.
///
/// @param path a regular file or a block device
/// @param readOnly nothing is written to it
/// @param cache how much the host may hold back
/// @param locking whether the image is locked against other programs
/// @param shareWriters the lock tolerates someone who writes to the image meanwhile, as with
///     `qemu-img -U`; only for reading
/// @param discard what a discard does
/// @param aio how requests past the page cache are made
public record FileOptions(
        Path path, boolean readOnly, CacheMode cache, Locking locking, boolean shareWriters, Discard discard, Aio aio) {

    /// Whether QEMU's byte-range locks are taken.
    public enum Locking {
        /// Yes; a file system that has no locks is an error.
        ON,
        /// No.
        OFF,
        /// Yes, unless the file system has no locks.
        AUTO
    }

    /// What a discard does.
    public enum Discard {
        /// It releases the space.
        UNMAP,
        /// Nothing.
        IGNORE
    }

    /// How requests past the page cache are made. Those through it are made in threads, whatever
    /// this says. The names are those of QEMU's `aio=`.
    public enum Aio {
        /// The kernel carries them out by itself, where it can.
        AUTO,
        /// The same.
        NATIVE,
        /// The same.
        IO_URING,
        /// Each in a thread that waits for it.
        THREADS
    }

    /// Checks that sharing is only asked for by readers.
    public FileOptions {
        if (shareWriters && !readOnly) {
            throw new IllegalArgumentException("shareWriters requires readOnly");
        }
    }

    /// The defaults: to be written to, write-back, locked if possible, discards release space.
    public static FileOptions of(Path path) {
        return new FileOptions(path, false, CacheMode.WRITEBACK, Locking.AUTO, false, Discard.UNMAP, Aio.AUTO);
    }

    /// The same, for reading only.
    public FileOptions asReadOnly() {
        return new FileOptions(path, true, cache, locking, shareWriters, discard, aio);
    }

    /// The same, for reading beside someone who may be writing.
    public FileOptions sharedWithWriters() {
        return new FileOptions(path, true, cache, locking, true, discard, aio);
    }

    /// The same with another cache mode.
    public FileOptions with(CacheMode mode) {
        return new FileOptions(path, readOnly, mode, locking, shareWriters, discard, aio);
    }

    /// The same with another way of locking.
    public FileOptions with(Locking way) {
        return new FileOptions(path, readOnly, cache, way, shareWriters, discard, aio);
    }

    /// The same with another meaning of discard.
    public FileOptions with(Discard meaning) {
        return new FileOptions(path, readOnly, cache, locking, shareWriters, meaning, aio);
    }

    /// The same with requests past the page cache made in another way.
    public FileOptions with(Aio way) {
        return new FileOptions(path, readOnly, cache, locking, shareWriters, discard, way);
    }
}
