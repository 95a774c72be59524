package dev.lockstep.block.clientlib;

import static dev.lockstep.block.Units.SECTOR_BYTES;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.Capabilities;
import dev.lockstep.block.Capabilities.Support;
import dev.lockstep.block.Extent;
import dev.lockstep.block.ExtentLimit;
import dev.lockstep.block.InlineWaits;
import dev.lockstep.block.IoCall;
import dev.lockstep.block.RangeLock;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.clientlib.LibraryDisk.Request;
import dev.lockstep.block.file.Flusher;
import dev.lockstep.block.file.HostError;
import dev.lockstep.block.file.IoPool;
import dev.lockstep.block.graph.Resizable;
import dev.lockstep.block.graph.SharedAlignment;
import java.lang.foreign.Arena;
import java.lang.foreign.MemorySegment;
import java.nio.ByteBuffer;
import java.util.ArrayList;
import java.util.List;
import java.util.Locale;
import java.util.Set;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.concurrent.atomic.AtomicLong;
import java.util.concurrent.locks.ReentrantLock;
import org.jspecify.annotations.Nullable;
import org.slf4j.LoggerFactory;

/// A block device for a disk that is accessed through a storage system's client library.
///
/// Requests have no time-out other than the library's own.
public final class LibraryDevice implements BlockDevice, Resizable, SharedAlignment {
    private static final int PREFERRED_BYTES = 4096;

    /// Heap buffers are copied to native memory in steps of this size.
    private static final int BOUNCE_BYTES = 1 << 20;

    private static final long RANGE_BYTES = 64 << 20;

    private final LibraryDisk disk;
    private final boolean readOnly;
    private final boolean ignoresFlush;
    private final RangeLock blockLock = new RangeLock(SECTOR_BYTES);
    private final IoPool pool;
    private final InlineWaits waits = new InlineWaits();
    private final LoneRequests lone;
    private final Flusher flusher = new Flusher(this::sync);
    private final AtomicBoolean closed = new AtomicBoolean();

    /// Serializes growth, so that a late caller cannot shrink the disk.
    private final ReentrantLock growing = new ReentrantLock();

    /// The number of completed writes, zeroes and discards. `flushedChanges` is its value when the
    /// last successful flush began.
    private final AtomicLong changes = new AtomicLong();

    private volatile long flushedChanges;

    private volatile long size;

    /// The disk's exact length in bytes, of which `size` is the next multiple of a sector.
    private volatile long exactBytes;

    private volatile @Nullable String identity;

    /// Submits one step of a long request.
    @FunctionalInterface
    private interface Step {
        long begin(long token, long offset, long length);
    }

    /// Opens a disk and takes ownership of it.
    ///
    /// @param opening runs on a thread that may block
    /// @param ignoresFlush whether flush requests return at once (`cache.no-flush=on`)
    public static LibraryDevice open(
            IoCall<LibraryDisk, BlockException> opening, boolean readOnly, boolean ignoresFlush) throws BlockException {
        IoPool pool = new IoPool();
        LibraryDevice device = new LibraryDevice(pool.call(opening), readOnly, ignoresFlush, pool);
        boolean done = false;
        try {
            device.setSize(device.queryLength());
            device.identity = pool.call(device.disk::identity);
            done = true;
            return device;
        } finally {
            if (!done) {
                device.close();
            }
        }
    }

    /// Returns the error for a disk that must not be changed while a client has it open.
    public static BlockException inUse(String description) {
        return new BlockException(
                Kind.DENIED,
                ("cannot write to %s: it is open in another program, or as this command's source. Stop that program;"
                                + " after its crash, wait for a minute")
                        .formatted(description));
    }

    /// Logs that a server opens a disk for writing although a client has it open. That is no error, because the
    /// client may be a reader, the source of a migration, or a process that has just crashed.
    public static void warnOfSharing(String description) {
        LoggerFactory.getLogger(LibraryDevice.class)
                .warn(
                        "{} is already open in this or another program, and has no image lock. Two writers corrupt it;"
                                + " make sure that this is the only one",
                        description);
    }

    private LibraryDevice(LibraryDisk disk, boolean readOnly, boolean ignoresFlush, IoPool pool) {
        this.ignoresFlush = ignoresFlush;
        this.disk = disk;
        this.readOnly = readOnly;
        this.pool = pool;
        lone = new LoneRequests(disk, waits);
    }

