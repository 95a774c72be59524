package dev.lockstep.colo.machine;

import static dev.lockstep.block.checksum.ChecksumFile.BLOCK_BYTES;
import static dev.lockstep.colo.machine.Invariants.require;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.Extent;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.checksum.ChecksumCache;
import dev.lockstep.block.checksum.ChecksumDevice;
import dev.lockstep.block.drive.SimulatedDrive;
import dev.lockstep.block.drive.SimulatedFile;
import dev.lockstep.block.graph.Gate;
import java.io.UncheckedIOException;
import java.nio.ByteBuffer;
import java.util.Arrays;
import java.util.BitSet;
import java.util.List;
import java.util.Optional;
import java.util.Set;
import java.util.stream.IntStream;
import org.jspecify.annotations.Nullable;

/// The disk of a simulated member below the real [ChecksumDevice].
///
/// A block's bytes are its value in [Host#disk] and its [Rot]. The other rules therefore see the value that a damaged
/// block should have, and a copy of a block carries its damage along.
final class CheckedDisk {
    static final long BYTES = offset(Host.BLOCKS);

    /// How a block differs from what was written.
    enum Rot {
        NONE,
        DETECTABLE,
        /// Damage that this disk alone cannot tell from a write, because its checksum may be out of date.
        AMBIGUOUS,
        /// What a resync leaves in a block that it marks as lost.
        UNCOPIED;

        static Rot of(ByteBuffer block) {
            return values()[block.get(Integer.BYTES)];
        }
    }

    /// A request to the filter.
    interface Request {
        void run(ChecksumDevice filter) throws BlockException;
    }

    private final MemberWorld world;
    private final MemberHost host;
    private final SimulatedFile file = new SimulatedDrive("checksums").sparseFile(3 << 20);
    private final Rot[] rot = new Rot[Host.BLOCKS];

    /// The blocks that have been damaged, until a rewrite has been flushed.
    private final BitSet damaged = new BitSet();

    /// The blocks that the running process has written since their damage.
    private final BitSet rewritten = new BitSet();

    /// The damaged blocks whose right data had a valid checksum, here or on the source of a resync.
    private final BitSet identified = new BitSet();

    /// The blocks whose last write is known to have left a checksum. Other blocks of zeroes count as holes.
    private final BitSet allocated = new BitSet();

    private @Nullable ChecksumDevice filter;
    private boolean stoppedCleanly;
    private boolean flushFailed;

    CheckedDisk(MemberWorld world, MemberHost host) {
        this.world = world;
        this.host = host;
        Arrays.fill(rot, Rot.NONE);
    }

    static long offset(int block) {
        return (long) block * BLOCK_BYTES;
    }

    static int block(long offset) {
        return (int) (offset / BLOCK_BYTES);
    }

    @SuppressWarnings("EnumOrdinal") // The bytes do not outlive the history.
    private static ByteBuffer bytes(int value, Rot rot) {
        return ByteBuffer.allocate(BLOCK_BYTES).putInt(0, value).put(Integer.BYTES, (byte) rot.ordinal());
    }

    /// Returns the filter; empty while the process is down, and in a history without checksums.
    Optional<ChecksumDevice> filter() {
        return Optional.ofNullable(filter);
    }

    /// Runs a request if there is a filter, and returns false if it fails.
    boolean attempt(Request request) {
        try {
            if (filter != null) {
                request.run(filter);
            }
            return true;
        } catch (BlockException _) {
            return false;
        }
    }

    /// Opens the checksums as a starting node does, and returns false if the drive fails that.
    boolean open() {
        try {
            filter = ChecksumDevice.open(new Image(), new Gate(file), new ChecksumCache(1));
        } catch (BlockException e) {
            throw new UncheckedIOException(e);
        }
        filter.repairFrom(
                wanted -> world.corruption.fetch(host, wanted),
                offset -> require(!isGood(block(offset)), SimulatedCorruption.NO_FALSE_MISMATCH));
        if (!stoppedCleanly) {
            blurMarkedDamage();
        }
        stoppedCleanly = false;
        return attempt(it -> {
            if (host.diskReplaced
                    || host.enrolment.flatMap(Enrolment::membership).isEmpty()) {
                Arrays.fill(rot, Rot.NONE);
                identified.clear();
                allocated.clear();
                it.invalidate(0);
            }
            it.useMarks(() -> markedBlocks()
                    .mapToObj(block -> Extent.of(offset(block), BLOCK_BYTES, Extent.Kind.DATA))
                    .toList());
        });
    }

