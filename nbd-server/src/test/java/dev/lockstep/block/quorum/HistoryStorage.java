package dev.lockstep.block.quorum;

import static dev.lockstep.block.Units.SECTOR_BYTES;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.Capabilities;
import dev.lockstep.block.Extent;
import dev.lockstep.block.IoAction;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.drive.SimulatedDrive;
import dev.lockstep.block.drive.SimulatedDrive.Fault;
import dev.lockstep.block.drive.SimulatedFile;
import dev.lockstep.block.graph.Resizable;
import java.nio.ByteBuffer;
import java.time.Duration;
import java.util.List;
import java.util.Random;
import java.util.Set;
import java.util.concurrent.atomic.AtomicLong;
import org.jspecify.annotations.Nullable;

/// An image and its state file on a simulated drive, with the image's identity and modification time. A power cut
/// can undo an unflushed growth, and a time that was not synced. Thread-safe.
final class HistoryStorage {
    private static final AtomicLong CLOCK = new AtomicLong();

    /// A snapshot of the drive's host.
    record Snapshot(SimulatedFile image, HistoryStateFile state, long identity, long modified) {}

    final SimulatedDrive drive;
    final boolean isDevice;
    final AtomicLong bytesRead = new AtomicLong();
    final AtomicLong changes = new AtomicLong();
    volatile SimulatedFile image;
    volatile HistoryStateFile state;
    volatile long identity = CLOCK.incrementAndGet();
    volatile long modified = CLOCK.incrementAndGet();

    /// The snapshot to which the host can be rolled back.
    @Nullable
    Snapshot kept;

    private volatile long syncedModified = modified;
    private volatile long flushedBytes;
    private volatile boolean returnsZeroes;

    /// @param host null for a file; for a block device, the host whose state directory has its state file
    HistoryStorage(SimulatedDrive drive, long bytes, boolean isAllocated, @Nullable HistoryHost host) {
        this.drive = drive;
        isDevice = host != null;
        drive.limitHangs(Duration.ofSeconds(2));
        image = isAllocated || isDevice ? drive.preallocatedFile(bytes) : drive.sparseFile(bytes);
        state = new HistoryStateFile(host == null ? drive : host.drive);
        flushedBytes = bytes;
    }

    void setReturnsZeroes(boolean value) {
        returnsZeroes = value;
        state.returnsZeroes = value && !isDevice;
    }

    /// Returns the version of a sector, whatever the drive's condition.
    int versionAt(long offset) {
        return ExpectedDisk.versionOf(ByteBuffer.wrap(image.peek(offset, SECTOR_BYTES)), 0);
    }

    void syncTime() throws BlockException {
        image.flush();
        syncedModified = modified;
    }

    void touch() {
        modified = CLOCK.incrementAndGet();
        syncedModified = modified;
    }

    /// Puts durable copies in the place of both files, as `cp -a` does.
    void copy() {
        restore(snapshot());
        identity = CLOCK.incrementAndGet();
    }

    Snapshot snapshot() {
        return new Snapshot(image.copy(), state.copy(), identity, modified);
    }

    void restore(Snapshot snapshot) {
        image = snapshot.image.copy();
        state = snapshot.state.copy();
        identity = snapshot.identity;
        modified = snapshot.modified;
        syncedModified = modified;
        flushedBytes = image.size();
    }

    /// Extends the image of a stopped quorum, whose drive works.
    void extend(long bytes) throws BlockException {
        image.resize(image.size() + bytes);
        flushedBytes = image.size();
        touch();
    }

    void cutPower(Random random) throws BlockException {
        drive.cutPower(random);
        modified = random.nextBoolean() ? modified : syncedModified;
        if (random.nextBoolean() && flushedBytes < image.size()) {
            Fault fault = drive.fault();
            drive.set(Fault.NONE);
            image.resize(flushedBytes);
            drive.set(fault);
        }
        flushedBytes = image.size();
    }

    /// Opens the image. The handle fails after a reset of the drive.
    BlockDevice open() {
        return new Handle(image.open());
    }

    private final class Handle implements BlockDevice, Resizable {
        private final SimulatedFile file;

        Handle(SimulatedFile file) {
            this.file = file;
        }

        private void change(Set<WriteFlag> flags, IoAction<BlockException> call) throws BlockException {
            changes.incrementAndGet();
            call.run();
            modified = CLOCK.incrementAndGet();
            if (flags.contains(WriteFlag.FUA)) {
                flush();
            }
        }

        @Override
        public String description() {
            return drive.name();
        }

        @Override
        public long size() {
            return file.size();
        }

        @Override
        public Capabilities capabilities() {
            return file.capabilities();
        }

        @Override
        public void read(long offset, ByteBuffer target) throws BlockException {
            bytesRead.addAndGet(target.remaining());
            if (returnsZeroes) {
                target.put(new byte[target.remaining()]);
            } else {
                file.read(offset, target);
            }
        }

        @Override
        public boolean readNow(long offset, ByteBuffer target) throws BlockException {
            if (drive.fault() != Fault.HUNG) {
                read(offset, target);
            }
            return !target.hasRemaining();
        }

        @Override
        public void write(long offset, ByteBuffer source, Set<WriteFlag> flags) throws BlockException {
            change(flags, () -> file.write(offset, source, WriteFlag.without(flags, WriteFlag.FUA)));
        }

        @Override
        public void zero(long offset, long length, Set<WriteFlag> flags) throws BlockException {
            Set<WriteFlag> passed = isDevice ? WriteFlag.NONE : WriteFlag.without(flags, WriteFlag.FUA);
            change(flags, () -> file.zero(offset, length, passed));
        }

        @Override
        public void discard(long offset, long length) throws BlockException {
            zero(offset, length, WriteFlag.UNMAP);
        }

        @Override
        public void flush() throws BlockException {
            long bytes = file.size();
            file.flush();
            flushedBytes = bytes;
        }

        @Override
        public List<Extent> extents(long offset, long length) throws BlockException {
            return file.extents(offset, length);
        }

        @Override
        public long remeasure() {
            return size();
        }

        @Override
        public void resize(long bytes) throws BlockException {
            change(WriteFlag.NONE, () -> file.resize(bytes));
        }

        @Override
        public void grow(long bytes) throws BlockException {
            if (bytes > size()) {
                change(WriteFlag.NONE, () -> file.grow(bytes));
            }
        }

        @Override
        public boolean growsWithStaleData() {
            return isDevice;
        }
    }
}
