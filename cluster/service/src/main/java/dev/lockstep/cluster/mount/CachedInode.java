package dev.lockstep.cluster.mount;

import static java.lang.foreign.ValueLayout.JAVA_CHAR;
import static java.lang.foreign.ValueLayout.JAVA_INT;
import static java.lang.foreign.ValueLayout.JAVA_LONG;

import dev.lockstep.block.posix.Libc;
import dev.lockstep.unix.Syscall;
import java.lang.foreign.Arena;
import java.lang.foreign.MemorySegment;

/// What the kernel has cached about an open file or the root of a mount. Reading it waits for no disk and no server.
///
/// @param shutDown whether its file system returns an I/O error even for that, as XFS does after a shutdown
/// @param fileSystem the device of its file system, as `MAJOR:MINOR`; empty after an error
/// @param blockDevice the block device that it is, as `MAJOR:MINOR`; empty for any other file
record CachedInode(boolean shutDown, String fileSystem, String blockDevice, boolean immutable) {
    private static final Syscall STATX = Syscall.ofInt("statx");
    private static final int AT_FDCWD = -100;
    private static final int AT_NO_AUTOMOUNT = 0x800;
    private static final int AT_STATX_DONT_SYNC = 0x4000;
    private static final int STATX_TYPE = 1;
    private static final int STATX_BYTES = 256;
    private static final int STATX_ATTR_IMMUTABLE = 0x10;
    private static final int ATTRIBUTES_OFFSET = 8;
    private static final int MODE_OFFSET = 28;
    private static final int RDEV_OFFSET = 128;
    private static final int DEV_OFFSET = 136;
    private static final int S_IFMT = 0170000;
    private static final int S_IFBLK = 0060000;
    private static final int EIO = 5;

    static CachedInode of(String path) {
        try (Arena arena = Arena.ofConfined()) {
            MemorySegment found = arena.allocate(STATX_BYTES, Long.BYTES);
            long result = STATX.call(
                    AT_FDCWD,
                    Libc.text(arena, path),
                    AT_NO_AUTOMOUNT | AT_STATX_DONT_SYNC,
                    STATX_TYPE,
                    found.address(),
                    0);
            return new CachedInode(
                    result == -EIO,
                    result < 0 ? "" : number(found, DEV_OFFSET),
                    (found.get(JAVA_CHAR, MODE_OFFSET) & S_IFMT) == S_IFBLK ? number(found, RDEV_OFFSET) : "",
                    (found.get(JAVA_LONG, ATTRIBUTES_OFFSET) & STATX_ATTR_IMMUTABLE) != 0);
        }
    }

    private static String number(MemorySegment found, long offset) {
        return found.get(JAVA_INT, offset) + ":" + found.get(JAVA_INT, offset + Integer.BYTES);
    }
}
