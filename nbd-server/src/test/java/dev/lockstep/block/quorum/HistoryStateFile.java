package dev.lockstep.block.quorum;

import static dev.lockstep.block.Units.SECTOR_BYTES;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.Capabilities;
import dev.lockstep.block.Extent;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.checksum.ChecksumFile;
import dev.lockstep.block.drive.SimulatedDrive;
import dev.lockstep.block.drive.SimulatedDrive.Fault;
import dev.lockstep.block.drive.SimulatedFile;
import dev.lockstep.block.graph.Resizable;
import dev.lockstep.block.quorum.state.StateLayout;
import java.nio.ByteBuffer;
import java.nio.ByteOrder;
import java.util.List;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;

/// A state file on a simulated drive. Its beginning is allocated, and it grows with holes for the checksums.
/// Thread-safe.
final class HistoryStateFile {
    private static final int ALLOCATED_BYTES = 1 << 20;
    private static final long LOG_AT = StateLayout.FILE_BYTES_MAX;
    private static final long PAGES_AT = LOG_AT + StateLayout.LOG_BYTES;

    /// The size of the pages of the largest disk of a history.
    private static final int PAGES_BYTES = 8192;

    /// A fault of only the checksums.
    enum TableFault {
        ROT,
        ZEROES,
        /// The pages cannot be read until they have been written.
        READ_ERRORS,
        /// The drive has no space for them.
        FULL
    }

    volatile boolean exists;
    volatile boolean returnsZeroes;
    private final SimulatedFile file;
    private final Set<Long> badSectors = ConcurrentHashMap.newKeySet();
    private volatile boolean isFull;

    HistoryStateFile(SimulatedDrive drive) {
        this(drive.preallocatedFile(ALLOCATED_BYTES));
    }

    private HistoryStateFile(SimulatedFile file) {
        this.file = file;
    }

    /// Returns a durable copy on the same drive.
    HistoryStateFile copy() {
        var copy = new HistoryStateFile(file.copy());
        copy.exists = exists;
        return copy;
    }

    /// Fails or hangs as the drive does.
    void reach() throws BlockException {
        file.read(0, ByteBuffer.allocate(1));
    }

    @Nullable
    BlockDevice openIfExists() throws BlockException {
        reach();
        return exists ? new Handle(file.open()) : null;
    }

    BlockDevice openOrCreate() throws BlockException {
        Fault fault = file.drive().fault();
        if (!exists && (fault == Fault.FULL || fault == Fault.FULL_COPY_ON_WRITE)) {
            throw new BlockException(BlockException.Kind.NO_SPACE, "no space for a state file");
        }
        file.flush();
        exists = true;
        return new Handle(file.open());
    }

    /// Returns the stored checksum of the block at an offset of the disk, whatever the drive's condition.
    int checksumAt(long offset) {
        byte[] bytes = file.peek(PAGES_AT + offset / ChecksumFile.BLOCK_BYTES * Integer.BYTES, Integer.BYTES);
        return ByteBuffer.wrap(bytes).order(ByteOrder.LITTLE_ENDIAN).getInt();
    }

    void beginFault(TableFault fault) {
        int storedBytes = Math.clamp(file.size() - PAGES_AT, 0, PAGES_BYTES);
        switch (fault) {
            case ROT -> file.rot(PAGES_AT, ExpectedDisk.content(ExpectedDisk.ROT, storedBytes / SECTOR_BYTES));
            case ZEROES -> file.rot(PAGES_AT, ByteBuffer.allocate(storedBytes));
            case READ_ERRORS -> badSectors.addAll(sectorsOf(PAGES_AT, storedBytes));
            case FULL -> isFull = true;
        }
    }

    /// Ends the faults that no write repairs.
    void endFault() {
        isFull = false;
        returnsZeroes = false;
    }

    private static List<Long> sectorsOf(long offset, long length) {
        long end = Math.min(offset + length, PAGES_AT + PAGES_BYTES);
        return Stream.iterate(Math.max(offset, PAGES_AT), at -> at < end, at -> at + SECTOR_BYTES)
                .toList();
    }

    private final class Handle implements BlockDevice, Resizable {
        private final SimulatedFile open;

        Handle(SimulatedFile open) {
            this.open = open;
        }

        @Override
        public String description() {
            return open.description();
        }

        @Override
        public long size() {
            return open.size();
        }

        @Override
        public Capabilities capabilities() {
            return open.capabilities();
        }

        @Override
        public void read(long offset, ByteBuffer target) throws BlockException {
            if (sectorsOf(offset, target.remaining()).stream().anyMatch(badSectors::contains)) {
                throw new BlockException(BlockException.Kind.IO, description() + " has a bad sector");
            } else if (returnsZeroes) {
                target.put(new byte[target.remaining()]);
            } else {
                open.read(offset, target);
            }
        }

        @Override
        public void write(long offset, ByteBuffer source, Set<WriteFlag> flags) throws BlockException {
            if (isFull && offset >= LOG_AT) {
                throw new BlockException(BlockException.Kind.NO_SPACE, description() + " is full");
            }
            List<Long> written = sectorsOf(offset, source.remaining());
            open.write(offset, source, flags);
            written.forEach(badSectors::remove);
        }

        @Override
        public void zero(long offset, long length, Set<WriteFlag> flags) throws BlockException {
            open.zero(offset, length, flags);
            sectorsOf(offset, length).forEach(badSectors::remove);
        }

        @Override
        public void flush() throws BlockException {
            open.flush();
        }

        @Override
        public List<Extent> extents(long offset, long length) throws BlockException {
            return open.extents(offset, length);
        }

        @Override
        public long remeasure() {
            return size();
        }

        @Override
        public void resize(long bytes) throws BlockException {
            open.resize(bytes);
        }

        @Override
        public void grow(long bytes) throws BlockException {
            open.grow(bytes);
        }
    }
}
