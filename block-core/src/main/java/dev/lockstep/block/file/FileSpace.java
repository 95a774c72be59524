package dev.lockstep.block.file;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.Extent;
import dev.lockstep.block.posix.Libc;
import java.lang.foreign.Arena;
import java.util.ArrayList;
import java.util.List;
import org.jspecify.annotations.Nullable;

/// Queries and changes the allocation of a file: extents, hole punching and zeroing.
///
/// An operation that the file system or drive does not support is tried only once.
final class FileSpace {
    /// The maximum number of extents per query. Each takes 32 bytes and up to two system calls, so
    /// a query costs at most 128 KiB and a few milliseconds.
    private static final int EXTENTS_MAX = 4096;

    /// Block devices are zeroed and discarded in whole pages, so that the page cache keeps no stale
    /// part of a page.
    static final int PAGE_BYTES = Libc.PAGE_BYTES;

    /// How many pages a range touches.
    static long pages(long offset, long length) {
        return (offset + length + PAGE_BYTES - 1) / PAGE_BYTES - offset / PAGE_BYTES;
    }

    private static final int PUNCH = Posix.FALLOC_FL_PUNCH_HOLE | Posix.FALLOC_FL_KEEP_SIZE;
    private static final int ZERO = Posix.FALLOC_FL_ZERO_RANGE | Posix.FALLOC_FL_KEEP_SIZE;

    private final BlockDevice device;
    private final OpenFile file;
    private volatile boolean canPunch = true;
    private volatile boolean canZero = true;
    private volatile boolean canDiscard = true;

    /// The last data extent found. Some file systems scan a whole extent to find its end. The range
    /// may have been released since, but reporting a hole as data is always safe.
    private volatile @Nullable Extent data;

    FileSpace(BlockDevice device, OpenFile file) {
        this.device = device;
        this.file = file;
    }

    /// Zeroes a range. On a block device the range must be page-aligned.
    ///
    /// @throws BlockException `UNSUPPORTED`, with nothing changed, if the range can only be zeroed
    ///     by writing
    void zero(long offset, long length, boolean mayUnmap, boolean fast) throws BlockException {
        if (mayUnmap && canPunch) {
            int result = fallocate(PUNCH, offset, length);
            if (result == 0) {
                return;
            }
            canPunch = isStillSupported(result, "zero", offset, length);
        }
        if (canZero && !(file.device() && fast)) {
            int result = file.device()
                    ? Posix.ioctlRange(file.fd(), Posix.BLKZEROOUT, offset, length)
                    : fallocate(ZERO, offset, length);
            if (result == 0) {
                return;
            }
            canZero = isStillSupported(result, "zero", offset, length);
        }
        throw BlockException.at(Kind.UNSUPPORTED, device, "zero", offset, length, "fast zeroing is not supported");
    }

    /// Returns whether only the whole pages of a range may be zeroed or discarded by the kernel.
    ///
    /// A file system zeroes a part of a page in the page cache, even with direct I/O. That dirty page can
    /// collide with a direct write to its other sectors, and the next sync then fails.
    boolean needsWholePages(long offset, long length) {
        boolean writableDirectly =
                file.alignment() > 1 && (offset | length) % file.alignment() == 0 && offset + length <= file.size();
        return file.device() || writableDirectly;
    }

    /// Zeroes the whole pages of a range with [#zero], and writes zeroes to the rest.
    void zeroPages(Transfers transfers, long offset, long length, boolean mayUnmap, boolean fast)
            throws BlockException {
        long end = offset + length;
        long firstPage = Math.min((offset + PAGE_BYTES - 1) & -PAGE_BYTES, end);
        long lastPage = Math.max(end & -PAGE_BYTES, firstPage);
        if (firstPage < lastPage) {
            zero(firstPage, lastPage - firstPage, mayUnmap, fast);
        }
        try (Arena arena = Arena.ofConfined()) {
            long zeroes = arena.allocate(PAGE_BYTES, PAGE_BYTES).address();
            transfers.writeFully(offset, zeroes, firstPage - offset);
            transfers.writeFully(lastPage, zeroes, end - lastPage);
        }
    }

    /// Releases the space of a range, as far as that is possible.
    void discard(long offset, long length) throws BlockException {
        if (!canDiscard) {
            return;
        }
        int unit = needsWholePages(offset, length) ? PAGE_BYTES : 1;
        long begin = (offset + unit - 1) & -unit;
        long end = (offset + length) & -unit;
        if (begin >= end) {
            return;
        }
        int result = file.device()
                ? Posix.ioctlRange(file.fd(), Posix.BLKDISCARD, begin, end - begin)
                : fallocate(PUNCH, begin, end - begin);
        if (result < 0) {
            canDiscard = isStillSupported(result, "discard", offset, length);
        }
    }

    /// Invalidates the cached extent after a resize.
    void resized() {
        data = null;
    }

    /// Returns whether the cached data extent covers a range.
    boolean isKnownData(long offset, long length) {
        Extent known = data;
        return known != null && known.offset() <= offset && offset + length <= known.end();
    }

    /// Returns the data and hole extents of a range. Without `SEEK_DATA` support, everything is
    /// data.
    List<Extent> extents(long offset, long length, boolean firstOnly) {
        List<Extent> extents = new ArrayList<>();
        long end = offset + length;
        for (long position = offset; position < end && extents.size() < (firstOnly ? 1 : EXTENTS_MAX); ) {
            Extent extent = extentAt(position, end);
            extents.add(extent);
            position = extent.end();
        }
        return extents;
    }

    private Extent extentAt(long position, long end) {
        Extent allData = Extent.of(position, end - position, Extent.Kind.DATA);
        if (file.device() || isKnownData(position, end - position)) {
            return allData;
        }
        long next = Posix.lseek(file.fd(), position, Posix.SEEK_DATA);
        if (Errno.ENXIO.is(next)) {
            // What another program has truncated is not a hole: reading it must fail.
            return Posix.lseek(file.fd(), 0, Posix.SEEK_END) < file.length()
                    ? allData
                    : Extent.of(position, end - position, Extent.Kind.HOLE);
        }
        if (next > position) {
            return Extent.of(position, Math.min(next, end) - position, Extent.Kind.HOLE);
        }
        long hole = next < 0 ? next : Posix.lseek(file.fd(), position, Posix.SEEK_HOLE);
        if (hole <= position) {
            return allData;
        }
        data = Extent.of(position, hole - position, Extent.Kind.DATA);
        return Extent.of(position, Math.min(hole, end) - position, Extent.Kind.DATA);
    }

    private int fallocate(int mode, long offset, long length) {
        data = null;
        int result;
        do {
            result = Posix.fallocate(file.fd(), mode, offset, length);
        } while (Errno.EINTR.is(result));
        return result;
    }

    /// Classifies the failure of an optional operation, and throws if it is a real error.
    ///
    /// @return false if the operation is unsupported; true if only this call was rejected, for its
    ///     alignment or because the drive is busy
    private boolean isStillSupported(int result, String operation, long offset, long length) throws BlockException {
        if (Errno.isUnsupported(result)) {
            return false;
        }
        if (Errno.EINVAL.is(result) || Errno.EBUSY.is(result)) {
            return true;
        }
        throw Errno.failure(device, operation, offset, length, result);
    }
}
