package dev.lockstep.export.fuse;

import dev.lockstep.block.graph.WriteMark;
import dev.lockstep.unix.Descriptor;
import java.lang.foreign.Arena;
import java.lang.foreign.MemorySegment;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Executor;
import java.util.concurrent.Executors;
import java.util.concurrent.TimeUnit;

/// Keeps the kernel's cache of an exported file valid when other clients write or resize the disk. Thread-safe.
///
/// `FOPEN_DIRECT_IO` bypasses that cache only for `read` and `write`. `mmap` uses it, and so do `sendfile` and `splice`
/// in most kernels since Linux 6.5. The kernel itself removes what is written through the file.
final class PageCache implements WriteMark.Watcher {
    private static final long NOTIFY_INVAL_INODE = 2;
    private static final long NOTIFY_STORE = 4;
    private static final long NOTIFICATION_BYTES = 40;
    private static final long INODE = 1;
    private static final MemorySegment ONE_BYTE = Arena.global().allocate(1);

    /// The kernel waits for the pages that it is reading. Such a read may wait for a drain, and that for the writer.
    private static final long WAIT_MILLIS_MAX = 1000;

    private static final Executor THREADS = Executors.newCachedThreadPool(
            Thread.ofPlatform().name("fuse cache").daemon().factory());

    private final Descriptor connection;
    private final ExportedFile file;
    private volatile boolean used;

    PageCache(Descriptor connection, ExportedFile file) {
        this.connection = connection;
        this.file = file;
    }

    /// Records whether the cache may have pages. It must be set before the disk is read for them.
    void setUsed(boolean next) {
        used = next;
    }

    @Override
    public void changed(long offset, long length) {
        if (used) {
            notifyKernel(NOTIFY_INVAL_INODE, offset, length, MemorySegment.NULL);
        }
    }

    /// `sendfile`, asynchronous reads and, before Linux 6.17, `losetup --set-capacity` trust the cached size.
    @Override
    public void resized(long before, long after) {
        if (file.isResizing()) {
            return;
        }
        if (after > before) {
            // No other notification sets the size. The invalidation removes the byte again.
            notifyKernel(NOTIFY_STORE, after - 1, ONE_BYTE.byteSize(), ONE_BYTE);
        }
        notifyKernel(NOTIFY_INVAL_INODE, Math.min(before, after), Math.abs(after - before), MemorySegment.NULL);
    }

    private void notifyKernel(long code, long offset, long length, MemorySegment data) {
        // The code takes the place of a reply's error, and the ID is 0.
        long[] message = {(NOTIFICATION_BYTES + data.byteSize()) | code << Integer.SIZE, 0, INODE, offset, length};
        long _ = CompletableFuture.supplyAsync(() -> connection.write(message, data), THREADS)
                .copy()
                .completeOnTimeout(0L, WAIT_MILLIS_MAX, TimeUnit.MILLISECONDS)
                .join();
    }
}
