package dev.lockstep.colo.integrity;

import static dev.lockstep.colo.integrity.BlockChecksums.BLOCK_BYTES;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.Capabilities;
import dev.lockstep.block.Capabilities.Support;
import dev.lockstep.block.CopyBuffers;
import dev.lockstep.block.Extent;
import dev.lockstep.block.IoAction;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.checksum.ChecksumDevice;
import dev.lockstep.block.file.PageCache;
import dev.lockstep.colo.tracking.LocalDisk;
import java.nio.ByteBuffer;
import java.util.BitSet;
import java.util.List;
import java.util.Optional;
import java.util.Set;
import java.util.function.Supplier;

/// One node's share of a verification, as a device that a secondary exports beside its target. Thread-safe.
///
/// Each third has an entry of 8 bytes, big-endian, for each 4 KiB block of the disk.
///
/// - A read of the first third reads the drive with direct I/O, and returns a [BlockDigest] for each block.
/// - A read of one entry of the second third returns the offset of the next range that awaits stored checksums.
///   The node of a pair includes unsettled ranges, and adds 1 to the offset of those.
/// - A read of the last third returns 1 for each block that is undecided, and otherwise 0.
/// - A write of an offset and a length computes the missing checksums of that range. A flush makes them durable.
/// - The same write at position 16 counts the range as repaired, after a vote against this node.
/// - The same write at position 32 marks the range as undecided.
public final class ScrubDevice implements BlockDevice {
    /// What follows the name of a session's target in the name of this export. Another layout needs another name.
    public static final String EXPORT_SUFFIX = "/scrub-4k";

    private static final int RANGE_BYTES = 2 * Long.BYTES;
    private static final int ADOPT_POSITION = 0;
    private static final int OUTVOTED_POSITION = RANGE_BYTES;
    private static final int UNDECIDED_POSITION = 2 * RANGE_BYTES;
    private static final int PARTS = 3;

    /// Reads the disk.
    private interface Reader {
        /// Fills a buffer, and returns false if a part of the range is unreadable or fails its checksum.
        boolean tryRead(long offset, ByteBuffer target) throws BlockException;
    }

    private final BlockDevice disk;
    private final Supplier<Optional<ChecksumDevice>> checksums;
    private final Reader reader;

    private ScrubDevice(BlockDevice disk, Supplier<Optional<ChecksumDevice>> checksums, Reader reader) {
        this.disk = disk;
        this.checksums = checksums;
        this.reader = reader;
    }

    /// Returns the device of a primary.
    public static ScrubDevice ofPrimary(LocalCopy local) {
        return new ScrubDevice(local.gate, local::checksums, (offset, target) -> local.tryRead(offset, target) == null);
    }

    /// Returns the device of a secondary.
    ///
    /// @param drain applies the writes that have been acknowledged and have not reached the disk
    public static ScrubDevice ofSecondary(LocalDisk disk, IoAction<BlockException> drain) {
        return new ScrubDevice(disk.unreported(), disk.checksums(), (offset, target) -> {
            drain.run();
            return BlockChecksums.tryRead(disk.unreported(), offset, target);
        });
    }

    /// Returns the position of the digest for an offset of the disk.
    static long position(long offset) {
        return offset / BLOCK_BYTES * BlockDigest.BYTES;
    }

    /// Returns the first offset from `offset` on at which a node awaits a checksum; at least its disk's size if none.
    ///
    /// @param export the node's [ScrubDevice]
    public static long nextUnchecked(BlockDevice export, long offset) throws BlockException {
        ByteBuffer entry = ByteBuffer.allocate(Long.BYTES);
        export.read(export.size() / PARTS + position(offset), entry);
        return Math.max(offset, entry.getLong(0));
    }

    /// Makes a node compute the missing checksums of a range.
    ///
    /// @param export the node's [ScrubDevice]
    public static void adopt(BlockDevice export, long offset, long length) throws BlockException {
        send(export, ADOPT_POSITION, offset, length);
    }

    /// Makes a node count the repair of a range that had passed its own check.
    ///
    /// @param export the node's [ScrubDevice]
    static void countOutvoted(BlockDevice export, long offset, long length) throws BlockException {
        send(export, OUTVOTED_POSITION, offset, length);
    }

    /// Makes a node record that nothing decides between the copies of a range.
    ///
    /// @param export the node's [ScrubDevice]
    public static void markUndecided(BlockDevice export, long offset, long length) throws BlockException {
        send(export, UNDECIDED_POSITION, offset, length);
    }

    /// Returns the undecided blocks of a node in a range, counted from the block in which the range begins.
    ///
    /// @param export the node's [ScrubDevice]
    static BitSet undecided(BlockDevice export, long offset, int length) throws BlockException {
        ByteBuffer entries = ByteBuffer.allocate((int) (position(offset + length - 1) - position(offset)) + Long.BYTES);
        export.read(export.size() / PARTS * 2 + position(offset), entries.duplicate());
        BitSet blocks = new BitSet();
        for (int block = 0; entries.hasRemaining(); block++) {
            blocks.set(block, entries.getLong() != 0);
        }
        return blocks;
    }

    private static void send(BlockDevice export, int position, long offset, long length) throws BlockException {
        export.write(
                position,
                ByteBuffer.allocate(RANGE_BYTES).putLong(offset).putLong(length).flip(),
                WriteFlag.NONE);
    }

    @Override
    public String description() {
        return "digests of " + disk.description();
    }

