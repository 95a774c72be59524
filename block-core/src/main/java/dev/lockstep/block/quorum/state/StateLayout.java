package dev.lockstep.block.quorum.state;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.ExtentLimit;
import dev.lockstep.block.Zeroes;
import dev.lockstep.block.graph.Gate;
import java.nio.ByteBuffer;

/// The parts of a state file: two slots for the record, the write-intent bitmap, and from a fixed offset on the log
/// and the pages of the checksums.
public final class StateLayout {
    /// The largest state file without its checksums. Its bitmap covers a disk of more than 400 TiB.
    public static final int FILE_BYTES_MAX = 16 << 20;

    /// The most that the checksums can take, with their log. That suffices for a disk of 1 PiB.
    public static final long CHECKSUM_BYTES_MAX = 1L << 41;

    public static final int LOG_BYTES = 2 << 20;

    static final long CHECKSUMS_AT = FILE_BYTES_MAX;

    static final int SLOT_BYTES = 256 << 10;
    static final int BITMAP_AT = 2 * SLOT_BYTES;

    /// `LSQUORUM`, with which a record begins.
    static final long RECORD_MAGIC = 0x4c53_5155_4f52_554dL;

    /// `LSREGION`, with which a bitmap begins.
    private static final long BITMAP_MAGIC = 0x4c53_5245_4749_4f4eL;

    private StateLayout() {}

    /// Returns the size of the log and the pages for a disk. A page has 4 KiB, and covers 4 MiB.
    public static long checksumBytes(long diskBytes) {
        return LOG_BYTES + Math.ceilDiv(diskBytes, 4 << 20) * 4096;
    }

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
