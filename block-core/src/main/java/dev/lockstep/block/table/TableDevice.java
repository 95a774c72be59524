package dev.lockstep.block.table;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.Capabilities;
import dev.lockstep.block.Capabilities.Support;
import dev.lockstep.block.CompressedTarget;
import dev.lockstep.block.Extent;
import dev.lockstep.block.Located;
import dev.lockstep.block.Placing;
import dev.lockstep.block.RangeLock;
import dev.lockstep.block.RangeLock.Hold;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.Zeroes;
import dev.lockstep.block.format.Backing;
import dev.lockstep.block.format.Extents;
import dev.lockstep.block.format.HostFile;
import dev.lockstep.block.format.MappingLog;
import dev.lockstep.block.graph.Step;
import java.nio.ByteBuffer;
import java.util.List;
import java.util.Set;
import java.util.concurrent.atomic.AtomicBoolean;

/// The virtual disk that a [BlockMap] describes. The package description explains the locking.
///
/// Flushing and closing make data and metadata durable.
public class TableDevice implements BlockDevice, Located, Placing, CompressedTarget {
    /// A long zero request locks this many blocks at a time, so that other requests can proceed.
    private static final long STEP_BLOCKS = 1 << 16;

    /// Requests of this size are efficient even if blocks are larger.
    private static final int PREFERRED_BYTES_MAX = 64 << 10;

    private final String description;
    private final HostFile file;
    private final BlockMap map;
    private final BlockImage image;
    private final Backing backing;
    private final RangeLock blocks = new RangeLock();
    private final Capabilities capabilities;
    private final AtomicBoolean closed = new AtomicBoolean();

    /// Whether the file was found to contain all blocks.
    private volatile boolean isComplete;

    /// Creates the disk of an open image.
    ///
    /// @param format the format's name
    /// @param backing supplies the unallocated ranges
    public TableDevice(String format, HostFile file, BlockMap map, Backing backing, boolean readOnly) {
        this.file = file;
        this.map = map;
        this.backing = backing;
        description = "%s image in %s".formatted(format, file.description());
        image = new BlockImage(map, file, backing);
        capabilities = new Capabilities(
                readOnly,
                Support.EMULATED,
                Support.NATIVE,
                Support.NONE,
                1,
                false,
                (int) Math.min(PREFERRED_BYTES_MAX, Long.highestOneBit(map.blockBytes())),
                true);
        isComplete = !readOnly && isComplete(file, map);
    }

    /// Replays the mapping log of a killed process, and starts a new one. Called before the disk is created.
    public static void openLog(HostFile file, BlockMap map, boolean readOnly) throws BlockException {
        MappingLog.Owner owner = changes -> {
            boolean applies = map.replay(changes);
            if (applies && !readOnly) {
                map.commit();
            }
            return applies;
        };
        file.log().open(owner, readOnly);
    }

    /// Checks the file while it is opened, when no request can time out. If that fails, the image still opens for
    /// reads and repairs, and each write repeats the check.
    private static boolean isComplete(HostFile file, BlockMap map) {
        try {
            map.scan(() -> requireComplete(file, map));
            return true;
        } catch (BlockException _) {
            return false;
        }
    }

    private static void requireComplete(HostFile file, BlockMap map) throws BlockException {
        for (long offset = 0; offset < map.size(); ) {
            offset += storedRun(file, map, offset, map.size() - offset).length();
        }
    }

    private static Run storedRun(HostFile file, BlockMap map, long offset, long length) throws BlockException {
        Run run = map.lookup(offset, length);
        if (run.kind() == Run.Kind.DATA) {
            file.requireStored(run.host(), run.length());
        } else if (run.kind() == Run.Kind.PACKED && file.size() - run.host() < 2 * map.blockBytes()) {
            // The tables do not tell how much of the file such a block needs.
            map.unpack(offset, ByteBuffer.allocate(1));
        }
        return run;
    }

