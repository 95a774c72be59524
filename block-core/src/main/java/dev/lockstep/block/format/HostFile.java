package dev.lockstep.block.format;

import static dev.lockstep.block.Units.SECTOR_BYTES;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.BufferPool;
import dev.lockstep.block.Extent;
import dev.lockstep.block.ExtentLimit;
import dev.lockstep.block.HeapSpace;
import dev.lockstep.block.IoAction;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.Zeroes;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.graph.Resizable;
import dev.lockstep.block.graph.Step;
import dev.lockstep.block.graph.StepObserver;
import java.nio.ByteBuffer;
import java.time.Instant;
import java.util.Arrays;
import java.util.List;
import java.util.Set;
import org.jspecify.annotations.Nullable;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/// The file that contains an image. Reads past its end return zeroes, because QEMU leaves the last
/// cluster incomplete. Writes past its end grow it.
public final class HostFile {
    private static final Logger LOG = LoggerFactory.getLogger(HostFile.class);

    /// The largest growth step. Steps increase with the file size, so that few requests wait for
    /// growth. The excess is truncated when the image is closed.
    private static final long GROWTH_BYTES = 16 << 20;

    private static final long FIRST_GROWTH_BYTES = 64 << 10;

    private static final int RESERVE_STEP_BYTES = 256 << 10;

    private static final int TABLE_STEP_ENTRIES = 32 << 10;

    /// Only a direct buffer is filled from the page cache without a thread switch.
    private static final BufferPool TABLE_BUFFERS = BufferPool.SHARED;

    private final Gate file;

    /// The target of reads and writes: the file, or a device that encrypts it.
    private final BlockDevice contents;

    private final long growthBytes;
    private final StepObserver observer;

    /// Receives the time of each write, by which it recognises a later write of another program.
    private final MappingLog log;

    private volatile @Nullable String damage;

    private HostFile(Gate file, BlockDevice contents, long growthBytes, MappingLog log) {
        this.log = log;
        this.file = file;
        this.contents = contents;
        this.growthBytes = growthBytes;
        observer = StepObserver.below(file);
    }

    /// Wraps an image file that may grow in large steps.
    public static HostFile ofImage(Gate file) {
        return new HostFile(file, file, Resizable.growsAhead(file) ? SECTOR_BYTES : GROWTH_BYTES, new MappingLog(file));
    }

    /// Wraps a file that must not be larger than necessary, such as an external data file that is also
    /// a raw image.
    public static HostFile ofData(Gate file) {
        return new HostFile(file, file, SECTOR_BYTES, new MappingLog(file));
    }

    /// Returns a view of this file whose reads and writes go through an encrypting device.
    ///
    /// @param device uses the same offsets as the file
    public HostFile through(BlockDevice device) {
        return new HostFile(file, device, growthBytes, log);
    }

    /// Returns the log of the image's table changes, which does nothing until it is opened.
    public MappingLog log() {
        return log;
    }

    /// Returns the file's name for messages.
    public String description() {
        return file.description();
    }

    /// Returns the file size in bytes.
    public long size() {
        return file.size();
    }

    /// Returns the corruption that was last detected, or null.
    public @Nullable String damage() {
        return damage;
    }

    /// Returns the edge to the file.
    public Gate gate() {
        return file;
    }

    /// Announces the next step to an observer such as blkdebug. Steps are announced on the image file
    /// even if the data is in an external file.
    public void before(Step step) {
        observer.before(step);
    }

    /// Whether an observer receives the steps.
    public boolean isObserved() {
        return !observer.equals(StepObserver.Nobody.INSTANCE);
    }

    /// Fills the buffer.
    public void read(long offset, ByteBuffer target) throws BlockException {
        long there = file.size() - offset;
        if (there >= target.remaining()) {
            contents.read(offset, target);
            return;
        }
        int end = target.limit();
        if (there > 0) {
            target.limit(target.position() + (int) there);
            contents.read(offset, target);
            target.limit(end);
        }
        Zeroes.put(target);
    }

    /// Fills the buffer if that is possible without blocking.
    public boolean readNow(long offset, ByteBuffer target) throws BlockException {
        return offset <= file.size() - target.remaining() && contents.readNow(offset, target);
    }

