package dev.lockstep.block.filter.blklogwrites;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.graph.Gate;
import java.nio.ByteBuffer;
import java.nio.ByteOrder;

/// The first sector of a write log.
///
/// @param entries the number of entries
/// @param sectorBytes the alignment of entries
record Superblock(long entries, int sectorBytes) {
    /// The largest block that a gate can read, modify and write.
    static final int SECTOR_BYTES_MAX = 256 << 10;

    static final int SECTOR_BYTES_MIN = 512;

    private static final long MAGIC = 0x6a736677736872L;
    private static final long VERSION = 1;
    private static final int BYTES = 3 * Long.BYTES + Integer.BYTES;

    static boolean isSectorSize(long bytes) {
        return bytes >= SECTOR_BYTES_MIN && bytes <= SECTOR_BYTES_MAX && Long.bitCount(bytes) == 1;
    }

    /// Encodes it as a whole sector.
    ByteBuffer encode() {
        return ByteBuffer.allocate(sectorBytes)
                .order(ByteOrder.LITTLE_ENDIAN)
                .putLong(MAGIC)
                .putLong(VERSION)
                .putLong(entries)
                .putInt(sectorBytes)
                .clear();
    }

    /// Reads a log's superblock.
    ///
    /// @throws BlockException with `INVALID` if there is none
    static Superblock read(Gate log) throws BlockException {
        ByteBuffer bytes = ByteBuffer.allocate(BYTES).order(ByteOrder.LITTLE_ENDIAN);
        if (log.size() < BYTES) {
            throw none(log, "is empty");
        }
        log.read(0, bytes);
        bytes.flip();
        if (bytes.getLong() != MAGIC || bytes.getLong() != VERSION) {
            throw none(log, "does not begin like one");
        }
        Superblock found = new Superblock(bytes.getLong(), bytes.getInt());
        if (!isSectorSize(found.sectorBytes) || found.entries < 0) {
            throw none(log, "has sectors of %d bytes".formatted(found.sectorBytes));
        }
        return found;
    }

    private static BlockException none(Gate log, String why) {
        return new BlockException(Kind.INVALID, "%s is not a write log: it %s".formatted(log.description(), why));
    }
}