    @Override
    public final String description() {
        return description;
    }

    @Override
    public final long size() {
        return map.size();
    }

    @Override
    public final Capabilities capabilities() {
        return capabilities;
    }

    /// Returns the backing image.
    protected final Backing backing() {
        return backing;
    }

    @Override
    public final void read(long offset, ByteBuffer target) throws BlockException {
        image.read(offset, target);
    }

    @Override
    public final boolean readNow(long offset, ByteBuffer target) throws BlockException {
        return image.readNow(offset, target);
    }

    /// Writes allocated blocks in place without a lock. From the first unallocated block on, the rest
    /// of the range is locked.
    @Override
    public final void write(long offset, ByteBuffer source, Set<WriteFlag> flags) throws BlockException {
        checkUndamaged();
        if (!isComplete || !map.saysChanged()) {
            beforeChange();
        }
        int end = source.limit();
        while (source.hasRemaining()) {
            Run run = map.lookup(offset, source.remaining());
            if (run.kind() != Run.Kind.DATA) {
                break;
            }
            source.limit(source.position() + (int) run.length());
            map.use(offset);
            file.before(Step.WRITE_AIO);
            file.write(run.host(), source);
            source.limit(end);
            offset += run.length();
        }
        if (source.hasRemaining()) {
            beforeChange();
            try (Hold _ = exclusive(offset, source.remaining())) {
                image.write(offset, source);
            }
        }
        commitUnlogged();
    }

    private void commitUnlogged() throws BlockException {
        if (file.log().isBehind()) {
            map.commit();
        }
    }

    /// Rejects a file that is cut off. If it grew, its missing blocks would read as zeroes or as other blocks.
    private void beforeChange() throws BlockException {
        if (!isComplete) {
            requireComplete(file, map);
            isComplete = true;
        }
        map.beforeChange();
        file.log().prepare();
    }

    private Hold exclusive(long offset, long length) {
        long start = map.blockStart(offset);
        return blocks.exclusive(start, map.blockEnd(offset + length) - start);
    }

    private void checkUndamaged() throws BlockException {
        String damage = file.damage();
        if (damage != null) {
            throw file.corrupt(damage);
        }
    }

    @Override
    public final boolean writeNow(long offset, ByteBuffer source) throws BlockException {
        if (!map.saysChanged()) {
            return false;
        }
        int length = source.remaining();
        Run run = map.lookupNow(offset, length);
        return run != null
                && run.kind() == Run.Kind.DATA
                && run.length() == length
                && map.isUsed(offset)
                && file.damage() == null
                && !file.log().isBehind()
                && file.writeNow(run.host(), source);
    }

    @Override
    public final boolean placesOnWrite() {
        return true;
    }

    @Override
    public final boolean place(long offset, long length) throws BlockException {
        if (map.packs()) {
            return false;
        }
        beforeChange();
        try (Hold _ = exclusive(offset, length)) {
            return image.place(offset, length);
        }
    }

    /// Marks unallocated blocks as zero if the format can, and writes zeroes otherwise.
    @Override
    public final void zero(long offset, long length, Set<WriteFlag> flags) throws BlockException {
        if (flags.contains(WriteFlag.FAST)) {
            checkFast(offset, length);
        }
        long end = offset + length;
        long stepBytes = STEP_BLOCKS * map.blockBytes();
        for (long at = offset; at < end; ) {
            long step = Math.min(end, map.blockStart(at) + stepBytes) - at;
            beforeChange();
            try (Hold _ = exclusive(at, step)) {
                zeroHeld(
                        at,
                        at + step,
                        flags.contains(WriteFlag.MAY_UNMAP) || flags.contains(WriteFlag.KEEP_ALLOCATION));
            }
            at += step;
        }
        commitUnlogged();
    }

