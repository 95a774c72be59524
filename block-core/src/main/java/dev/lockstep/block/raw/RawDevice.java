package dev.lockstep.block.raw;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.Capabilities;
import dev.lockstep.block.Extent;
import dev.lockstep.block.Located;
import dev.lockstep.block.PagePipe;
import dev.lockstep.block.Pending;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.WriteRecord;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.graph.Resizable;
import dev.lockstep.block.graph.Step;
import dev.lockstep.block.graph.StepObserver;
import java.nio.ByteBuffer;
import java.util.List;
import java.util.Set;
import org.jspecify.annotations.Nullable;

/// The raw format: all of another device, or a range of it. Supports the same non-blocking requests
/// as that device.
public final class RawDevice implements BlockDevice, Resizable, Located {
    private final Gate file;
    private final long start;
    private final boolean whole;
    private final StepObserver observer;
    private volatile long size;

    private RawDevice(Gate file, long start, long size, boolean whole) {
        this.file = file;
        this.start = start;
        this.size = size;
        this.whole = whole;
        observer = StepObserver.below(file);
    }

    /// Returns a raw node for the whole device.
    public static RawDevice whole(Gate file) {
        return new RawDevice(file, 0, file.size(), true);
    }

    /// Returns a raw node for the range from `offset` to the end of the device.
    public static RawDevice from(Gate file, long offset) throws BlockException {
        if (offset > file.size()) {
            throw new BlockException(
                    Kind.INVALID,
                    "%s: the offset %d is beyond the end of the file (%d bytes)"
                            .formatted(file.description(), offset, file.size()));
        }
        return window(file, offset, file.size() - offset);
    }

    /// Returns a raw node for `size` bytes at `offset`.
    public static RawDevice window(Gate file, long offset, long size) throws BlockException {
        if (offset < 0 || size < 0 || offset > file.size() - size) {
            throw new BlockException(
                    Kind.INVALID,
                    "%s: %d bytes at offset %d do not fit in the file (%d bytes)"
                            .formatted(file.description(), size, offset, file.size()));
        }
        return new RawDevice(file, offset, size, false);
    }

    @Override
    public String description() {
        return file.description();
    }

    @Override
    public long size() {
        return size;
    }

    @Override
    public Capabilities capabilities() {
        return file.capabilities();
    }

    @Override
    public void read(long offset, ByteBuffer target) throws BlockException {
        observer.before(Step.READ_AIO);
        file.read(start + offset, target);
    }

    @Override
    public void write(long offset, ByteBuffer source, Set<WriteFlag> flags) throws BlockException {
        observer.before(Step.WRITE_AIO);
        file.write(start + offset, source, flags);
    }

    @Override
    public void zero(long offset, long length, Set<WriteFlag> flags) throws BlockException {
        file.zero(start + offset, length, flags);
    }

    @Override
    public void discard(long offset, long length) throws BlockException {
        file.discard(start + offset, length);
    }

    @Override
    public void flush() throws BlockException {
        file.flush();
    }

    @Override
    public List<Extent> extents(long offset, long length) throws BlockException {
        List<Extent> found = file.extents(start + offset, length);
        return start == 0 ? found : found.stream().map(this::shifted).toList();
    }

    @Override
    public Place locate(long offset, long length) {
        return new Place(length, start + offset, file.device());
    }

    @Override
    public boolean readNow(long offset, ByteBuffer target) throws BlockException {
        return file.readNow(start + offset, target);
    }

    @Override
    public boolean readsAsZeroNow(long offset, long length) throws BlockException {
        return file.readsAsZeroNow(start + offset, length);
    }

    @Override
    public boolean writeNow(long offset, ByteBuffer source) throws BlockException {
        return file.writeNow(start + offset, source);
    }

    @Override
    public @Nullable Pending startWriteNow(WriteRecord record, long offset, ByteBuffer source) {
        return file.startWriteNow(record, start + offset, source);
    }

    @Override
    public boolean spliceReadNow(long offset, int length, PagePipe pipe) throws BlockException {
        return file.spliceReadNow(start + offset, length, pipe);
    }

    @Override
    public int storeNow(long offset, int length, PagePipe pipe) throws BlockException {
        return file.storeNow(start + offset, length, pipe);
    }

    /// Only a node without an offset or a size follows the size of its file.
    @Override
    public long remeasure() {
        if (whole) {
            size = file.remeasure();
        }
        return size;
    }

    @Override
    public void resize(long bytes) throws BlockException {
        if (!whole) {
            throw new BlockException(
                    Kind.UNSUPPORTED,
                    "%s: cannot be resized: it is a fixed VHD, a partition, or a raw node with an offset or a size"
                            .formatted(description()));
        }
        file.resize(bytes);
    }

    @Override
    public boolean growsWithStaleData() {
        return file.growsWithStaleData();
    }

    @Override
    public boolean hasSizeLimit() {
        return !whole || (file.device() instanceof Resizable below && below.hasSizeLimit());
    }

    @Override
    public void grow(long bytes) throws BlockException {
        if (!whole) {
            Resizable.super.grow(bytes);
        }
        file.grow(bytes);
        remeasure();
    }

    @Override
    public void close() {}

    private Extent shifted(Extent extent) {
        return new Extent(extent.offset() - start, extent.length(), extent.kind(), extent.depth());
    }
}
