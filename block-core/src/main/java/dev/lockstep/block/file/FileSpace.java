package dev.lockstep.block.file;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.Extent;
import dev.lockstep.block.posix.Libc;
import java.util.ArrayList;
import java.util.List;
import org.jspecify.annotations.Nullable;

/// Which parts of a file take space: looking at that, and changing it.
///
/// What the file system or the drive turns out not to support is asked for once.
final class FileSpace {
    /// The answer to one question; whoever wants more asks again. An extent is 32 bytes and costs a
    /// system call or two, so a question costs at most 128 KiB and a few milliseconds.
    private static final int EXTENTS_MAX = 4096;

    /// Where a drive is told to zero or discard whole pages, none is left in the kernel's cache to
    /// be merged with what the drive then holds.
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

    /// Where data were last found: some file systems walk through all of them to tell where they
    /// end. It may say data of what was released since, which is never wrong.
    private volatile @Nullable Extent data;

    FileSpace(BlockDevice device, OpenFile file) {
        this.device = device;
        this.file = file;
    }

    /// Makes a range read as zeroes. On a block device it begins and ends with a page.
    ///
    /// @throws BlockException `UNSUPPORTED`, with nothing changed, if only writing would do it
    void zero(long offset, long length, boolean mayUnmap, boolean fast) throws BlockException {
        if (mayUnmap && canPunch) {
            int result = fallocate(PUNCH, offset, length);
            if (result == 0) {
                return;
            }
            canPunch = declined(result, "zero", offset, length);
        }
        if (canZero && !(file.device() && fast)) {
            int result = file.device()
                    ? Posix.ioctlRange(file.fd(), Posix.BLKZEROOUT, offset, length)
                    : fallocate(ZERO, offset, length);
            if (result == 0) {
                return;
            }
            canZero = declined(result, "zero", offset, length);
        }
        throw BlockException.at(Kind.UNSUPPORTED, device, "zero", offset, length, "fast zeroing is not supported");
    }

    /// Releases the space of a range, as far as that is possible.
    void discard(long offset, long length) throws BlockException {
        if (!canDiscard) {
            return;
        }
        int result;
        if (file.device()) {
            long begin = (offset + PAGE_BYTES - 1) & -PAGE_BYTES;
            long end = (offset + length) & -PAGE_BYTES;
            result = begin < end ? Posix.ioctlRange(file.fd(), Posix.BLKDISCARD, begin, end - begin) : 0;
        } else {
            result = fallocate(PUNCH, offset, length);
        }
        if (result < 0) {
            canDiscard = declined(result, "discard", offset, length);
        }
    }

    /// Says that the file has another length.
    void resized() {
        data = null;
    }

    /// Whether a range is known to be data, without asking.
    boolean isKnownData(long offset, long length) {
        Extent known = data;
        return known != null && known.offset() <= offset && offset + length <= known.end();
    }

    /// Tells data from holes. A file that cannot say so is data throughout.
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
            // Somebody may have made the file shorter, and what is gone is no hole: reading it
            // fails.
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

    /// Says what a call that failed means for the next one, where this one can be done without.
    ///
    /// @return false if the call is not supported; true if it was refused this time, as some are
    ///     that are not aligned to the drive's liking, or while the drive is busy
    private boolean declined(int result, String operation, long offset, long length) throws BlockException {
        if (Errno.isUnsupported(result)) {
            return false;
        }
        if (Errno.EINVAL.is(result) || Errno.EBUSY.is(result)) {
            return true;
        }
        throw Errno.failure(device, operation, offset, length, result);
    }
}