    /// @param unmap whether ranges that already read as zeroes may stay unallocated
    private void zeroHeld(long offset, long end, boolean unmap) throws BlockException {
        for (long at = offset; at < end; ) {
            Run run = map.lookup(at, end - at);
            long next = at + run.length();
            boolean bare = run.kind() == Run.Kind.UNALLOCATED && backing.gate() == null;
            if (run.kind() == Run.Kind.DATA) {
                map.use(at);
                file.zero(run.host(), run.length(), WriteFlag.NONE);
            } else if (run.kind() != Run.Kind.ZERO && !(unmap && bare)) {
                long first = map.blockEnd(at);
                long last = next == size() ? map.blockEnd(next) : map.blockStart(next);
                if (!map.marksZeroes() || first >= last) {
                    fill(at, next);
                } else {
                    fill(at, first);
                    for (long each = first; each < last; each += map.blockBytes()) {
                        map.setZero(each);
                    }
                    fill(Math.min(last, next), next);
                }
            }
            at = next;
        }
    }

    private void fill(long offset, long end) throws BlockException {
        // Zeroes past the end of a backing image are recorded too, because a stream may replace it by a longer one.
        if ((backing.gate() == null || !map.marksZeroes()) && image.readsAsZero(offset, end - offset)) {
            return;
        }
        Zeroes.write(offset, end - offset, image::write);
    }

    /// Fails unless the range can be zeroed by changing tables only.
    private void checkFast(long offset, long length) throws BlockException {
        long end = offset + length;
        for (long at = offset; at < end; ) {
            Run run = map.lookup(at, end - at);
            long next = at + run.length();
            boolean whole =
                    map.marksZeroes() && map.blockStart(at) == at && (next == size() || map.blockStart(next) == next);
            if (run.kind() == Run.Kind.DATA || !(whole || image.readsAsZero(at, next - at))) {
                throw BlockException.at(Kind.UNSUPPORTED, this, "zero", offset, length, "a fast zero is not possible");
            }
            at = next;
        }
    }

    /// A format that compresses does so for all writes.
    @Override
    public final int compressedUnit() {
        return map.packs() ? (int) map.blockBytes() : 0;
    }

    @Override
    public final Compressed compress(long offset, ByteBuffer source) throws BlockException {
        if (!map.packs()) {
            throw new BlockException(
                    Kind.UNSUPPORTED, "%s: this image does not support compression".formatted(description));
        }
        ByteBuffer unit = source.duplicate();
        source.position(source.limit());
        return new Compressed() {
            @Override
            public void store() throws BlockException {
                write(offset, unit, WriteFlag.NONE);
            }

            @Override
            public void close() {}
        };
    }

    /// Does nothing: blocks are never deallocated.
    @Override
    public final void discard(long offset, long length) {}

    @Override
    public final void flush() throws BlockException {
        if (!capabilities.readOnly()) {
            map.commit();
        }
    }

    @Override
    public final List<Extent> extents(long offset, long length) throws BlockException {
        Extents found = new Extents(offset, backing);
        for (long end = offset + length; found.end() < end && !found.isFull(); ) {
            Run run = map.lookup(found.end(), end - found.end());
            switch (run.kind()) {
                case DATA, PACKED -> found.add(run.length(), Extent.Kind.DATA);
                case ZERO -> found.add(run.length(), Extent.Kind.HOLE);
                case UNALLOCATED -> found.addBelow(run.length());
            }
        }
        return found.list();
    }

    @Override
    public final Place locate(long offset, long length) throws BlockException {
        Run run = storedRun(file, map, offset, length);
        return new Place(
                run.length(),
                run.kind() == Run.Kind.DATA ? run.host() : -1,
                file.gate().device());
    }

    @Override
    public final void close() throws BlockException {
        if (closed.compareAndSet(false, true) && !capabilities.readOnly()) {
            try {
                map.close();
            } finally {
                file.log().close();
            }
        }
    }

    @Override
    public final String toString() {
        return description;
    }
}
