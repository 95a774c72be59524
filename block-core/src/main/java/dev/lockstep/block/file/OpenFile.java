package dev.lockstep.block.file;

import java.util.concurrent.atomic.AtomicLong;

/// An open descriptor, and what is true of it for as long as it is open.
///
/// @param fd the descriptor; whoever holds this closes it
/// @param device a device, whose length nobody here changes; otherwise a regular file
/// @param inMemory its bytes are in memory (tmpfs, memfd), so no call on it waits for a disk
/// @param noWait a read can be told not to wait for the disk
/// @param end its length in bytes as it is known
/// @param lock what keeps other programs out
/// @param alignment what offsets, lengths and memory must be multiples of; 1 without `O_DIRECT`
record OpenFile(
        int fd, boolean device, boolean inMemory, boolean noWait, AtomicLong end, FileLock lock, int alignment) {
    /// What disks are counted in: a length that is no multiple is rounded up.
    static final int SECTOR_BYTES = 512;

    /// Enough for every drive, where neither kernel nor driver says what `O_DIRECT` needs.
    private static final int DIRECT_ALIGNMENT_FALLBACK = 4096;

    static OpenFile of(int fd, boolean direct, FileLock lock) {
        Posix.Stat stat = Posix.stat(fd);
        long fileSystem = Posix.fileSystem(fd);
        return new OpenFile(
                fd,
                !stat.regular(),
                stat.regular() && (fileSystem == Posix.TMPFS_MAGIC || fileSystem == Posix.RAMFS_MAGIC),
                !direct && canRefuseToWait(fd),
                new AtomicLong(measure(fd)),
                lock,
                direct ? directAlignment(fd, stat) : 1);
    }

    /// Whether a read can be told not to wait. Of a file that is not in the cache it then says so.
    private static boolean canRefuseToWait(int fd) {
        long result = Posix.probeNoWait(fd);
        return result >= 0 || Errno.EAGAIN.is(result);
    }

    /// Its length in bytes; negative is the number of the error why that is not known.
    long length() {
        return end.get();
    }

    /// Looks again how long it is. What has become shorter keeps its length: reading what was cut
    /// off fails.
    void remeasure() {
        end.accumulateAndGet(measure(fd), Math::max);
    }

    /// Returns the length that the kernel reports now, in bytes, without adopting it.
    long currentLength() {
        return measure(fd);
    }

    private static long measure(int fd) {
        return Posix.lseek(fd, 0, Posix.SEEK_END);
    }

    /// The length that is served. The bytes between the two read as zeroes until one is written.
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