    private IntStream markedBlocks() {
        return IntStream.range(0, Host.BLOCKS).filter(block -> host.marked[block] || host.lastSynced.isEmpty());
    }

    private void blurMarkedDamage() {
        markedBlocks().forEach(allocated::clear);
        markedBlocks().filter(block -> rot[block] != Rot.UNCOPIED).forEach(identified::clear);
        markedBlocks().filter(block -> rot[block] == Rot.DETECTABLE).forEach(block -> rot[block] = Rot.AMBIGUOUS);
    }

    void stop() {
        stoppedCleanly = !host.drive.hangs() && attempt(ChecksumDevice::stop);
    }

    void crash(boolean power) {
        filter = null;
        rewritten.clear();
        if (power) {
            file.drive().cutPower(world.random);
        }
    }

    void write(int block, int value) {
        require(
                attempt(it -> it.write(offset(block), bytes(value, Rot.NONE), WriteFlag.NONE)),
                "a whole block can be written");
    }

    boolean flush() {
        boolean flushed = attempt(ChecksumDevice::flush);
        if (flushed) {
            damaged.andNot(rewritten);
        }
        return flushed;
    }

    /// Whether a block holds what was written to it.
    boolean isGood(int block) {
        return rot[block] == Rot.NONE && (!damaged.get(block) || rewritten.get(block));
    }

    /// Whether a block is damaged, and its checksum still identifies the right data.
    boolean identifies(int block) {
        return identified.get(block);
    }

    boolean isAmbiguous(int block) {
        return rot[block] == Rot.AMBIGUOUS;
    }

    /// Damages a block of a running member silently, or makes it unreadable.
    void damage(int block, boolean silently) {
        if (filter == null || !isGood(block) || host.disk[block] != host.synced[block]) {
            return;
        }
        boolean hasChecksum =
                !filter.isUnsettled(offset(block), 1) && filter.unchecked().isEmpty();
        identified.set(block, hasChecksum && (!silently || host.disk[block] != 0 || allocated.get(block)));
        host.badSectors.set(block, !silently);
        setDamage(block, !silently ? Rot.NONE : hasChecksum ? Rot.DETECTABLE : Rot.AMBIGUOUS);
    }

    /// Notes that a resync has marked a block as lost instead of copying a value.
    void leaveUncopied(int block, int value, boolean isIdentified) {
        identified.set(block, isIdentified);
        host.put(block, value);
        host.synced[block] = value;
        setDamage(block, Rot.UNCOPIED);
    }

    private void setDamage(int block, Rot kind) {
        world.trace(
                () -> "block %d of %s is damaged: %s".formatted(block, host, kind == Rot.NONE ? "unreadable" : kind));
        rot[block] = kind;
        damaged.set(block);
        rewritten.clear(block);
    }

    /// The image, which receives only requests for whole blocks.
    private final class Image implements BlockDevice {
        @Override
        public long size() {
            return BYTES;
        }

        @Override
        public void read(long offset, ByteBuffer target) throws BlockException {
            for (int block = block(offset); target.hasRemaining(); block++) {
                if (host.badSectors.get(block)) {
                    throw new BlockException(BlockException.Kind.IO, "a bad sector");
                }
                target.put(bytes(host.disk[block], rot[block]));
            }
        }

        @Override
        public void write(long offset, ByteBuffer source, Set<WriteFlag> flags) {
            int block = block(offset);
            ByteBuffer data = source.slice();
            world.trace(
                    () -> "%s stores %d in block %d, damage: %s".formatted(host, data.getInt(0), block, Rot.of(data)));
            host.writeImage(block, data.getInt(0));
            rot[block] = Rot.of(data);
            identified.clear(block);
            allocated.set(block);
            rewritten.set(block);
            source.position(source.limit());
        }

        @Override
        public List<Extent> extents(long offset, long length) {
            boolean isHole = damaged.isEmpty() && IntStream.of(host.disk).allMatch(value -> value == 0);
            return List.of(Extent.of(offset, length, isHole ? Extent.Kind.HOLE : Extent.Kind.DATA));
        }

        @Override
        public void flush() throws BlockException {
            boolean failedBefore = flushFailed;
            flushFailed = !host.drive.writeBack();
            if (flushFailed || failedBefore) {
                blurMarkedDamage();
            }
            if (flushFailed) {
                throw new BlockException(BlockException.Kind.IO, "a write-back failed");
            }
        }
    }
}
