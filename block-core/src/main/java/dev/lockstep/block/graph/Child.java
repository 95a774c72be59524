package dev.lockstep.block.graph;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.Capabilities;
import dev.lockstep.block.Capabilities.Support;
import dev.lockstep.block.CompressedTarget;
import dev.lockstep.block.Extent;
import dev.lockstep.block.PagePipe;
import dev.lockstep.block.Pending;
import dev.lockstep.block.Placing;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.WriteRecord;
import dev.lockstep.block.Zeroes;
import java.nio.ByteBuffer;
import java.util.EnumSet;
import java.util.List;
import java.util.Set;
import org.jspecify.annotations.Nullable;

/// A gate's device, with the checks and emulation that the gate applies to it. This is the only place where zeroing
/// becomes writes and FUA becomes a flush. Callers have entered the gate, so the device cannot be replaced during a
/// call.
///
/// @param aligned receives the requests: the device itself, or an [Aligner] around it
/// @param size cached; updated only for a [Resizable] device
/// @param capabilities those of `aligned`, cached
/// @param writes is notified of every write
/// @param frozen whether this edge rejects writes even if the device is writable
/// @param keepsAllocation whether zeroing never unmaps (`discard=ignore`)
/// @param node null if the gate is not part of a graph
record Child(
        BlockDevice device,
        BlockDevice aligned,
        long size,
        Capabilities capabilities,
        WriteMark writes,
        boolean frozen,
        boolean keepsAllocation,
        @Nullable Node node) {
    private static final int COMPARED_BYTES = 256 << 10;

    static Child of(Node node, boolean frozen) {
        return of(node.device(), node.writes(), frozen, node.keepsAllocation(), node);
    }

    static Child of(BlockDevice device, boolean frozen) {
        return of(device, new WriteMark(), frozen, false, null);
    }

    private static Child of(
            BlockDevice device, WriteMark writes, boolean frozen, boolean keepsAllocation, @Nullable Node node) {
        BlockDevice aligned = Aligner.of(device);
        return new Child(device, aligned, device.size(), aligned.capabilities(), writes, frozen, keepsAllocation, node);
    }

    /// Returns a copy for another device of the same node.
    Child with(BlockDevice other) {
        return of(other, writes, frozen, keepsAllocation, node);
    }

    /// Returns a copy with another size.
    Child withSize(long bytes) {
        return new Child(device, aligned, bytes, capabilities, writes, frozen, keepsAllocation, node);
    }

    boolean writeOnly() {
        return node != null ? node.isWriteOnly() : device instanceof WriteOnlyCapable own && own.isWriteOnly();
    }

    boolean readOnly() {
        return frozen || capabilities.readOnly();
    }

    private void checkWrite(String operation, long offset, long length) throws BlockException {
        checkChange(operation, offset, length);
        writes.wrote(offset + length);
    }

    /// Checks the range and permission of a request that changes the device.
    void checkChange(String operation, long offset, long length) throws BlockException {
        if (readOnly()) {
            throw BlockException.at(Kind.READ_ONLY, device, operation, offset, length, "the device is read-only");
        }
        checkRange(operation, offset, length);
    }

    private void checkRange(String operation, long offset, long length) throws BlockException {
        if (offset < 0 || length < 0 || offset > size - length) {
            throw BlockException.at(
                    Kind.OUT_OF_RANGE, device, operation, offset, length, "the device ends at 0x%x".formatted(size));
        }
    }

    void read(long offset, ByteBuffer target) throws BlockException {
        checkRange("read", offset, target.remaining());
        if (target.hasRemaining()) {
            aligned.read(offset, target);
        }
    }

    boolean readNow(long offset, ByteBuffer target) throws BlockException {
        checkRange("read", offset, target.remaining());
        return target.hasRemaining() && aligned.readNow(offset, target);
    }

    boolean readsAsZeroNow(long offset, long length) throws BlockException {
        checkRange("read", offset, length);
        return device.readsAsZeroNow(offset, length);
    }

    boolean spliceReadNow(long offset, int length, PagePipe pipe) throws BlockException {
        checkRange("read", offset, length);
        return aligned.spliceReadNow(offset, length, pipe);
    }

    void write(long offset, ByteBuffer source, Set<WriteFlag> flags) throws BlockException {
        checkWrite("write", offset, source.remaining());
        if (source.hasRemaining()) {
            writes.changes(offset, source.remaining());
            aligned.write(offset, source, nativeFlags(flags));
            emulateFua(flags);
        }
    }

    boolean writeNow(long offset, ByteBuffer source) throws BlockException {
        checkWrite("write", offset, source.remaining());
        return source.hasRemaining()
                && writes.changesNow(offset, source.remaining())
                && aligned.writeNow(offset, source);
    }

    @Nullable
    Pending startWriteNow(WriteRecord record, long offset, ByteBuffer source) {
        try {
            checkWrite("write", offset, source.remaining());
        } catch (BlockException _) {
            // The blocking write reports the error.
            return null;
        }
        return source.hasRemaining() && writes.changesNow(offset, source.remaining())
                ? aligned.startWriteNow(record, offset, source)
                : null;
    }

    int storeNow(long offset, int length, PagePipe pipe) throws BlockException {
        checkWrite("write", offset, length);
        return writes.changesNow(offset, length) ? aligned.storeNow(offset, length, pipe) : 0;
    }

    CompressedTarget.Compressed compress(long offset, ByteBuffer source) throws BlockException {
        int length = source.remaining();
        checkWrite("compressed write", offset, length);
        if (!(device instanceof CompressedTarget target) || target.compressedUnit() == 0) {
            throw BlockException.at(
                    Kind.UNSUPPORTED, device, "compressed write", offset, length, "the device does not compress");
        }
        int unit = target.compressedUnit();
        if (offset % unit != 0 || length > unit || (length < unit && offset + length != size)) {
            throw BlockException.at(
                    Kind.INVALID,
                    device,
                    "compressed write",
                    offset,
                    length,
                    "the request is not aligned to %d bytes".formatted(unit));
        }
        return target.compress(offset, source);
    }

    /// Stores the output of [#compress].
    void store(long offset, long length, CompressedTarget.Compressed unit) throws BlockException {
        checkWrite("compressed write", offset, length);
        writes.changes(offset, length);
        unit.store();
    }

    boolean place(long offset, long length) throws BlockException {
        checkWrite("place", offset, length);
        return !(device instanceof Placing placing) || placing.place(offset, length);
    }

    boolean begins() {
        return aligned instanceof Startable;
    }

    /// If the device is not asynchronous, the read runs when it is awaited.
    Pending startRead(long offset, ByteBuffer target) throws BlockException {
        checkRange("read", offset, target.remaining());
        if (!target.hasRemaining()) {
            return Pending.DONE;
        }
        return aligned instanceof Startable startable
                ? startable.startRead(offset, target)
                : () -> read(offset, target.duplicate());
    }

    /// If the device cannot start this write asynchronously, the write runs when it is awaited.
    Pending startWrite(long offset, ByteBuffer source, Set<WriteFlag> flags) throws BlockException {
        checkWrite("write", offset, source.remaining());
        if (!source.hasRemaining()) {
            return Pending.DONE;
        }
        return honours(flags) && writes.changesNow(offset, source.remaining()) && aligned instanceof Startable startable
                ? startable.startWrite(offset, source, flags)
                : () -> write(offset, source, flags);
    }

    Pending startZero(long offset, long length, Set<WriteFlag> flags) throws BlockException {
        checkWrite("zero", offset, length);
        return capabilities.zero() == Support.NATIVE
                        && writes.changesNow(offset, length)
                        && length <= Startable.ZERO_BYTES_MAX
                        && honours(flags)
                        && !flags.contains(WriteFlag.FAST)
                        && !mustNotUnmap(flags)
                        && aligned instanceof Startable startable
                ? startable.startZero(offset, length, flags)
                : () -> zero(offset, length, flags);
    }

    private boolean honours(Set<WriteFlag> flags) {
        return capabilities.fua() == Support.NATIVE || !flags.contains(WriteFlag.FUA);
    }

    Pending startFlush() {
        return device instanceof Startable startable && !writes.hasLoss() ? startable.startFlush() : this::flush;
    }

    void flush() throws BlockException {
        device.flush();
        writes.reportLoss();
    }

    void zero(long offset, long length, Set<WriteFlag> flags) throws BlockException {
        checkWrite("zero", offset, length);
        if (length == 0) {
            return;
        }
        writes.changes(offset, length);
        boolean mayLeaveHoles = flags.contains(WriteFlag.MAY_UNMAP) || flags.contains(WriteFlag.KEEP_ALLOCATION);
        if (mayLeaveHoles
                && node != null
                && node.isFilledThinly()
                && node.children().isEmpty()) {
            zeroThinly(offset, length, flags, node.driver().matches("file|host_device"));
            return;
        } else if (!mustNotUnmap(flags)) {
            zeroRange(offset, length, flags);
            return;
        }
        Set<WriteFlag> kept = EnumSet.copyOf(flags);
        kept.remove(WriteFlag.MAY_UNMAP);
        kept.add(WriteFlag.KEEP_ALLOCATION);
        // Only storage may skip a hole. An overlay has to record the zeroes, and a quorum or a log to pass them on.
        if ((node != null && node.children().isEmpty()) || capabilities.zero() != Support.NATIVE) {
            zeroData(offset, length, kept);
        } else {
            zeroRange(offset, length, kept);
        }
    }

    private boolean mustNotUnmap(Set<WriteFlag> flags) {
        return (keepsAllocation && flags.contains(WriteFlag.MAY_UNMAP)) || flags.contains(WriteFlag.KEEP_ALLOCATION);
    }

    /// Zeroes a range in place, except for the device's own holes, so that a preallocated file stays
    /// allocated and a sparse one stays sparse.
    private void zeroData(long offset, long length, Set<WriteFlag> flags) throws BlockException {
        Set<WriteFlag> inPlace = WriteFlag.without(WriteFlag.without(flags, WriteFlag.KEEP_ALLOCATION), WriteFlag.FUA);
        for (long at = offset; at < offset + length; ) {
            for (Extent extent : extentsOrData(at, offset + length - at)) {
                if (extent.kind() == Extent.Kind.DATA || extent.depth() != 1) {
                    zeroRange(extent.offset(), extent.length(), inPlace);
                }
                at = extent.end();
            }
        }
        if (flags.contains(WriteFlag.FUA)) {
            device.flush();
        }
    }

    /// Zeroes a range of storage without allocating it.
    ///
    /// @param isLocal whether the storage can be read at little cost
    private void zeroThinly(long offset, long length, Set<WriteFlag> flags, boolean isLocal) throws BlockException {
        Set<WriteFlag> unmap = isLocal ? Set.of(WriteFlag.MAY_UNMAP, WriteFlag.FAST) : WriteFlag.UNMAP;
        for (long at = offset; at < offset + length; ) {
            for (Extent extent : extentsOrData(at, offset + length - at)) {
                try {
                    if (extent.kind() == Extent.Kind.DATA) {
                        zeroRange(extent.offset(), extent.length(), unmap);
                    }
                } catch (BlockException e) {
                    if (e.kind() != Kind.UNSUPPORTED) {
                        throw e;
                    }
                    zeroUnlessZero(extent);
                }
                at = extent.end();
            }
        }
        if (flags.contains(WriteFlag.FUA)) {
            device.flush();
        }
    }

    /// A thin LVM volume reports no holes, and allocates what it is asked to zero.
    private void zeroUnlessZero(Extent extent) throws BlockException {
        ByteBuffer block = ByteBuffer.allocate(COMPARED_BYTES);
        ByteBuffer zeroes = ByteBuffer.allocate(COMPARED_BYTES);
        for (long at = extent.offset(); at < extent.end(); at += COMPARED_BYTES) {
            int length = (int) Math.min(COMPARED_BYTES, extent.end() - at);
            aligned.read(at, block.slice(0, length));
            if (!block.slice(0, length).equals(zeroes.slice(0, length))) {
                zeroRange(at, length, WriteFlag.UNMAP);
            }
        }
    }

    /// A device that cannot report extents, such as a write-only replica, can still be zeroed.
    private List<Extent> extentsOrData(long offset, long length) {
        try {
            return aligned.extents(offset, length);
        } catch (BlockException _) {
            return List.of(Extent.of(offset, length, Extent.Kind.DATA));
        }
    }

    private void zeroRange(long offset, long length, Set<WriteFlag> flags) throws BlockException {
        if (capabilities.zero() == Support.NATIVE) {
            try {
                aligned.zero(offset, length, nativeFlags(flags));
                emulateFua(flags);
                return;
            } catch (BlockException e) {
                if (e.kind() != Kind.UNSUPPORTED || flags.contains(WriteFlag.FAST)) {
                    throw e;
                }
            }
        } else if (flags.contains(WriteFlag.FAST)) {
            throw BlockException.at(Kind.UNSUPPORTED, device, "zero", offset, length, "a fast zero is not possible");
        }
        Zeroes.write(offset, length, (at, zeroes) -> aligned.write(at, zeroes, WriteFlag.NONE));
        if (flags.contains(WriteFlag.FUA)) {
            device.flush();
        }
    }

    void discard(long offset, long length) throws BlockException {
        checkChange("discard", offset, length);
        if (capabilities.discard() == Support.NATIVE && length > 0) {
            writes.changes(offset, length);
            aligned.discard(offset, length);
        }
    }

    List<Extent> extents(long offset, long length) throws BlockException {
        checkRange("extents", offset, length);
        if (length == 0) {
            throw new IllegalArgumentException("extents of an empty range");
        }
        return aligned.extents(offset, length);
    }

    private Set<WriteFlag> nativeFlags(Set<WriteFlag> flags) {
        return capabilities.fua() == Support.NATIVE ? flags : WriteFlag.without(flags, WriteFlag.FUA);
    }

    private void emulateFua(Set<WriteFlag> flags) throws BlockException {
        if (capabilities.fua() != Support.NATIVE && flags.contains(WriteFlag.FUA)) {
            device.flush();
        }
    }
}
