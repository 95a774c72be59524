package dev.lockstep.block.clientlib;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.Capabilities;
import dev.lockstep.block.Capabilities.Support;
import dev.lockstep.block.Extent;
import dev.lockstep.block.InlineWaits;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.file.HostError;
import dev.lockstep.block.file.IoCall;
import dev.lockstep.block.file.IoPool;
import dev.lockstep.block.graph.Resizable;
import java.lang.foreign.Arena;
import java.lang.foreign.MemorySegment;
import java.nio.ByteBuffer;
import java.util.List;
import java.util.Locale;
import java.util.Set;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.concurrent.atomic.AtomicLong;
import java.util.concurrent.locks.ReentrantLock;

/// A disk behind a client library, as a block device.
///
/// A request to a storage system that does not answer waits for as long as its library does.
public final class LibraryDevice implements BlockDevice, Resizable {
    private static final int SECTOR_BYTES = 512;
    private static final int PREFERRED_BYTES = 4096;

    /// Heap buffers are copied in steps of this size, and long ranges zeroed: no step holds a
    /// server up.
    private static final int BOUNCE_BYTES = 1 << 20;

    private static final long RANGE_BYTES = 64 << 20;

    private final LibraryDisk disk;
    private final boolean readOnly;
    private final IoPool pool;
    private final InlineWaits waits = new InlineWaits();
    private final LoneRequests lone;
    private final AtomicBoolean closed = new AtomicBoolean();

    /// Guards: growth, which must never make the disk shorter.
    private final ReentrantLock growing = new ReentrantLock();

    /// How many changes have ended, and how many had before the last flush began.
    private final AtomicLong changes = new AtomicLong();

    private volatile long flushedChanges;

    private volatile long size;

    private enum Operation {
        READ,
        WRITE
    }

    /// Hands one step of a request to the library.
    @FunctionalInterface
    private interface Step {
        long begin(long token, long offset, long length);
    }

    /// Opens a disk and takes it over.
    ///
    /// @param opening may block; it runs on a thread that may
    /// @param readOnly whether nothing may be written to it
    public static LibraryDevice open(IoCall<LibraryDisk> opening, boolean readOnly) throws BlockException {
        IoPool pool = new IoPool();
        LibraryDevice device = new LibraryDevice(pool.call(opening), readOnly, pool);
        boolean done = false;
        try {
            long length = pool.call(device.disk::length);
            device.size = wholeSectors(device.checked("ask for its length", length));
            done = true;
            return device;
        } finally {
            if (!done) {
                device.close();
            }
        }
    }

    private LibraryDevice(LibraryDisk disk, boolean readOnly, IoPool pool) {
        this.disk = disk;
        this.readOnly = readOnly;
        this.pool = pool;
        lone = new LoneRequests(disk, waits);
    }

    private static long wholeSectors(long bytes) {
        return Math.ceilDiv(bytes, (long) SECTOR_BYTES) * SECTOR_BYTES;
    }

    @Override
    public String description() {
        return disk.description();
    }

    @Override
    public long size() {
        return size;
    }

    /// The storage that it takes, or -1 if that cannot be told. It asks the storage system, which
    /// may block.
    public long allocatedBytes() {
        try {
            return closed.get() ? -1 : pool.call(disk::allocatedBytes);
        } catch (BlockException _) {
            return -1;
        }
    }

    @Override
    public Capabilities capabilities() {
        return new Capabilities(
                readOnly, Support.EMULATED, Support.NATIVE, Support.NATIVE, 1, false, PREFERRED_BYTES, true);
    }

    @Override
    public void read(long offset, ByteBuffer target) throws BlockException {
        transfer(Operation.READ, offset, target);
    }

    @Override
    public void write(long offset, ByteBuffer source, Set<WriteFlag> flags) throws BlockException {
        transfer(Operation.WRITE, offset, source);
        changes.getAndIncrement();
    }

    @Override
    public boolean readNow(long offset, ByteBuffer target) {
        return lone.transfer(false, offset, target);
    }

    @Override
    public boolean writeNow(long offset, ByteBuffer source) {
        boolean done = lone.transfer(true, offset, source);
        if (done) {
            changes.getAndIncrement();
        }
        return done;
    }

    /// Makes a request that may wait, after any late write of its range.
    ///
    /// @return what the answer gave, or minus an error number
    private long await(long offset, long length, Answer.Beginning request) {
        waits.begins();
        try {
            lone.awaitLate(offset, length);
            return Answer.to(request).await();
        } finally {
            waits.ends();
        }
    }

