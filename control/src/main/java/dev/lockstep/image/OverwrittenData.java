package dev.lockstep.image;

import static dev.lockstep.block.Units.SECTOR_BYTES;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.Extent;
import dev.lockstep.block.Zeroes;
import dev.lockstep.block.filter.FilterDevice;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.open.BlankCheck;
import java.io.IOException;
import java.nio.ByteBuffer;

/// The data that a copy would destroy, as a disk: its target, with zeroes in each sector that equals the source's.
/// A copy that has failed can therefore be repeated without `--force`.
///
/// @hidden
public final class OverwrittenData extends FilterDevice {
    private static final byte[] ZERO_SECTOR = new byte[SECTOR_BYTES];

    private final Gate source;

    private OverwrittenData(Gate target, Gate source) {
        super(target);
        this.source = source;
    }

    /// Fails if copying a range would destroy data of the target. The data of its backing images is not overwritten.
    ///
    /// @param name the target's file name or URI
    public static void requireNone(BlankCheck check, Gate source, Gate target, String name, long start, long end)
            throws IOException {
        if (check.isForced()) {
            return;
        }
        Gate overwritten = Gate.readOnly(new OverwrittenData(target, source));
        for (long at = start; at < end; ) {
            for (Extent extent : target.extents(at, end - at)) {
                if (extent.kind() == Extent.Kind.DATA && extent.depth() <= 1) {
                    check.requireZeroes(overwritten, name, extent.offset(), extent.end());
                }
                at = extent.end();
            }
        }
    }

    @Override
    public void read(long offset, ByteBuffer target) throws BlockException {
        ByteBuffer old = target.slice();
        child.read(offset, target);
        if (offset >= source.size() || Zeroes.fill(old.duplicate())) {
            return;
        }
        int length = (int) Math.min(old.remaining(), source.size() - offset);
        ByteBuffer copied = ByteBuffer.allocate(length);
        source.read(offset, copied);
        for (int at = 0; at < length; at += SECTOR_BYTES) {
            int bytes = Math.min(SECTOR_BYTES, length - at);
            if (old.slice(at, bytes).equals(copied.clear().slice(at, bytes))) {
                old.put(at, ZERO_SECTOR, 0, bytes);
            }
        }
    }

    @Override
    public boolean readNow(long offset, ByteBuffer target) {
        return false;
    }
}
