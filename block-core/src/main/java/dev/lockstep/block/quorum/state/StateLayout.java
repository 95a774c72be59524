package dev.lockstep.block.quorum.state;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.ExtentLimit;
import dev.lockstep.block.Zeroes;
import dev.lockstep.block.graph.Gate;
import java.nio.ByteBuffer;

/// The parts of a state file: two slots for the record, and then the write-intent bitmap.
public final class StateLayout {
    /// The largest state file that an NBD server keeps. Its bitmap covers a disk of more than 400 TiB.
    public static final int FILE_BYTES_MAX = 16 << 20;

    static final int SLOT_BYTES = 256 << 10;
    static final int BITMAP_AT = 2 * SLOT_BYTES;

    /// `LSQUORUM`, with which a record begins.
    static final long RECORD_MAGIC = 0x4c53_5155_4f52_554dL;

    /// `LSREGION`, with which a bitmap begins.
    private static final long BITMAP_MAGIC = 0x4c53_5245_4749_4f4eL;

    private StateLayout() {}

    /// Whether a file has no sign of being a state file, and has data.
    static boolean isOtherFile(BlockDevice file) throws BlockException {
        if (read(file, 0, Long.BYTES).getLong() == RECORD_MAGIC
                || read(file, SLOT_BYTES, Long.BYTES).getLong() == RECORD_MAGIC
                || read(file, BITMAP_AT, Long.BYTES).getLong() == BITMAP_MAGIC) {
            return false;
        }
        for (long at = 0; at < Math.min(file.size(), FILE_BYTES_MAX); at += SLOT_BYTES) {
            if (!Zeroes.fill(read(file, at, SLOT_BYTES))) {
                return true;
            }
        }
        // A block device reports no holes.
        Gate gate = new Gate(file);
        return !gate.growsWithStaleData() && ExtentLimit.firstData(gate, FILE_BYTES_MAX) < file.size();
    }

    /// Reads a part of a file, with zeroes beyond its end.
    public static ByteBuffer read(BlockDevice file, long offset, int length) throws BlockException {
        ByteBuffer bytes = ByteBuffer.allocate(length);
        if (offset < file.size()) {
            file.read(offset, bytes.slice(0, (int) Math.min(length, file.size() - offset)));
        }
        return bytes;
    }
}
