package dev.lockstep.block.file;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.FileCalls;
import org.jspecify.annotations.Nullable;

/// Syncs a file, and keeps the data that a failed sync has lost from being read. Thread-safe.
///
/// After a failed write-back Linux returns the new data while the page is cached, and the old data afterwards.
/// An image format would take either for what it has written. Reads of such ranges therefore fail until the file
/// is reopened. The pages are evicted too, so that the next user of the file reads what the drive holds.
final class FileSync {
    private final BlockDevice device;
    private final OpenFile file;
    private final FileOptions options;

    /// Null if no write can be lost in the page cache.
    private final @Nullable UnsyncedRanges unsynced;

    /// @param device identifies the file in errors
    FileSync(BlockDevice device, OpenFile file, FileOptions options) {
        this.device = device;
        this.file = file;
        this.options = options;
        boolean syncsCache = !options.readOnly() && !options.cache().direct() && options.cache() != CacheMode.UNSAFE;
        unsynced = syncsCache ? new UnsyncedRanges() : null;
    }

    /// Records a write that has ended.
    void wrote(long offset, long length) {
        if (unsynced != null) {
            unsynced.add(offset, length);
        }
    }

    /// Whether a failed sync may have lost a part of a range.
    boolean mayBeLost(long offset, long length) {
        return unsynced != null && unsynced.mayBeLost(offset, length);
    }

    /// Rejects a read of a range that a failed sync may have lost.
    void checkReadable(long offset, long length) throws BlockException {
        if (mayBeLost(offset, length)) {
            throw BlockException.at(
                    Kind.IO,
                    device,
                    "read",
                    offset,
                    length,
                    "a failed flush may have lost this data; reopen the device to read what the drive holds");
        }
    }

    /// Makes all earlier writes durable. It blocks, and only one thread at a time calls it.
    @Nullable
    Void sync() throws BlockException {
        UnsyncedRanges.UnitSet covered = unsynced == null ? null : unsynced.beginSync();
        int result = fdatasync();
        if (result >= 0) {
            return null;
        }
        if (unsynced != null && covered != null) {
            unsynced.syncFailed(covered);
            Posix.evictCleanPages(file.fd());
        }
        throw new BlockException(
                Errno.kind(result), "%s: flush: %s".formatted(device.description(), Errno.text(result)));
    }

    /// Closes the file, after evicting the pages that were dirty or in use when a sync failed. It blocks.
    ///
    /// @throws BlockException if writes were lost
    void close() throws BlockException {
        if (unsynced != null && unsynced.hasLosses()) {
            PageCache.evict(file.fd(), device.description());
        }
        // The last close of a block device waits for the write-back anyway, but does not report its errors.
        boolean syncs = file.device() && options.cache() == CacheMode.UNSAFE && !options.readOnly();
        int synced = syncs ? FileCalls.call(this::fdatasync) : 0;
        int result = Math.min(synced, file.lock().close());
        if (result < 0 && !options.readOnly()) {
            throw new BlockException(
                    Errno.kind(result),
                    "%s: close: %s; data that was not flushed may be lost"
                            .formatted(device.description(), Errno.text(result)));
        }
    }

    private int fdatasync() {
        int result;
        do {
            result = Posix.fdatasync(file.fd());
        } while (Errno.EINTR.is(result));
        // A character device cannot be synced and returns EINVAL.
        return file.device() && Errno.EINVAL.is(result) ? 0 : result;
    }
}