    private long queryLength() throws BlockException {
        return checked("query size", pool.call(disk::length));
    }

    private void setSize(long bytes) {
        exactBytes = bytes;
        size = wholeSectors(bytes);
    }

    @Override
    public RangeLock blockLock() {
        return blockLock;
    }

    private static long wholeSectors(long bytes) {
        return Math.ceilDiv(bytes, (long) SECTOR_BYTES) * SECTOR_BYTES;
    }

    @Override
    public boolean encrypts() {
        return disk.encrypts();
    }

    @Override
    public String description() {
        return disk.description();
    }

    @Override
    public long size() {
        return size;
    }

    /// Returns the allocated storage in bytes, or -1 if it is unknown. May block.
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
                readOnly,
                Support.EMULATED,
                Support.NATIVE,
                Support.NATIVE,
                disk.alignment(),
                false,
                PREFERRED_BYTES,
                true);
    }

    @Override
    public void read(long offset, ByteBuffer target) throws BlockException {
        transfer(Request.READ, offset, target);
    }

    @Override
    public void write(long offset, ByteBuffer source, Set<WriteFlag> flags) throws BlockException {
        extendLastSector(offset + source.remaining());
        transfer(Request.WRITE, offset, source);
        changes.getAndIncrement();
    }

    @Override
    public boolean readNow(long offset, ByteBuffer target) {
        return lone.transfer(false, offset, target);
    }

    @Override
    public boolean writeNow(long offset, ByteBuffer source) {
        boolean done = offset + source.remaining() <= exactBytes && lone.transfer(true, offset, source);
        if (done) {
            changes.getAndIncrement();
        }
        return done;
    }

    /// Rounds the disk up to a whole sector before a write beyond its exact end, which librbd would
    /// truncate without an error.
    private void extendLastSector(long end) throws BlockException {
        if (end > exactBytes) {
            grow(size);
        }
    }

    /// Submits a request and waits for it. Any overlapping inline write that timed out completes
    /// first.
    ///
    /// @return the request's result, or a negated error number
    private long await(long offset, long length, Answer.Beginning request) {
        waits.begins();
        try {
            lone.awaitLate(offset, length);
            return Answer.to(request).await();
        } finally {
            waits.ends();
        }
    }

    private void transfer(Request operation, long offset, ByteBuffer buffer) throws BlockException {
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
                if (operation == Request.WRITE) {
                    lent.copyFrom(own);
                }
                transfer(operation, at, lent);
                if (operation == Request.READ) {
                    own.copyFrom(lent);
                }
                buffer.position(buffer.position() + count);
                at += count;
            }
        }
    }

    private void transfer(Request operation, long offset, MemorySegment memory) throws BlockException {
        long length = memory.byteSize();
        for (long done = 0; done < length; ) {
            long at = offset + done;
            long address = memory.address() + done;
            long left = Math.min(RANGE_BYTES, length - done);
            long count = operation == Request.READ
                    ? await(at, left, token -> disk.read(token, at, address, left))
                    : await(at, left, token -> disk.write(token, at, address, left));
            check(operation, at, address, left, count);
            count = operation == Request.WRITE && count == 0 ? left : count;
            done += count;
            if (operation == Request.READ && count < left && offset + done > size - SECTOR_BYTES) {
                // The rest of a partial last sector reads as zeroes.
                memory.asSlice(done).fill((byte) 0);
                return;
            }
            if (count == 0) {
                throw BlockException.at(Kind.IO, this, "read", offset, length, "another client has shrunk the disk");
            }
        }
    }

    @Override
    public void zero(long offset, long length, Set<WriteFlag> flags) throws BlockException {
        if (flags.contains(WriteFlag.MAY_UNMAP)) {
            inSteps(Request.UNMAP, offset, length, disk::unmap);
        } else if (flags.contains(WriteFlag.FAST)) {
            throw BlockException.at(Kind.UNSUPPORTED, this, "zero", offset, length, "fast zeroing is not supported");
        } else {
            extendLastSector(offset + length);
            inSteps(Request.ZERO, offset, length, disk::zero);
        }
    }

    /// Does nothing if the storage system cannot release space.
    @Override
    public void discard(long offset, long length) throws BlockException {
        try {
            inSteps(Request.DISCARD, offset, length, disk::discard);
        } catch (BlockException e) {
            if (e.kind() != Kind.UNSUPPORTED) {
                throw e;
            }
        }
    }

    private void inSteps(Request operation, long offset, long length, Step step) throws BlockException {
        for (long done = 0; done < length; done += RANGE_BYTES) {
            long at = offset + done;
            long count = Math.min(RANGE_BYTES, length - done);
            check(operation, at, 0, count, await(at, count, token -> step.begin(token, at, count)));
            changes.getAndIncrement();
        }
    }

    @Override
    public void flush() throws BlockException {
        // A reader must not flush: librbd would take the exclusive lock away from the writer.
        if (!ignoresFlush && !readOnly) {
            flusher.flush();
        }
    }

    private void syncIfChanged() throws BlockException {
        if (changes.get() != flushedChanges) {
            flusher.flush();
        }
    }

    private @Nullable Void sync() throws BlockException {
        long covered = changes.get();
        long result = Answer.to(disk::flush).await();
        if (result < 0) {
            long _ = checked("flush", pool.call(() -> disk.errorOf(Request.FLUSH, 0, 0, 0, result)));
        }
        flushedChanges = covered;
        return null;
    }

    /// Flushes first: the library may cache writes, but allocation is queried from the servers.
    @Override
    public List<Extent> extents(long offset, long length) throws BlockException {
        try {
            syncIfChanged();
        } catch (BlockException _) {
            // The disk can still be copied, and the next flush reports the failure.
            return new ArrayList<>(List.of(Extent.of(offset, length, Extent.Kind.DATA)));
        }
        boolean firstOnly = ExtentLimit.isFirstOnly();
        List<Extent> found =
                new ArrayList<>(pool.call(() -> ExtentLimit.run(firstOnly, () -> disk.extents(offset, length))));
        Extent last = found.getLast();
        // What another client has cut off is not a hole: reading it must fail.
        if (last.kind() == Extent.Kind.HOLE
                && last.end() == offset + length
                && wholeSectors(queryLength()) < last.end()) {
            found.set(found.size() - 1, Extent.of(last.offset(), last.length(), Extent.Kind.DATA));
        }
        return found;
    }

    @Override
    public long remeasure() {
        return size;
    }

    @Override
    public void resize(long bytes) throws BlockException {
        long _ = checked("resize to %d bytes".formatted(bytes), pool.call(() -> disk.resize(bytes)));
        setSize(bytes);
    }

    @Override
    public void grow(long bytes) throws BlockException {
        growing.lock();
        try {
            if (bytes > exactBytes) {
                // An administrator may have extended the disk meanwhile.
                long wanted = wholeSectors(bytes);
                long actual = queryLength();
                if (actual >= wanted) {
                    setSize(actual);
                } else {
                    resize(wanted);
                }
            }
        } finally {
            growing.unlock();
        }
    }

    /// Returns an ID that distinguishes this disk from earlier and later ones with the same name.
    public String id() throws BlockException {
        return pool.call(disk::id);
    }

    /// Returns [LibraryDisk#identity] without I/O.
    public @Nullable String identity() {
        return identity;
    }

    /// Returns whether opening created the disk.
    public boolean isNew() {
        return disk.isNew();
    }

    @Override
    public void close() throws BlockException {
        close(false);
    }

    /// Closes the disk and deletes it from the storage system.
    public void delete() throws BlockException {
        close(true);
    }

    private void close(boolean delete) throws BlockException {
        if (closed.compareAndSet(false, true)) {
            lone.close();
            long result;
            try {
                // The library may still cache writes, which would be lost when the process exits.
                if (!delete) {
                    syncIfChanged();
                }
            } finally {
                result = pool.call(() -> disk.close(delete));
            }
            long _ = checked(delete ? "delete" : "close", result);
        }
    }

    @Override
    public String toString() {
        return description();
    }

    private void check(Request request, long offset, long address, long length, long result) throws BlockException {
        if (result < 0) {
            HostError error =
                    new HostError((int) -pool.call(() -> disk.errorOf(request, offset, address, length, result)));
            String operation =
                    request == Request.UNMAP ? "zero" : request.name().toLowerCase(Locale.ROOT);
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
