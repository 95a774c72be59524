package dev.lockstep.block.file;

import dev.lockstep.block.CopyBuffers;
import dev.lockstep.block.Simulation;
import java.io.IOException;
import java.io.UncheckedIOException;
import java.nio.ByteBuffer;
import java.nio.file.FileSystemException;
import java.nio.file.NoSuchFileException;
import java.nio.file.Path;
import java.util.concurrent.atomic.AtomicInteger;

/// The [FileContents] of a descriptor.
///
/// @param fd -1 once it is closed
record LocalContents(Path path, AtomicInteger fd, long byteSize) implements FileContents {
    private static final int PAGE_BYTES = 4096;

    static LocalContents open(Path path) throws IOException {
        int fd = Posix.open(path.toString(), Posix.O_RDONLY | Posix.O_CLOEXEC, 0);
        long bytes = fd < 0 ? fd : Posix.lseek(fd, 0, Posix.SEEK_END);
        LocalContents contents = new LocalContents(path, new AtomicInteger(fd), bytes);
        if (bytes < 0) {
            contents.close();
            throw Errno.ENOENT.is(fd)
                    ? new NoSuchFileException(path.toString())
                    : new FileSystemException(path.toString(), null, Errno.text(bytes));
        }
        return Simulation.track(contents);
    }

    @Override
    public ByteBuffer read(long position, int length) {
        ByteBuffer bytes = ByteBuffer.allocate(length);
        ByteBuffer step = CopyBuffers.take();
        try {
            while (bytes.hasRemaining()) {
                long got = Posix.pread(
                        fd.get(),
                        Transfers.address(step),
                        Math.min(step.limit(), bytes.remaining()),
                        position + bytes.position());
                if (Errno.EIO.is(got)) {
                    long direct = readDirect(position + bytes.position(), step);
                    got = direct > 0 ? Math.min(bytes.remaining(), direct) : got;
                }
                if (got > 0) {
                    bytes.put(step.slice(0, (int) got));
                } else if (!Errno.EINTR.is(got)) {
                    String message =
                            "cannot read %s: %s".formatted(path, got == 0 ? "it is truncated" : Errno.text(got));
                    throw new UncheckedIOException(message, new IOException(message));
                }
            }
            return bytes.flip();
        } finally {
            CopyBuffers.giveBack(step);
        }
    }

    /// Reads the rest of one page with direct I/O. In the page cache, one bad sector fails its whole folio.
    private long readDirect(long position, ByteBuffer step) {
        int direct = Posix.open("/proc/self/fd/" + fd.get(), Posix.O_RDONLY | Posix.O_CLOEXEC | Posix.O_DIRECT, 0);
        int skip = (int) (position % PAGE_BYTES);
        long got = Posix.pread(direct, Transfers.address(step), PAGE_BYTES, position - skip) - skip;
        if (direct >= 0) {
            Posix.close(direct);
        }
        step.put(0, step, skip, PAGE_BYTES - skip);
        return got;
    }

    @Override
    public void close() {
        int open = fd.getAndSet(-1);
        if (open >= 0) {
            Posix.close(open);
        }
    }
}
