package dev.lockstep.block.concat;

import dev.lockstep.block.Attempts;
import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.Capabilities;
import dev.lockstep.block.Extent;
import dev.lockstep.block.Located;
import dev.lockstep.block.PagePipe;
import dev.lockstep.block.Pending;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.WriteRecord;
import dev.lockstep.block.graph.Gate;
import java.nio.ByteBuffer;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.TreeMap;
import org.jspecify.annotations.Nullable;

/// A device that concatenates several devices.
public final class Concatenation implements BlockDevice, Located {
    /// The devices by start offset. An empty device is replaced by the next one.
    private final TreeMap<Long, Gate> parts = new TreeMap<>();

    private final List<BlockDevice> owned;
    private final Capabilities capabilities;
    private final long size;

    /// Concatenates the devices in the given order. The caller closes them.
    public Concatenation(List<Gate> devices) {
        this(devices, List.of());
    }

    private Concatenation(List<Gate> devices, List<BlockDevice> owned) {
        long end = 0;
        for (Gate device : devices) {
            parts.put(end, device);
            end += device.size();
        }
        this.owned = List.copyOf(owned);
        size = end;
        boolean readOnly = devices.stream().anyMatch(each -> each.capabilities().readOnly());
        capabilities = readOnly ? Capabilities.FULL.asReadOnly() : Capabilities.FULL;
    }

    /// Concatenates the devices in the given order, and closes them when this device is closed.
    public static Concatenation owning(List<BlockDevice> devices) {
        return new Concatenation(devices.stream().map(Gate::new).toList(), devices);
    }

    /// A request for a part of a device.
    @FunctionalInterface
    private interface Request {
        void run(Gate part, long offset, long length) throws BlockException;
    }

    /// A non-blocking request for a part of a device.
    @FunctionalInterface
    private interface Attempt<T> {
        T run(Gate part, long offset) throws BlockException;
    }

    @Override
    public String description() {
        return "concatenation of %d devices".formatted(parts.size());
    }

    @Override
    public long size() {
        return size;
    }

    @Override
    public Capabilities capabilities() {
        return capabilities;
    }

    private void each(long offset, long length, Request request) throws BlockException {
        long end = offset + length;
        for (long at = offset; at < end; ) {
            Map.Entry<Long, Gate> part = parts.floorEntry(at);
            long from = at - part.getKey();
            long step = Math.min(end - at, part.getValue().size() - from);
            request.run(part.getValue(), from, step);
            at += step;
        }
    }

    /// Forwards a non-blocking request to the device that contains the range. Declines a range that spans two
    /// devices.
    private <T> T now(long offset, long length, T refusal, Attempt<T> attempt) throws BlockException {
        Map.Entry<Long, Gate> part = parts.floorEntry(offset);
        long from = offset - part.getKey();
        return from + length <= part.getValue().size() ? attempt.run(part.getValue(), from) : refusal;
    }

    @Override
    public boolean readNow(long offset, ByteBuffer target) throws BlockException {
        return now(offset, target.remaining(), false, (part, from) -> part.readNow(from, target));
    }

    @Override
    public boolean readsAsZeroNow(long offset, long length) throws BlockException {
        return now(offset, length, false, (part, from) -> part.readsAsZeroNow(from, length));
    }

    @Override
    public boolean writeNow(long offset, ByteBuffer source) throws BlockException {
        return now(offset, source.remaining(), false, (part, from) -> part.writeNow(from, source));
    }

    @Override
    public @Nullable Pending startWriteNow(WriteRecord record, long offset, ByteBuffer source) {
        Map.Entry<Long, Gate> part = parts.floorEntry(offset);
        long from = offset - part.getKey();
        boolean isWithinPart = from + source.remaining() <= part.getValue().size();
        return isWithinPart ? part.getValue().startWriteNow(record, from, source) : null;
    }

    @Override
    public boolean spliceReadNow(long offset, int length, PagePipe pipe) throws BlockException {
        return now(offset, length, false, (part, from) -> part.spliceReadNow(from, length, pipe));
    }

    @Override
    public int storeNow(long offset, int length, PagePipe pipe) throws BlockException {
        return now(offset, length, 0, (part, from) -> part.storeNow(from, length, pipe));
    }

    @Override
    public void read(long offset, ByteBuffer target) throws BlockException {
        int end = target.limit();
        each(offset, target.remaining(), (part, from, length) -> {
            part.read(from, target.limit(target.position() + (int) length));
            target.limit(end);
        });
    }

    @Override
    public void write(long offset, ByteBuffer source, Set<WriteFlag> flags) throws BlockException {
        int end = source.limit();
        each(offset, source.remaining(), (part, from, length) -> {
            part.write(from, source.limit(source.position() + (int) length), flags);
            source.limit(end);
        });
    }

    @Override
    public void zero(long offset, long length, Set<WriteFlag> flags) throws BlockException {
        each(offset, length, (part, from, bytes) -> part.zero(from, bytes, flags));
    }

    @Override
    public void discard(long offset, long length) throws BlockException {
        each(offset, length, Gate::discard);
    }

    @Override
    public List<Extent> extents(long offset, long length) throws BlockException {
        Map.Entry<Long, Gate> part = parts.floorEntry(offset);
        long start = part.getKey();
        long there = Math.min(length, part.getValue().size() - (offset - start));
        return part.getValue().extents(offset - start, there).stream()
                .map(e -> new Extent(e.offset() + start, e.length(), e.kind(), e.depth()))
                .toList();
    }

    @Override
    public Place locate(long offset, long length) throws BlockException {
        Map.Entry<Long, Gate> part = parts.floorEntry(offset);
        long from = offset - part.getKey();
        BlockDevice device = part.getValue().device();
        long there = Math.min(length, device.size() - from);
        return device instanceof Located located ? located.locate(from, there) : new Place(there, -1, device);
    }

    @Override
    public void flush() throws BlockException {
        Attempts<BlockException> attempts = new Attempts<>(BlockException.class);
        parts.values().forEach(part -> attempts.make(part::flush));
        attempts.finish();
    }

    @Override
    public void close() throws BlockException {
        Attempts<BlockException> attempts = new Attempts<>(BlockException.class);
        owned.forEach(device -> attempts.make(device::close));
        attempts.finish();
    }
}
