package dev.lockstep.block.file;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.FileCalls;
import java.io.IOException;
import java.nio.file.Path;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/// Makes reads of a file return what its drive holds.
///
/// After a failed write-back Linux keeps the pages in its cache as clean ones, also when the file is closed.
/// Nothing shows a later process that this has happened. A program that compares or copies replicas therefore
/// evicts the pages of its files before it reads them.
public final class PageCache {
    private static final Logger LOG = LoggerFactory.getLogger(PageCache.class);
    private static final ScopedValue<Boolean> EVICTS_ON_OPEN = ScopedValue.newInstance();

    private static final ScopedValue<Boolean> BYPASSED = ScopedValue.newInstance();

    private static final ThreadLocal<Boolean> MISSED = ThreadLocal.withInitial(() -> false);

    private PageCache() {}

    /// Records that a read with `RWF_NOWAIT` has missed the cache, and has thereby started to load its pages.
    public static void recordMiss() {
        if (!Thread.currentThread().isVirtual()) {
            MISSED.set(true);
        }
    }

    /// Returns whether a read on this platform thread has missed the cache since the last call. If so, a declined
    /// `readNow` may succeed as soon as the drive has responded.
    public static boolean pollMiss() {
        boolean missed = MISSED.get();
        if (missed) {
            MISSED.set(false);
        }
        return missed;
    }

    /// Returns what [#pollMiss] would, without resetting it.
    public static boolean hasMissed() {
        return MISSED.get();
    }

    /// Code that reads a device.
    @FunctionalInterface
    public interface Reading {
        void run() throws BlockException;
    }

    /// Runs code whose reads of a [FileDevice] on this thread use direct I/O. They return what the drive holds, after
    /// the dirty pages of their range have been written back. They neither add nor evict pages.
    public static void bypassing(Reading reading) throws BlockException {
        boolean _ = ScopedValue.where(BYPASSED, true).call(() -> {
            reading.run();
            return true;
        });
    }

    /// Whether the caller runs within [#bypassing].
    public static boolean isBypassed() {
        return BYPASSED.isBound();
    }

    /// Returns code for another thread, which bypasses the cache if the caller does.
    public static Reading inheriting(Reading reading) {
        return isBypassed() ? () -> bypassing(reading) : reading;
    }

    /// Writes back the dirty pages of a file and evicts all its pages. It does nothing if the file cannot be
    /// opened for writing. Call it before taking a `java.nio` lock on the file, because closing a descriptor
    /// releases that lock.
    public static void evict(Path file) {
        FileCalls.run(() -> {
            int fd = Posix.open(file.toString(), Posix.O_RDWR | Posix.O_CLOEXEC | Posix.O_NONBLOCK, 0);
            if (fd >= 0) {
                evict(fd, file.toString());
                Posix.close(fd);
            }
        });
    }

    /// Runs code that opens an image, and evicts the pages of each [FileDevice] that it opens on this thread,
    /// including backing and data files.
    public static <T, X extends IOException> T evictingOnOpen(ScopedValue.CallableOp<T, X> opening) throws X {
        return ScopedValue.where(EVICTS_ON_OPEN, true).call(opening);
    }

    /// Whether the caller runs within [#evictingOnOpen].
    static boolean evictsOnOpen() {
        return EVICTS_ON_OPEN.isBound();
    }

    /// Writes back and evicts the pages of an open file. It blocks.
    static void evict(int fd, String file) {
        FileCalls.run(() -> {
            int result = Posix.fdatasync(fd);
            // A file that cannot be synced returns EINVAL.
            if (result < 0 && !Errno.EINVAL.is(result)) {
                LOG.warn("{}: writes that were not flushed are lost: {}", file, Errno.text(result));
            }
            Posix.evictCleanPages(fd);
            StaleExtents.remove(fd);
        });
    }
}