    /// Returns extents for at least the start of a range. The part past the end of the file is a hole.
    public List<Extent> extents(long offset, long length) throws BlockException {
        long there = within(offset, length);
        return there == 0 ? List.of(Extent.of(offset, length, Extent.Kind.HOLE)) : file.extents(offset, there);
    }

    /// Writes the buffer.
    public void write(long offset, ByteBuffer source) throws BlockException {
        if (offset > file.size() - source.remaining()) {
            grow(offset + source.remaining());
        }
        modify(() -> contents.write(offset, source, WriteFlag.NONE));
    }

    /// Makes the storage allocate a range, so that a later write to it needs no free space. The range is
    /// rewritten with its own contents, which fills holes and unshares cloned extents. No other write to it may be
    /// in flight.
    public void reserve(long offset, long length) throws BlockException {
        ByteBuffer bytes = ByteBuffer.allocate((int) Math.min(length, RESERVE_STEP_BYTES));
        for (long at = offset; at < offset + length; at += bytes.capacity()) {
            int step = (int) Math.min(bytes.capacity(), offset + length - at);
            read(at, bytes.clear().limit(step));
            writeAllocated(at, bytes.flip());
        }
    }

    /// Writes the buffer, and leaves its range allocated even on storage with `detect-zeroes=unmap`.
    public void writeAllocated(long offset, ByteBuffer source) throws BlockException {
        int length = source.remaining();
        boolean zero = length > 0 && Zeroes.fill(source);
        write(offset, source);
        if (zero && hasHole(offset, length)) {
            zero(offset, length, WriteFlag.NONE);
        }
    }

    /// Returns whether a part of a range, which is not empty, may be a hole.
    public boolean hasHole(long offset, long length) throws BlockException {
        Extent first = ExtentLimit.run(true, () -> extents(offset, length)).getFirst();
        return first.kind() == Extent.Kind.HOLE || first.length() < length;
    }

    /// Makes the storage allocate a range that nothing references. Its contents are undefined afterwards.
    public void reserveUnused(long offset, long length) throws BlockException {
        byte[] ones = new byte[(int) Math.min(length, RESERVE_STEP_BYTES)];
        Arrays.fill(ones, (byte) 0xff);
        for (long at = offset; at < offset + length; at += ones.length) {
            write(at, ByteBuffer.wrap(ones, 0, (int) Math.min(ones.length, offset + length - at)));
        }
    }

    /// Writes the buffer if that is possible without blocking.
    public boolean writeNow(long offset, ByteBuffer source) throws BlockException {
        long began = Instant.now().toEpochMilli();
        boolean written = false;
        log.beginWrite();
        try {
            written = offset <= file.size() - source.remaining() && contents.writeNow(offset, source);
            return written;
        } finally {
            log.endWrite(written ? began : 0);
        }
    }

    /// Zeroes the part of a range that is within the file.
    public void zero(long offset, long length, Set<WriteFlag> flags) throws BlockException {
        modify(() -> contents.zero(offset, within(offset, length), flags));
    }

    /// Discards a range. Errors are ignored, and the range then keeps its space.
    public void release(long offset, long length) {
        try {
            modify(() -> file.discard(offset, within(offset, length)));
        } catch (BlockException e) {
            LOG.debug("{}", e.getMessage());
        }
    }

    /// Truncates the file, if its size can change.
    ///
    /// @return whether it was truncated
    public boolean cut(long bytes) {
        try {
            modify(() -> file.resize(bytes));
            return true;
        } catch (BlockException e) {
            LOG.debug("{}", e.getMessage());
            return false;
        }
    }

    private void modify(IoAction<BlockException> call) throws BlockException {
        long began = Instant.now().toEpochMilli();
        log.beginWrite();
        try {
            call.run();
        } finally {
            log.endWrite(began);
        }
    }

    private long within(long offset, long length) {
        return Math.clamp(file.size() - offset, 0, length);
    }