    private void transfer(Operation operation, long offset, ByteBuffer buffer) throws BlockException {
        if (buffer.isDirect()) {
            transfer(operation, offset, MemorySegment.ofBuffer(buffer));
            buffer.position(buffer.limit());
            return;
        }
        try (Arena arena = Arena.ofConfined()) {
            MemorySegment bounce = arena.allocate(Math.min(BOUNCE_BYTES, buffer.remaining()));
            for (long at = offset; buffer.hasRemaining(); ) {
                int count = (int) Math.min(bounce.byteSize(), buffer.remaining());
                MemorySegment lent = bounce.asSlice(0, count);
                MemorySegment own = MemorySegment.ofBuffer(buffer).asSlice(0, count);
                if (operation == Operation.WRITE) {
                    lent.copyFrom(own);
                }
                transfer(operation, at, lent);
                if (operation == Operation.READ) {
                    own.copyFrom(lent);
                }
                buffer.position(buffer.position() + count);
                at += count;
            }
        }
    }

    private void transfer(Operation operation, long offset, MemorySegment memory) throws BlockException {
        long length = memory.byteSize();
        for (long done = 0; done < length; ) {
            long at = offset + done;
            long address = memory.address() + done;
            long left = length - done;
            long count = operation == Operation.READ
                    ? await(at, left, token -> disk.read(token, at, address, left))
                    : await(at, left, token -> disk.write(token, at, address, left));
            check(operation.name().toLowerCase(Locale.ROOT), offset, length, count);
            done += count;
            if (operation == Operation.WRITE && count == 0) {
                return;
            }
            if (operation == Operation.READ && done < length && offset + done > size - SECTOR_BYTES) {
                // A disk that ends within a sector reads as zeroes from there.
                memory.asSlice(done).fill((byte) 0);
                return;
            }
            if (count == 0) {
                throw BlockException.at(Kind.IO, this, "read", offset, length, "the disk was made shorter");
            }
        }
    }

    @Override
    public void zero(long offset, long length, Set<WriteFlag> flags) throws BlockException {
        if (flags.contains(WriteFlag.MAY_UNMAP)) {
            inSteps("zero", offset, length, disk::unmap);
        } else if (flags.contains(WriteFlag.FAST)) {
            throw BlockException.at(Kind.UNSUPPORTED, this, "zero", offset, length, "it is no faster than a write");
        } else {
            inSteps("zero", offset, length, disk::zero);
        }
    }

    /// Where the storage cannot release space, it keeps it.
    @Override
    public void discard(long offset, long length) throws BlockException {
        try {
            inSteps("discard", offset, length, disk::discard);
        } catch (BlockException e) {
            if (e.kind() != Kind.UNSUPPORTED) {
                throw e;
            }
        }
    }

    private void inSteps(String operation, long offset, long length, Step step) throws BlockException {
        for (long done = 0; done < length; done += RANGE_BYTES) {
            long at = offset + done;
            long count = Math.min(RANGE_BYTES, length - done);
            check(operation, offset, length, await(at, count, token -> step.begin(token, at, count)));
            changes.getAndIncrement();
        }
    }

    @Override
    public void flush() throws BlockException {
        long covered = changes.get();
        long _ = checked("flush", Answer.to(disk::flush).await());
        flushedChanges = covered;
    }

    /// A library may answer a write that it still holds back, and where data lies is asked of the
    /// servers: they have to know of the write first.
    @Override
    public List<Extent> extents(long offset, long length) throws BlockException {
        if (changes.get() != flushedChanges) {
            flush();
        }
        return pool.call(() -> disk.extents(offset, length));
    }

    @Override
    public long remeasure() {
        return size;
    }

    @Override
    public void resize(long bytes) throws BlockException {
        long _ = checked("resize to %d bytes".formatted(bytes), pool.call(() -> disk.resize(bytes)));
        size = wholeSectors(bytes);
    }

    @Override
    public void grow(long bytes) throws BlockException {
        growing.lock();
        try {
            if (bytes > size) {
                resize(bytes);
            }
        } finally {
            growing.unlock();
        }
    }

    /// What tells it from another one that was there, or will be, under the same name.
    public String id() throws BlockException {
        return pool.call(disk::id);
    }

    /// Whether it was made when it was opened.
    public boolean isNew() {
        return disk.isNew();
    }

    @Override
    public void close() throws BlockException {
        close(false);
    }

    /// Closes it, and takes it away from the storage system.
    public void delete() throws BlockException {
        close(true);
    }

    private void close(boolean delete) throws BlockException {
        if (closed.compareAndSet(false, true)) {
            lone.close();
            long _ = checked("delete it", pool.call(() -> disk.close(delete)));
        }
    }

    @Override
    public String toString() {
        return description();
    }

    private void check(String operation, long offset, long length, long result) throws BlockException {
        if (result < 0) {
            HostError error = new HostError((int) -result);
            throw BlockException.at(error.kind(), this, operation, offset, length, error.text());
        }
    }

    private long checked(String operation, long result) throws BlockException {
        if (result < 0) {
            HostError error = new HostError((int) -result);
            throw new BlockException(error.kind(), "%s: %s: %s".formatted(description(), operation, error.text()));
        }
        return result;
    }
}
