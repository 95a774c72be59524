package dev.lockstep.image;

import static dev.lockstep.block.Units.SECTOR_BYTES;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.Extent;
import dev.lockstep.block.Zeroes;
import dev.lockstep.block.filter.FilterDevice;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.graph.Node;
import dev.lockstep.block.luks.LuksDevice;
import dev.lockstep.block.open.BlankCheck;
import dev.lockstep.block.raw.RawDevice;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.util.Objects;
import org.jspecify.annotations.Nullable;

/// The data that a copy into an open disk would destroy, as a disk. It is the target with zeroes in place of:
///
/// - the data of its backing images, which are not written;
/// - the unwritten sectors of a LUKS volume, which decrypt to random data;
/// - the sectors that equal the source's, so that a failed copy can be repeated without `--force`.
public final class OverwrittenData extends FilterDevice {
    private static final byte[] ZERO_SECTOR = new byte[SECTOR_BYTES];

    /// The target's sectors as they are stored: the payload of a LUKS volume, or else the target itself.
    private final BlockDevice stored;

    private final @Nullable Gate source;

    /// Creates the view of a target that is not a LUKS volume.
    public OverwrittenData(Gate target, Gate source) {
        this(target, target, source);
    }

    /// Creates the view of a target in a graph.
    ///
    /// @param image the target's top image, below any filters
    /// @param source null if it may change during the copy
    public OverwrittenData(Node image, Gate target, @Nullable Gate source) throws BlockException {
        this(target, image.bare() instanceof LuksDevice ? payload(image, target.size()) : target, source);
    }

    private OverwrittenData(Gate target, BlockDevice stored, @Nullable Gate source) {
        super(target);
        this.stored = stored;
        this.source = source;
    }

    private static BlockDevice payload(Node luks, long bytes) throws BlockException {
        Gate file = Objects.requireNonNull(luks.children().get("file"));
        return RawDevice.window(file, file.size() - bytes, bytes);
    }

    /// Fails if copying a range would destroy data of the target.
    ///
    /// @param name the target's file name or URI
    public void requireNone(BlankCheck check, String name, long start, long end) throws IOException {
        for (long at = start; at < end && !check.isForced(); ) {
            for (Extent extent : stored.extents(at, end - at)) {
                if (extent.kind() == Extent.Kind.DATA && extent.depth() <= 1) {
                    check.requireZeroes(Gate.readOnly(this), name, extent.offset(), extent.end());
                }
                at = extent.end();
            }
        }
    }

    @Override
    public void read(long offset, ByteBuffer target) throws BlockException {
        ByteBuffer old = target.slice();
        child.read(offset, target);
        if (Zeroes.fill(old.duplicate())) {
            return;
        }
        if (!stored.equals(child)) {
            ByteBuffer encrypted = ByteBuffer.allocate(old.remaining());
            stored.read(offset, encrypted.duplicate());
            clearSectors(old, old.remaining(), (at, bytes) -> Zeroes.fill(encrypted.slice(at, bytes)));
        }
        if (source != null && offset < source.size()) {
            ByteBuffer copied = ByteBuffer.allocate((int) Math.min(old.remaining(), source.size() - offset));
            source.read(offset, copied.duplicate());
            clearSectors(
                    old, copied.remaining(), (at, bytes) -> old.slice(at, bytes).equals(copied.slice(at, bytes)));
        }
    }

    private interface SectorTest {
        boolean passes(int offset, int bytes);
    }

    /// Zeroes the sectors that pass a test, among the first `length` bytes of a buffer.
    private static void clearSectors(ByteBuffer data, int length, SectorTest test) {
        for (int at = 0; at < length; at += SECTOR_BYTES) {
            int bytes = Math.min(SECTOR_BYTES, length - at);
            if (test.passes(at, bytes)) {
                data.put(at, ZERO_SECTOR, 0, bytes);
            }
        }
    }

    @Override
    public boolean readNow(long offset, ByteBuffer target) {
        return false;
    }
}
