package dev.lockstep.block.file;

import java.lang.foreign.Arena;

/// Removes the unreadable extents that a failed write-back leaves on ext4.
///
/// If the first write to a block fails, the block stays unwritten on the drive and reads as zeroes after a remount.
/// Until then some kernels list it as a delayed allocation, and fail every read once its page has been evicted.
/// Punching a hole there gives the same zeroes at once.
final class StaleExtents {
    private static final long EXT4_MAGIC = 0xef53;
    private static final long FS_IOC_FIEMAP = 0xc020660bL;
    private static final int FIEMAP_EXTENT_DELALLOC = 4;
    private static final int EXTENTS_PER_CALL = 64;

    // The sizes of `struct fiemap` and `struct fiemap_extent`, and the offsets of their fields, in 32-bit words.
    private static final int HEADER = 8;
    private static final int FM_START = 0;
    private static final int FM_LENGTH = 2;
    private static final int FM_MAPPED_EXTENTS = 5;
    private static final int FM_EXTENT_COUNT = 6;
    private static final int EXTENT = 14;
    private static final int FE_LOGICAL = 0;
    private static final int FE_LENGTH = 4;
    private static final int FE_FLAGS = 10;

    private StaleExtents() {}

    /// Removes them from a file whose pages have just been written back and evicted. It blocks.
    static void remove(int fd) {
        if (Posix.fileSystem(fd) != EXT4_MAGIC) {
            return;
        }
        int[] map = new int[HEADER + EXTENTS_PER_CALL * EXTENT];
        map[FM_EXTENT_COUNT] = EXTENTS_PER_CALL;
        long end = 0;
        do {
            putLong(map, FM_START, end);
            putLong(map, FM_LENGTH, Long.MAX_VALUE - end);
            if (Posix.ioctlInts(fd, FS_IOC_FIEMAP, map) < 0) {
                return;
            }
            for (int at = HEADER; at < HEADER + map[FM_MAPPED_EXTENTS] * EXTENT; at += EXTENT) {
                long start = getLong(map, at + FE_LOGICAL);
                end = start + getLong(map, at + FE_LENGTH);
                if ((map[at + FE_FLAGS] & FIEMAP_EXTENT_DELALLOC) != 0) {
                    punchUnreadable(fd, start, end);
                }
            }
        } while (map[FM_MAPPED_EXTENTS] == EXTENTS_PER_CALL);
    }

    /// A real delayed allocation is in the page cache, so it can be read and is left alone.
    private static void punchUnreadable(int fd, long start, long end) {
        try (Arena arena = Arena.ofConfined()) {
            long page =
                    arena.allocate(FileSpace.PAGE_BYTES, FileSpace.PAGE_BYTES).address();
            for (long offset = start; offset < end; offset += FileSpace.PAGE_BYTES) {
                long length = Math.min(FileSpace.PAGE_BYTES, end - offset);
                if (Errno.EIO.is(Posix.pread(fd, page, length, offset))) {
                    int _ = Posix.fallocate(fd, Posix.FALLOC_FL_PUNCH_HOLE | Posix.FALLOC_FL_KEEP_SIZE, offset, length);
                }
            }
        }
    }

    private static long getLong(int[] words, int at) {
        return Integer.toUnsignedLong(words[at]) | (long) words[at + 1] << Integer.SIZE;
    }

    private static void putLong(int[] words, int at, long value) {
        words[at] = (int) value;
        words[at + 1] = (int) (value >>> Integer.SIZE);
    }
}
