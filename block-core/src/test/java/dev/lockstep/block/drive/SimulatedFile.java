package dev.lockstep.block.drive;

import static dev.lockstep.block.Units.SECTOR_BYTES;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.Capabilities;
import dev.lockstep.block.Extent;
import dev.lockstep.block.IoAction;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.drive.SimulatedDrive.Fault;
import dev.lockstep.block.graph.Resizable;
import java.nio.ByteBuffer;
import java.util.ArrayList;
import java.util.List;
import java.util.Set;
import java.util.function.BooleanSupplier;

/// A file or block device on a [SimulatedDrive]. It can be used again after [#close]. Thread-safe.
///
/// Space is allocated, and writes are torn, by the sector. A write that runs out of space has stored its beginning.
/// A change of size takes no space and is durable at once.
public final class SimulatedFile implements BlockDevice, Resizable {
    /// The previous owner's data on a used device.
    public static final byte STALE_BYTE = (byte) 0xd7;

    private final SimulatedDrive drive;
    private final Sectors sectors;
    private final BooleanSupplier isValid;

    SimulatedFile(SimulatedDrive drive, Sectors sectors, BooleanSupplier isValid) {
        this.drive = drive;
        this.sectors = sectors;
        this.isValid = isValid;
    }

    public SimulatedDrive drive() {
        return drive;
    }

    /// Returns a handle on the same contents that fails permanently after the next reset, restart or power cut.
    public SimulatedFile open() {
        int resets = drive.resets();
        return new SimulatedFile(drive, sectors, () -> drive.resets() == resets);
    }

    /// Returns a durable copy of the present contents, on the same drive.
    public SimulatedFile copy() {
        synchronized (drive) {
            return drive.add(sectors.copy());
        }
    }

    /// Returns the present contents of a range, whatever the drive's condition.
    public byte[] peek(long offset, int length) {
        byte[] bytes = new byte[length];
        synchronized (drive) {
            sectors.read(offset, ByteBuffer.wrap(bytes));
        }
        return bytes;
    }

    /// Replaces a range silently, whatever the drive's condition.
    public void rot(long offset, ByteBuffer data) {
        synchronized (drive) {
            for (long at = offset; data.hasRemaining(); at = Sectors.next(at)) {
                sectors.put(at / SECTOR_BYTES, sectors.merge(at, data));
            }
        }
    }

    /// Restores the contents of a new file silently, and keeps the size.
    public void erase() {
        synchronized (drive) {
            sectors.erase();
        }
    }

    public long allocatedBytes() {
        synchronized (drive) {
            return sectors.allocatedBytesFrom(0);
        }
    }

    private void request(IoAction<BlockException> call) throws BlockException {
        drive.request(() -> {
            drive.failIf(!isValid.getAsBoolean());
            call.run();
        });
    }

    private void change(Set<WriteFlag> flags, IoAction<BlockException> call) throws BlockException {
        request(() -> {
            drive.usePower();
            drive.failIf(drive.fault() == Fault.FAILS_WRITES);
            call.run();
        });
        if (flags.contains(WriteFlag.FUA)) {
            flush();
        }
    }

    private void store(long offset, byte[] sector) throws BlockException {
        drive.allocate(sectors.cost(offset / SECTOR_BYTES, sector), sectors.isSparse());
        sectors.write(offset / SECTOR_BYTES, sector);
    }

    @Override
    public String description() {
        return drive.name();
    }

    @Override
    public long size() {
        return sectors.size;
    }

    @Override
    public Capabilities capabilities() {
        return Capabilities.FULL;
    }

    @Override
    public void read(long offset, ByteBuffer target) throws BlockException {
        request(() -> sectors.read(offset, target));
    }

    @Override
    public boolean readNow(long offset, ByteBuffer target) throws BlockException {
        if (drive.fault() != Fault.HUNG && drive.fault() != Fault.DECLINES) {
            read(offset, target);
        }
        return !target.hasRemaining();
    }

    @Override
    public void write(long offset, ByteBuffer source, Set<WriteFlag> flags) throws BlockException {
        change(flags, () -> {
            for (long at = offset; source.hasRemaining(); at = Sectors.next(at)) {
                store(at, sectors.merge(at, source));
            }
        });
    }

    @Override
    public boolean writeNow(long offset, ByteBuffer source) throws BlockException {
        write(offset, drive.fault() == Fault.DECLINES ? source.duplicate() : source, WriteFlag.NONE);
        return !source.hasRemaining();
    }

    /// Punches a hole into a file with [WriteFlag#MAY_UNMAP], and otherwise allocates the range.
    @Override
    public void zero(long offset, long length, Set<WriteFlag> flags) throws BlockException {
        boolean punches = flags.contains(WriteFlag.MAY_UNMAP) && !sectors.isDevice();
        change(flags, () -> {
            for (long at = offset; at < offset + length; at = Sectors.next(at)) {
                int count = (int) (Math.min(offset + length, Sectors.next(at)) - at);
                if (count == SECTOR_BYTES) {
                    store(at, punches ? Sectors.HOLE : Sectors.ZERO);
                } else if (!punches || sectors.firstExtent(at, at + 1).kind() != Extent.Kind.HOLE) {
                    store(at, sectors.merge(at, ByteBuffer.allocate(count)));
                }
            }
        });
    }

    @Override
    public void discard(long offset, long length) throws BlockException {
        zero(offset, sectors.isDevice() ? 0 : length, WriteFlag.UNMAP);
    }

    @Override
    public void flush() throws BlockException {
        request(() -> {
            drive.usePower();
            sectors.flushHasFailed |= drive.fault() == Fault.FAILS_FLUSH;
            drive.failIf(sectors.flushHasFailed);
            sectors.flush();
        });
    }

    @Override
    public List<Extent> extents(long offset, long length) throws BlockException {
        List<Extent> found = new ArrayList<>();
        request(() -> found.add(sectors.firstExtent(offset, offset + length)));
        return found;
    }

    @Override
    public long remeasure() {
        return size();
    }

    @Override
    public void resize(long bytes) throws BlockException {
        if (sectors.isDevice() && bytes != size()) {
            throw new BlockException(Kind.UNSUPPORTED, description() + ": a block device cannot be resized");
        }
        change(WriteFlag.NONE, () -> {
            drive.allocate(-sectors.allocatedBytesFrom(bytes), false);
            sectors.resize(bytes);
        });
    }

    @Override
    public void grow(long bytes) throws BlockException {
        if (bytes > size() && sectors.isDevice()) {
            Resizable.super.grow(bytes);
        } else if (bytes > size()) {
            change(WriteFlag.NONE, () -> sectors.resize(Math.max(bytes, size())));
        }
    }

    @Override
    public boolean growsWithStaleData() {
        return sectors.isDevice();
    }
}
