package dev.lockstep.export.fuse;

import static dev.lockstep.block.Units.SECTOR_BYTES;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.Extent;
import dev.lockstep.block.IoAction;
import dev.lockstep.block.QemuLink;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.posix.Libc;
import dev.lockstep.export.LoopCalls;
import dev.lockstep.export.RequestFailures;
import dev.lockstep.nbd.Export;
import dev.lockstep.nbd.RequestStatistics;
import dev.lockstep.nbd.RequestStatistics.Operation;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.util.List;
import java.util.concurrent.Semaphore;
import java.util.function.BooleanSupplier;
import org.jspecify.annotations.Nullable;

/// A disk with the behaviour of a regular file. Thread-safe.
final class ExportedFile {
    /// The most that a file writes without blocking.
    private static final int WRITE_NOW_BYTES = 256 << 10;

    private static final int KEEP_SIZE = 1;
    private static final int PUNCH_HOLE = 2;
    private static final int ZERO_RANGE = 16;

    private static final int PERMISSIONS = 07777;
    private static final int OWNER_READ = 0400;
    private static final int OWNER_WRITE = 0200;
    private static final int ANY_WRITE = 0222;
    private static final int GROUP_AND_OTHERS = 0077;

    /// The attributes that `chmod` and `chown` change. They last as long as the export.
    record Access(int mode, int user, int group) {}

    final LazyTruncation truncation;

    private final Gate disk;
    private final RequestStatistics statistics;
    private final DiskSpace space;
    private final Export export;
    private final boolean writable;
    private final boolean growable;
    private final boolean allowsOthers;

    /// Lets one request at a time change the size, so that a late one cannot shrink the disk.
    private final Semaphore resizing = new Semaphore(1);

    private volatile Access access;

    /// The length to which a growable file was last resized, in bytes. It applies while the disk ends in the same
    /// sector, so that an append leaves no gap. Changed under `resizing`.
    private volatile long exactSize;

    ExportedFile(Export export, DiskSpace space, boolean growable, boolean allowsOthers) {
        disk = export.root();
        truncation = new LazyTruncation(disk);
        statistics = export.statistics();
        this.export = export;
        writable = !export.readOnly();
        this.space = space;
        this.growable = growable;
        this.allowsOthers = allowsOthers;
        access = new Access(OWNER_READ | (writable ? OWNER_WRITE : 0), Libc.call("getuid"), Libc.call("getgid"));
    }

    long size() {
        long bytes = disk.size();
        long exact = exactSize;
        return roundUp(exact) == bytes ? exact : bytes;
    }

    long allocatedBytes() {
        long bytes = space.allocatedBytes();
        return bytes < 0 ? size() : bytes;
    }

    int preferredBlockBytes() {
        return disk.capabilities().preferredBlockSize();
    }

    boolean isGrowable() {
        return growable;
    }

    /// Whether a request is changing the size. The kernel then learns the new one from the reply.
    boolean isResizing() {
        return resizing.availablePermits() == 0;
    }

    Access access() {
        return access;
    }

    /// Changes the mode and the owner. It refuses to show a permission that the export does not grant.
    void setAccess(Access next) throws FuseError {
        boolean givenAway = next.user != access.user || next.group != access.group;
        if (!allowsOthers && (givenAway || (next.mode & GROUP_AND_OTHERS) != 0)) {
            throw new FuseError(FuseError.EPERM);
        }
        if (!writable && (next.mode & ANY_WRITE) != 0) {
            throw new FuseError(FuseError.EROFS);
        }
        access = new Access(next.mode & PERMISSIONS, next.user, next.group);
    }

    /// Fails on a read-only export. The mode alone does not stop root.
    void checkWritable() throws FuseError {
        if (!writable) {
            throw new FuseError(FuseError.EACCES);
        }
    }

    /// Returns how many bytes of a range lie within the file.
    int clip(long offset, int length) {
        return Math.clamp(size() - offset, 0, length);
    }

    /// Reads a range within the file if that is possible without blocking.
    boolean readNow(LoopCalls calls, long offset, ByteBuffer target) {
        return countNow(calls, Operation.READ, target.remaining(), () -> disk.readNow(offset, target));
    }

    void read(long offset, ByteBuffer target) throws BlockException {
        count(Operation.READ, offset, target.remaining(), () -> disk.read(offset, target));
    }

    /// Writes if that is possible without blocking. Otherwise a part may have been written. The position stays.
    boolean writeNow(LoopCalls calls, long offset, ByteBuffer source) {
        int length = source.remaining();
        return clip(offset, length) == length
                && truncation.extendNow(offset, length)
                && countNow(calls, Operation.WRITE, length, () -> {
                    for (int done = 0; done < length; done += WRITE_NOW_BYTES) {
                        ByteBuffer part =
                                source.slice(source.position() + done, Math.min(WRITE_NOW_BYTES, length - done));
                        if (!disk.writeNow(offset + done, part)) {
                            return false;
                        }
                    }
                    return true;
                });
    }

