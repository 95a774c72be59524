package dev.lockstep.block.filter.preallocate;

import static dev.lockstep.block.Units.SECTOR_BYTES;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.filter.FilterDevice;
import dev.lockstep.block.graph.Claimable;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.graph.Resizable;
import java.util.concurrent.locks.ReentrantLock;
import java.util.function.Supplier;

/// A filter that grows its file beyond the requested size.
final class PreallocateDevice extends FilterDevice implements Resizable, Claimable {
    private final Gate file;
    private final long extraBytes;
    private final long alignBytes;

    /// Guards changes of this device's size and of the file's.
    private final ReentrantLock lock = new ReentrantLock();

    private volatile long size;

    PreallocateDevice(Gate file, long extraBytes, long alignBytes) {
        super(file);
        this.file = file;
        this.extraBytes = extraBytes;
        this.alignBytes = alignBytes;
        size = file.size();
    }

    @Override
    public long size() {
        return size;
    }

    @Override
    public long remeasure() {
        return size;
    }

    @Override
    public boolean growsAhead() {
        return true;
    }

    @Override
    public boolean growsWithStaleData() {
        return file.growsWithStaleData();
    }

    @Override
    public void grow(long bytes) throws BlockException {
        lock.lock();
        try {
            if (bytes > file.size()) {
                allocate(bytes);
            }
            size = Math.max(size, Math.ceilDiv(bytes, SECTOR_BYTES) * SECTOR_BYTES);
        } finally {
            lock.unlock();
        }
    }

    private void allocate(long bytes) throws BlockException {
        long before = file.size();
        long after = Math.ceilDiv(bytes + extraBytes, alignBytes) * alignBytes;
        try {
            file.grow(after);
            file.zero(before, after - before, WriteFlag.NONE);
        } catch (BlockException _) {
            // There may still be space for the requested size.
            file.grow(bytes);
        }
    }

    /// The preallocated space reads as zeroes, so it can become part of the disk.
    @Override
    public void resize(long bytes) throws BlockException {
        if (bytes % SECTOR_BYTES != 0) {
            throw new BlockException(
                    Kind.INVALID,
                    "%s: cannot resize to %d bytes, which is not a multiple of %d"
                            .formatted(description(), bytes, SECTOR_BYTES));
        }
        lock.lock();
        try {
            if (bytes < size || bytes > file.size()) {
                file.resize(bytes);
            }
            size = bytes;
        } finally {
            lock.unlock();
        }
    }

    /// Releases the preallocated space when the last writer has gone.
    @Override
    public boolean claim(Supplier<Claim> needed) throws BlockException {
        if (needed.get() != Claim.WRITE) {
            close();
        }
        return false;
    }

    @Override
    public void close() throws BlockException {
        lock.lock();
        try {
            if (file.size() > size) {
                file.resize(size);
            }
        } finally {
            lock.unlock();
        }
    }
}
