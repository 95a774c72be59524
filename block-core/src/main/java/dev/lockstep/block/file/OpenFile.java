package dev.lockstep.block.file;

import static dev.lockstep.block.Units.SECTOR_BYTES;

import dev.lockstep.block.FileCalls;
import java.time.Duration;
import java.util.Set;
import java.util.concurrent.atomic.AtomicLong;

/// An open descriptor and its properties.
///
/// @param fd the descriptor, which the owner of this record closes
/// @param device whether it is a device, which cannot be truncated, or a regular file
/// @param inMemory whether it is on tmpfs or a memfd, so that no call waits for a disk
/// @param local whether the kernel is known to hold its current attributes, and so needs no server for them
/// @param noWait whether reads support `RWF_NOWAIT`
/// @param end the last known length in bytes
/// @param lock the image locks
/// @param alignment for offsets, lengths and buffers, in bytes; 1 without `O_DIRECT`
record OpenFile(
        int fd,
        boolean device,
        boolean inMemory,
        boolean local,
        boolean noWait,
        AtomicLong end,
        FileLock lock,
        int alignment) {
    /// The alignment for `O_DIRECT` if the kernel reports none. Sufficient for every drive.
    private static final int DIRECT_ALIGNMENT_FALLBACK = 4096;

    private static final Set<Long> LOCAL_FILE_SYSTEMS =
            Set.of(Posix.EXT4_MAGIC, Posix.XFS_MAGIC, Posix.BTRFS_MAGIC, Posix.TMPFS_MAGIC, Posix.RAMFS_MAGIC);

    /// How long an event loop or the monitor waits for a server's attributes, before it uses the cached ones.
    private static final Duration ATTRIBUTES_TIMEOUT = Duration.ofMillis(200);

    static OpenFile of(int fd, Posix.Stat stat, boolean direct, FileLock lock) {
        long fileSystem = Posix.fileSystem(fd);
        return new OpenFile(
                fd,
                !stat.regular(),
                stat.regular() && (fileSystem == Posix.TMPFS_MAGIC || fileSystem == Posix.RAMFS_MAGIC),
                !stat.regular() || LOCAL_FILE_SYSTEMS.contains(fileSystem),
                !direct && supportsNoWait(fd),
                new AtomicLong(Posix.lseek(fd, 0, Posix.SEEK_END)),
                lock,
                direct ? directAlignment(fd, stat) : 1);
    }

    /// Returns whether reads support `RWF_NOWAIT`. `EAGAIN` means that they do and the data is not
    /// cached.
    private static boolean supportsNoWait(int fd) {
        long result = Posix.probeNoWait(fd);
        return result >= 0 || Errno.EAGAIN.is(result);
    }

    /// Returns the length in bytes, or a negated error number if it could not be measured.
    long length() {
        return end.get();
    }

    /// Adopts a larger length. A truncated file keeps its old length, so that reads of the missing
    /// part fail.
    void remeasure() {
        end.accumulateAndGet(currentLength(), Math::max);
    }

    /// Returns the length that the kernel reports now, in bytes, without adopting it. Unlike `lseek`, it does not hang.
    long currentLength() {
        refreshAttributes();
        long bytes = device ? Posix.ioctlNumber(fd, Posix.BLKGETSIZE64) : Posix.cachedLength(fd);
        return bytes < 0 ? length() : bytes;
    }

    /// Returns the allocated space in bytes, or -1 if the file system has failed. It does not hang.
    long allocatedBytes() {
        refreshAttributes();
        return Posix.cachedAllocation(fd);
    }

    private void refreshAttributes() {
        boolean _ = local || FileCalls.testWithin(lock, ATTRIBUTES_TIMEOUT, () -> Posix.fetchAttributes(fd));
    }

    /// Returns the disk's size: the length rounded up to a sector. The padding reads as zeroes.
    long size() {
        return (length() + SECTOR_BYTES - 1) & -SECTOR_BYTES;
    }

    private static int directAlignment(int fd, Posix.Stat stat) {
        int alignment = stat.directAlignment();
        if (alignment == 0 && stat.block()) {
            alignment = (int) Math.max(0, Posix.ioctlNumber(fd, Posix.BLKSSZGET));
        }
        return Integer.bitCount(alignment) == 1 ? alignment : DIRECT_ALIGNMENT_FALLBACK;
    }
}