    @Override
    public long size() {
        return PARTS * (position(disk.size()) / BLOCK_BYTES + 1) * BLOCK_BYTES;
    }

    @Override
    public Capabilities capabilities() {
        return new Capabilities(false, Support.NONE, Support.NONE, Support.NONE, 1, false, BLOCK_BYTES, true);
    }

    @Override
    public void read(long offset, ByteBuffer target) throws BlockException {
        long partBytes = size() / PARTS;
        long part = offset / partBytes;
        long from = offset % partBytes / BlockDigest.BYTES * BLOCK_BYTES;
        long length = (long) target.remaining() / BlockDigest.BYTES * BLOCK_BYTES;
        if ((offset | target.remaining()) % BlockDigest.BYTES != 0
                || from + length - BLOCK_BYTES >= disk.size()
                || (part == 1 && length != BLOCK_BYTES)) {
            throw invalid("read", offset, target.remaining());
        }
        if (part == 2) {
            ChecksumDevice stored = checksums.get().orElse(null);
            for (long at = from; at < from + length; at += BLOCK_BYTES) {
                target.putLong(stored != null && stored.isUndecided(at, 1) ? 1 : 0);
            }
        } else if (part == 1) {
            target.putLong(nextUnchecked(from));
        } else {
            PageCache.bypassing(() -> digest(from, Math.min(disk.size(), from + length), target));
        }
    }

    private long nextUnchecked(long from) {
        return unchecked(from, disk.size()).stream()
                .mapToLong(it -> Math.max(from, it.offset()))
                .map(next -> checksums
                                .get()
                                .filter(it -> it.evidence().isUnchecked(next))
                                .isPresent()
                        ? next
                        : next + 1)
                .findFirst()
                .orElse(disk.size());
    }

    private void digest(long from, long end, ByteBuffer digests) throws BlockException {
        ByteBuffer data = CopyBuffers.take();
        try {
            for (long at = from; at < end; at += data.limit()) {
                digest(at, data.clear().limit((int) Math.min(CopyBuffers.BYTES, end - at)), digests);
            }
        } finally {
            CopyBuffers.giveBack(data);
        }
    }

    /// After an error the blocks are read one by one, so that a bad sector costs only its own block.
    private void digest(long offset, ByteBuffer data, ByteBuffer digests) throws BlockException {
        BitSet checked = checkedBlocks(offset, data.limit());
        boolean allReadable = reader.tryRead(offset, data.duplicate());
        for (int at = 0; at < data.limit(); at += BLOCK_BYTES) {
            ByteBuffer block = data.slice(at, Math.min(BLOCK_BYTES, data.limit() - at));
            BlockDigest digest = BlockDigest.UNREADABLE;
            if (allReadable || reader.tryRead(offset + at, block.duplicate())) {
                digest = checked.get(at / BLOCK_BYTES) ? BlockDigest.of(block).asChecked() : BlockDigest.of(block);
            }
            digests.putLong(digest.bits());
        }
    }

    private List<Extent> unchecked(long from, long end) {
        return checksums.get().map(ChecksumDevice::unchecked).orElse(List.of()).stream()
                .filter(it -> it.offset() < end && from < it.end())
                .toList();
    }

    /// Returns the blocks of a range whose reads are checked, counted from its start.
    private BitSet checkedBlocks(long offset, int length) {
        BitSet checked = new BitSet();
        List<Extent> unchecked = unchecked(offset, offset + length);
        checksums.get().ifPresent(stored -> {
            for (int at = 0; at < length; at += BLOCK_BYTES) {
                long block = offset + at;
                checked.set(
                        at / BLOCK_BYTES,
                        !stored.isUnsettled(block, 1)
                                && unchecked.stream().noneMatch(it -> it.offset() <= block && block < it.end()));
            }
        });
        return checked;
    }

    @Override
    public void write(long offset, ByteBuffer source, Set<WriteFlag> flags) throws BlockException {
        Optional<ChecksumDevice> stored = checksums.get();
        if ((offset != ADOPT_POSITION && offset != OUTVOTED_POSITION && offset != UNDECIDED_POSITION)
                || source.remaining() != RANGE_BYTES) {
            throw invalid("write", offset, source.remaining());
        }
        long from = source.getLong();
        long length = source.getLong();
        if (from < 0 || from % BLOCK_BYTES != 0 || length <= 0 || length > disk.size() - from) {
            throw invalid("write", from, length);
        }
        if (offset == OUTVOTED_POSITION) {
            stored.ifPresent(it -> it.countRepairs(Math.ceilDiv(length, BLOCK_BYTES)));
        } else if (offset == UNDECIDED_POSITION) {
            stored.ifPresent(it -> it.markUndecided(from, length));
        } else if (stored.isPresent()) {
            PageCache.bypassing(() -> stored.get().adopt(from, length));
        }
    }

    @Override
    public void flush() throws BlockException {
        Optional<ChecksumDevice> stored = checksums.get();
        if (stored.isPresent()) {
            stored.get().sync();
        }
    }

    @Override
    public void zero(long offset, long length, Set<WriteFlag> flags) throws BlockException {
        throw invalid("zero", offset, length);
    }

    @Override
    public void discard(long offset, long length) throws BlockException {
        throw invalid("discard", offset, length);
    }

    private BlockException invalid(String operation, long offset, long length) {
        return BlockException.at(
                Kind.INVALID, this, operation, offset, length, "this is not a request of a verification");
    }
}
