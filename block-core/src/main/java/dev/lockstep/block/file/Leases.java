package dev.lockstep.block.file;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.FileCalls;

/// Opens a file on which another process holds a lease, such as an NFS server's delegation. With `O_NONBLOCK`, `open`
/// fails with `EAGAIN` instead of waiting for the holder.
final class Leases {
    private static final int O_PATH = 0x200000;

    private Leases() {}

    /// Opens a regular file without `O_NONBLOCK`. The kernel bounds the wait by `fs.lease-break-time`.
    ///
    /// @return a descriptor, or a negated error number, which is `EAGAIN` for any other type of file
    static int openAfterBreak(String path, int flags) {
        return FileCalls.call(() -> {
            // This descriptor pins the file, so that a FIFO cannot take its place.
            int pinned = Posix.open(path, O_PATH | Posix.O_CLOEXEC, 0);
            if (pinned < 0) {
                return pinned;
            }
            try {
                return Posix.stat(pinned, path).regular() ? reopen(pinned, flags) : Errno.EAGAIN.result();
            } catch (BlockException _) {
                return Errno.EAGAIN.result();
            } finally {
                int _ = Posix.close(pinned);
            }
        });
    }

    private static int reopen(int pinned, int flags) {
        int fd;
        do {
            fd = Posix.open("/proc/self/fd/" + pinned, flags & ~Posix.O_NONBLOCK, 0);
        } while (Errno.EINTR.is(fd));
        return fd;
    }
}
