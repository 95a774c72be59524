package dev.lockstep.block.file;

import static dev.lockstep.block.Units.SECTOR_BYTES;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import java.lang.foreign.Arena;
import java.util.concurrent.locks.ReentrantLock;
import org.jspecify.annotations.Nullable;

/// Changes the size of a [FileDevice]: truncates a file, or adopts the size of an extended block device.
final class FileResizer {
    private final FileDevice device;
    private final OpenFile file;
    private final FileSpace space;
    private final TruncationGuard guard;

    /// Serializes growth, so that a late caller cannot shrink the file.
    private final ReentrantLock growing = new ReentrantLock();

    /// The size of a block device when it was opened or last resized. A smaller size is rejected.
    private volatile long requestedDeviceBytes;

    FileResizer(FileDevice device, OpenFile file, FileSpace space, TruncationGuard guard) {
        this.device = device;
        this.file = file;
        this.space = space;
        this.guard = guard;
        requestedDeviceBytes = file.size();
    }

    void resize(long bytes) throws BlockException {
        if (file.device()) {
            adoptExtension(bytes);
            return;
        }
        if (bytes < 0 || bytes % SECTOR_BYTES != 0) {
            throw new BlockException(
                    Kind.INVALID,
                    "%s: cannot resize to %d bytes: the size must be a multiple of %d"
                            .formatted(device.description(), bytes, SECTOR_BYTES));
        }
        if (file.inMemory() && bytes >= file.size()) {
            device.checkOpen();
            truncate(bytes);
        } else {
            device.blockingWithInodeLock(() -> truncate(bytes));
        }
        file.end().set(bytes);
    }

    void grow(long bytes) throws BlockException {
        growing.lock();
        try {
            if (bytes > file.size() && file.device()) {
                long _ = device.remeasure();
            }
            if (bytes > file.size()) {
                if (file.device()) {
                    throw new BlockException(
                            Kind.NO_SPACE,
                            "%s: the image needs %d bytes, but the device has only %d; extend the volume"
                                    .formatted(device.description(), bytes, file.size()));
                }
                resize(bytes);
            }
        } finally {
            growing.unlock();
        }
    }

    /// Truncates the excess after a direct write of the last, partial block.
    @Nullable
    Void truncateLastBlock() throws BlockException {
        growing.lock();
        try {
            return truncate(file.size());
        } finally {
            growing.unlock();
        }
    }

    /// Resizes a block device that its volume manager has already extended. Volume managers round
    /// up, so the resulting size may exceed `bytes`.
    private void adoptExtension(long bytes) throws BlockException {
        device.checkOpen();
        long actual = file.currentLength();
        if (bytes > actual || bytes < requestedDeviceBytes) {
            throw new BlockException(
                    Kind.UNSUPPORTED,
                    "%s: cannot resize a block device of %d bytes to %d bytes: %s"
                            .formatted(
                                    device.description(),
                                    actual,
                                    bytes,
                                    bytes > actual ? "extend the volume first" : "it cannot shrink while it is open"));
        }
        requestedDeviceBytes = bytes;
        file.remeasure();
    }

    private @Nullable Void truncate(long bytes) throws BlockException {
        guard.resize(bytes, () -> setLength(bytes));
        return null;
    }

    /// With direct I/O, grows the file within its last page by writing zeroes, and returns whether it then has `bytes`.
    /// `ftruncate` would zero the rest of that page in the page cache; see [FileSpace#needsWholePages].
    private boolean extendLastPage(long bytes) {
        long from = file.size();
        long to = Math.min(bytes, (from + FileSpace.PAGE_BYTES - 1) & -FileSpace.PAGE_BYTES);
        if (file.alignment() == 1
                || to <= from
                || (from | to) % file.alignment() != 0
                || Posix.lseek(file.fd(), 0, Posix.SEEK_END) != from) {
            return false;
        }
        try (Arena arena = Arena.ofConfined()) {
            long zeroes =
                    arena.allocate(FileSpace.PAGE_BYTES, FileSpace.PAGE_BYTES).address();
            return Posix.pwrite(file.fd(), zeroes, to - from, from) == bytes - from;
        }
    }

    private @Nullable Void setLength(long bytes) throws BlockException {
        space.resized();
        int result = extendLastPage(bytes) ? 0 : Posix.ftruncate(file.fd(), bytes);
        if (result < 0) {
            throw new BlockException(
                    Errno.kind(result),
                    "%s: resize to %d bytes: %s".formatted(device.description(), bytes, Errno.text(result)));
        }
        return null;
    }
}
