package dev.lockstep.block.file;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import org.jspecify.annotations.Nullable;

/// Syncs a file, and keeps the data that a failed sync has lost from being read. Thread-safe.
///
/// After a failed write-back Linux returns the new data while the page is cached, and the old data afterwards.
/// An image format would take either for what it has written. Reads of such ranges therefore fail until the file
/// is reopened. The pages are evicted too, so that the next user of the file reads what the drive holds.
final class FileSync {
    private final BlockDevice device;
    private final OpenFile file;

    /// Null if no write can be lost in the page cache.
    private final @Nullable UnsyncedRanges unsynced;

    /// @param device identifies the file in errors
    FileSync(BlockDevice device, OpenFile file, FileOptions options) {
        this.device = device;
        this.file = file;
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
        int result;
        do {
            result = Posix.fdatasync(file.fd());
        } while (Errno.EINTR.is(result));
        // A character device cannot be synced and returns EINVAL.
        if (result >= 0 || (file.device() && Errno.EINVAL.is(result))) {
            return null;
        }
        if (unsynced != null && covered != null) {
            unsynced.syncFailed(covered);
            Posix.evictCleanPages(file.fd());
        }
        throw new BlockException(
                Errno.kind(result), "%s: flush: %s".formatted(device.description(), Errno.text(result)));
    }

    /// Evicts the pages that were dirty or in use when a sync failed. It blocks if there was such a failure.
    void beforeClose() {
        if (unsynced != null && unsynced.hasLosses()) {
            PageCache.evict(file.fd(), device.description());
        }
    }
}
