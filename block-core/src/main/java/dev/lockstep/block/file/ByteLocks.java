package dev.lockstep.block.file;

import java.io.Closeable;
import java.io.IOException;
import java.nio.file.Path;
import java.util.concurrent.atomic.AtomicInteger;

/// Advisory locks on single bytes of a file. Unlike those of a `FileChannel`, they belong to this object and not to
/// the process, so they also work between threads. Used by one thread at a time.
public final class ByteLocks implements Closeable {
    private final Path file;
    private final boolean exclusive;
    private final AtomicInteger fd;

    /// Opens an existing file.
    ///
    /// @param exclusive whether the locks are exclusive, which needs the right to write, or shared
    public ByteLocks(Path file, boolean exclusive) throws IOException {
        this.file = file;
        this.exclusive = exclusive;
        fd = new AtomicInteger(
                check(Posix.open(file.toString(), (exclusive ? Posix.O_RDWR : Posix.O_RDONLY) | Posix.O_CLOEXEC, 0)));
    }

    /// Locks a byte until [#close], or returns false if another lock conflicts.
    public boolean tryLock(long position) throws IOException {
        int result = Posix.lockByte(fd.get(), position, exclusive);
        return !Errno.EAGAIN.is(result) && !Errno.EACCES.is(result) && check(result) == 0;
    }

    /// Returns whether another object or process has locked a byte.
    public boolean isLockedByOthers(long position) throws IOException {
        return check(Posix.byteIsLocked(fd.get(), position)) > 0;
    }

    private int check(int result) throws IOException {
        if (result < 0) {
            throw new IOException("cannot lock %s: %s".formatted(file, Errno.text(result)));
        }
        return result;
    }

    @Override
    public void close() {
        int open = fd.getAndSet(-1);
        if (open >= 0) {
            // A child process briefly has a duplicate of the descriptor, which would keep the locks.
            Posix.unlock(open, 0, 0);
            Posix.close(open);
        }
    }
}
