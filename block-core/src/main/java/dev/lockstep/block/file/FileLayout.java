package dev.lockstep.block.file;

import dev.lockstep.block.BlockException;

/// Sets the inode attributes that control how a file system allocates a file.
final class FileLayout {
    private static final long FS_IOC_GETFLAGS = 0x80086601L;
    private static final long FS_IOC_SETFLAGS = 0x40086602L;
    private static final int FS_NOCOW_FL = 0x00800000;
    private static final long FS_IOC_FSGETXATTR = 0x801c581fL;
    private static final long FS_IOC_FSSETXATTR = 0x401c5820L;
    private static final int FS_XFLAG_EXTSIZE = 0x800;

    /// The size of `struct fsxattr`, which begins with `fsx_xflags` and `fsx_extsize`.
    private static final int FSXATTR_INTS = 7;

    private FileLayout() {}

    /// Turns off copy-on-write. Returns 0 or a negative errno. A file system that does not have the
    /// attribute counts as success.
    static int disableCow(int fd) {
        int[] flags = new int[2];
        int result = Posix.ioctlInts(fd, FS_IOC_GETFLAGS, flags);
        flags[0] |= FS_NOCOW_FL;
        result = result < 0 ? result : Posix.ioctlInts(fd, FS_IOC_SETFLAGS, flags);
        return result < 0 && Errno.kind(result) == BlockException.Kind.UNSUPPORTED ? 0 : result;
    }

    /// Sets the extent size hint. Returns 0 or a negative errno.
    static int setExtentSize(int fd, int bytes) {
        int[] attributes = new int[FSXATTR_INTS];
        int result = Posix.ioctlInts(fd, FS_IOC_FSGETXATTR, attributes);
        attributes[0] |= FS_XFLAG_EXTSIZE;
        attributes[1] = bytes;
        return result < 0 ? result : Posix.ioctlInts(fd, FS_IOC_FSSETXATTR, attributes);
    }
}