    /// Grows the file to at least `bytes`.
    public void grow(long bytes) throws BlockException {
        if (bytes <= file.size()) {
            return;
        }
        before(Step.CLUSTER_ALLOC_SPACE);
        try {
            long step = Math.min(growthBytes, Math.max(FIRST_GROWTH_BYTES, Long.highestOneBit(bytes) / 8));
            modify(() -> file.grow((bytes + step - 1) & -step));
        } catch (BlockException e) {
            if (e.kind() != Kind.NO_SPACE) {
                throw e;
            }
            modify(() -> file.grow(bytes));
        }
    }

    /// Grows the file to hold a range that was never used, and ensures that the range reads as
    /// zeroes where it lay past the end.
    public void growZeroed(long offset, long length) throws BlockException {
        grow(offset + length);
        if (file.growsWithStaleData()) {
            zero(offset, length, WriteFlag.NONE);
        }
    }

    /// Returns when everything that was written before is on stable storage.
    public void sync() throws BlockException {
        file.flush();
    }

    /// Reads a table of 64-bit entries.
    ///
    /// @throws BlockException with `CORRUPT` if it starts outside the file
    public long[] readTable(String name, long offset, int entries) throws BlockException {
        if (offset < 0 || offset > file.size()) {
            throw corrupt("the %s at 0x%x lies outside of the file".formatted(name, offset));
        }
        HeapSpace.requireForTable((long) entries * Long.BYTES, name, description());
        long[] table = new long[entries];
        ByteBuffer bytes = TABLE_BUFFERS.take(Math.min(entries, TABLE_STEP_ENTRIES) * Long.BYTES);
        try {
            for (int done = 0; done < entries; ) {
                int step = Math.min(entries - done, TABLE_STEP_ENTRIES);
                read(offset + (long) done * Long.BYTES, bytes.clear().limit(step * Long.BYTES));
                bytes.flip().asLongBuffer().get(table, done, step);
                done += step;
            }
            return table;
        } finally {
            TABLE_BUFFERS.release(bytes);
        }
    }

    /// Encodes a table of 64-bit entries.
    public static ByteBuffer bytes(long[] table) {
        ByteBuffer bytes = ByteBuffer.allocate(table.length * Long.BYTES);
        bytes.asLongBuffer().put(table);
        return bytes;
    }

    /// Records that the image is corrupt, and returns an exception that reports it.
    public BlockException corrupt(String what) {
        damage = what;
        file.reportCorruption(what);
        return new BlockException(
                Kind.CORRUPT,
                "%s: the image is damaged: %s; 'lockstep img check -r all' may repair it"
                        .formatted(description(), what));
    }

    /// Returns an exception for data that the metadata places past the end of the file. That is corruption, unless
    /// the file has a size limit: a volume that is still to be extended can hold the start of an intact image.
    ///
    /// @param what names the data and its offset
    public BlockException beyondEnd(String what) {
        if (file.device() instanceof Resizable device && device.hasSizeLimit()) {
            return new BlockException(
                    Kind.NO_SPACE,
                    "%s: %s, beyond the end of the device; extend and reopen it, or run 'lockstep img check'"
                            .formatted(description(), what));
        }
        return corrupt(what + ", beyond the end of the file");
    }

    /// Fails with `CORRUPT` unless the file contains a range that the metadata refers to.
    public void requireStored(long offset, long length) throws BlockException {
        long size = file.size();
        if (length > 0 && offset > size - length) {
            throw new BlockException(
                    Kind.CORRUPT,
                    ("%s is cut off: it has %d bytes, but the image's data extends to %d. Download or copy it again, or"
                                    + " save the rest with 'lockstep img convert --salvage'")
                            .formatted(description(), size, offset + length));
        }
    }

    /// Returns an exception for an attempt to open a read-only kind of image for writing.
    ///
    /// @param kind describes the image, such as "a differencing VHD"
    public BlockException readOnly(String kind) {
        return new BlockException(
                Kind.READ_ONLY,
                "%s: %s cannot be written; open it read-only, or convert it".formatted(description(), kind));
    }

    /// Returns an exception for an image whose tables cannot address more clusters.
    public BlockException full() {
        return new BlockException(
                Kind.NO_SPACE,
                "%s: the image has reached its maximum number of clusters; convert it to one with larger clusters"
                        .formatted(description()));
    }
}
