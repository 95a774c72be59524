package dev.lockstep.block.quorum.state;

import static dev.lockstep.block.quorum.state.StateLayout.CHECKSUMS_AT;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.Extent;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.graph.Gate;
import java.nio.ByteBuffer;
import java.util.List;
import java.util.Set;

/// The part of a local state file that holds the checksums. It reads as zeroes beyond the end of the file, and a write
/// extends the file. Closing it leaves the file open. Thread-safe.
public record ChecksumArea(Gate file) implements BlockDevice {
    @Override
    public String description() {
        return file.description();
    }

    @Override
    public long size() {
        return StateLayout.CHECKSUM_BYTES_MAX;
    }

    /// Returns how many bytes of a range lie before the end of the file.
    private long stored(long offset, long length) {
        return Math.clamp(file.size() - CHECKSUMS_AT - offset, 0, length);
    }

    @Override
    public void read(long offset, ByteBuffer target) throws BlockException {
        int stored = (int) stored(offset, target.remaining());
        if (stored > 0) {
            file.read(CHECKSUMS_AT + offset, target.slice(target.position(), stored));
        }
        target.position(target.position() + stored);
        target.put(new byte[target.remaining()]);
    }

    @Override
    public boolean readNow(long offset, ByteBuffer target) throws BlockException {
        long stored = stored(offset, target.remaining());
        if (stored == 0) {
            target.put(new byte[target.remaining()]);
            return true;
        }
        return stored == target.remaining() && file.readNow(CHECKSUMS_AT + offset, target);
    }

    @Override
    public void write(long offset, ByteBuffer source, Set<WriteFlag> flags) throws BlockException {
        if (stored(offset, source.remaining()) < source.remaining()) {
            file.grow(CHECKSUMS_AT + offset + source.remaining());
        }
        file.write(CHECKSUMS_AT + offset, source, flags);
    }

    @Override
    public void zero(long offset, long length, Set<WriteFlag> flags) throws BlockException {
        long stored = stored(offset, length);
        if (stored > 0) {
            file.zero(CHECKSUMS_AT + offset, stored, flags);
        }
    }

    @Override
    public void flush() throws BlockException {
        file.flush();
    }

    @Override
    public List<Extent> extents(long offset, long length) throws BlockException {
        long stored = stored(offset, length);
        if (stored == 0) {
            return List.of(Extent.of(offset, length, Extent.Kind.HOLE));
        }
        Extent first = file.extents(CHECKSUMS_AT + offset, stored).getFirst();
        return List.of(Extent.of(offset, first.length(), first.kind()));
    }
}