    private boolean countNow(LoopCalls calls, Operation operation, int length, LoopCalls.Call call) {
        long begin = System.nanoTime();
        try {
            if (!calls.run(call)) {
                return false;
            }
        } catch (BlockException _) {
            // The blocking path reports the error.
            return false;
        }
        statistics.done(operation, 1, length, System.nanoTime() - begin);
        return true;
    }

    /// Writes, and returns the number of bytes, which is smaller at the end of a file that is not growable.
    ///
    /// @param lateCall a [#writeNow] of the same data that hangs. The write is repeated only if that fails
    int write(long offset, ByteBuffer source, boolean durable, @Nullable BooleanSupplier lateCall) throws IOException {
        if (growable) {
            growTo(offset + source.remaining());
        }
        int length = clip(offset, source.remaining());
        if (length == 0) {
            statistics.refused(Operation.WRITE);
            // QEMU's test 308 expects its own error.
            throw new FuseError(QemuLink.isUsed() ? FuseError.EIO : FuseError.ENOSPC);
        }
        ByteBuffer part = source.slice(source.position(), length);
        count(Operation.WRITE, offset, length, () -> {
            if (lateCall == null || !lateCall.getAsBoolean()) {
                disk.write(offset, part, durable ? WriteFlag.DURABLE : WriteFlag.NONE);
            }
        });
        return length;
    }

    void flush() throws BlockException {
        count(Operation.FLUSH, 0, 0, disk::flush);
    }

    void truncate(long bytes) throws IOException {
        checkWritable();
        resizing.acquireUninterruptibly();
        try {
            long before = size();
            if (bytes != before) {
                resize(bytes);
            }
            // The rest of the last sector remains, and must read as zeroes, also when the file grows again.
            long end = Math.min(before, roundUp(bytes));
            if (bytes < end) {
                disk.zero(bytes, end - bytes, WriteFlag.NONE);
            }
        } finally {
            resizing.release();
        }
    }

    private void growTo(long bytes) throws IOException {
        if (bytes <= size()) {
            return;
        }
        resizing.acquireUninterruptibly();
        try {
            if (bytes > size()) {
                resize(bytes);
            }
        } finally {
            resizing.release();
        }
    }

    /// Rounds a size up, because files and image formats hold only whole sectors.
    private static long roundUp(long bytes) {
        return Math.ceilDiv(bytes, SECTOR_BYTES) * SECTOR_BYTES;
    }

    private void resize(long bytes) throws IOException {
        boolean fits = bytes > size() && bytes <= disk.size();
        long exactBefore = exactSize;
        // It is set first, because the kernel would keep a rounded size that it has seen meanwhile.
        exactSize = growable ? bytes : 0;
        try {
            if (!fits) {
                space.resize(roundUp(bytes));
            }
        } catch (IOException e) {
            exactSize = exactBefore;
            RequestFailures.FAILURES.warn(
                    List.of("resize", export.name()),
                    "cannot resize %s to %d bytes: %s".formatted(disk.description(), bytes, e.getMessage()));
            throw e;
        }
    }

    /// Implements `fallocate`. Like `truncate`, it may grow a file that is not growable.
    void allocate(long handle, int mode, long offset, long length) throws IOException {
        int action = mode & ~KEEP_SIZE;
        boolean keepsSize = (mode & KEEP_SIZE) != 0;
        if ((action != 0 && action != PUNCH_HOLE && action != ZERO_RANGE)
                || (mode == KEEP_SIZE && offset + length > size())) {
            throw new FuseError(FuseError.EOPNOTSUPP);
        }
        if (!keepsSize) {
            growTo(offset + length);
            truncation.extend(handle, offset + length, 0);
        }
        long bytes = Math.min(length, size() - offset);
        if (bytes <= 0) {
            return;
        }
        switch (action) {
            // A discard would not do, because the hole must read as zeroes.
            case PUNCH_HOLE -> count(Operation.UNMAP, offset, bytes, () -> disk.zero(offset, bytes, WriteFlag.UNMAP));
            case ZERO_RANGE -> count(Operation.WRITE, offset, bytes, () -> disk.zero(offset, bytes, WriteFlag.NONE));
            default -> space.allocate(offset, bytes);
        }
    }

    /// Implements `SEEK_DATA` and `SEEK_HOLE`. Every range that is known to read as zeroes is a hole.
    long seek(long offset, boolean data) throws IOException {
        long end = size();
        long at = offset;
        while (at >= 0 && at < end) {
            for (Extent extent : disk.extents(at, end - at)) {
                if ((extent.kind() == Extent.Kind.DATA) == data) {
                    return at;
                }
                at = extent.end();
            }
        }
        if (data || offset < 0 || offset >= end) {
            throw new FuseError(FuseError.ENXIO);
        }
        return end;
    }

    private void count(Operation operation, long offset, long length, IoAction<BlockException> request)
            throws BlockException {
        long begin = System.nanoTime();
        statistics.addPending(operation, 1);
        try {
            request.run();
        } catch (BlockException e) {
            RequestFailures.record(export, operation, offset, length, System.nanoTime() - begin, e);
            throw e;
        } finally {
            statistics.addPending(operation, -1);
        }
        statistics.done(operation, 1, length, System.nanoTime() - begin);
    }
}
