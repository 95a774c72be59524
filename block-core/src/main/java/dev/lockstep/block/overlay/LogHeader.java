package dev.lockstep.block.overlay;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.Digests;
import dev.lockstep.block.graph.Gate;
import java.nio.ByteBuffer;
import java.nio.ByteOrder;
import java.util.Optional;

/// The first sector of a durable before-image log. `docs/overlay-format.md` has the layout.
///
/// @param diskBytes the size of the disk
/// @param name the checkpoint that the log belongs to
/// @param firstSession the session in which the log was last emptied; older records are void
/// @param session incremented each time the log is emptied or opened
/// @param committed how many records are known to be on stable storage
@SuppressWarnings("InvalidBlockTag")
public record LogHeader(long diskBytes, MapHeader.Name name, long firstSession, long session, long committed) {
    /// `LSTPBLOG`
    private static final long MAGIC = 0x474f_4c42_5054_534cL;

    private static final long VERSION = 1;
    private static final int CHECKED_BYTES = 9 * Long.BYTES;

    /// Reads the header of a file; empty if it has no valid one.
    public static Optional<LogHeader> read(Gate file) throws BlockException {
        if (file.size() < LogFile.BLOCK_BYTES) {
            return Optional.empty();
        }
        ByteBuffer bytes = ByteBuffer.allocate(CHECKED_BYTES + Integer.BYTES).order(ByteOrder.LITTLE_ENDIAN);
        file.read(0, bytes);
        if (bytes.getInt(CHECKED_BYTES) != checksum(bytes)
                || bytes.flip().getLong() != MAGIC
                || bytes.getLong() != VERSION) {
            return Optional.empty();
        }
        return Optional.of(new LogHeader(
                bytes.getLong(),
                new MapHeader.Name(bytes.getLong(), bytes.getLong(), bytes.getLong()),
                bytes.getLong(),
                bytes.getLong(),
                bytes.getLong()));
    }

    /// Encodes the header at the start of a little-endian buffer.
    void encode(ByteBuffer page) {
        page.clear().putLong(MAGIC).putLong(VERSION).putLong(diskBytes);
        page.putLong(name.high()).putLong(name.low()).putLong(name.number());
        page.putLong(firstSession).putLong(session).putLong(committed);
        page.putInt(checksum(page)).clear();
    }

    LogHeader withCommitted(long records) {
        return new LogHeader(diskBytes, name, firstSession, session, records);
    }

    private static int checksum(ByteBuffer bytes) {
        return Digests.crc32c(bytes.slice(0, CHECKED_BYTES));
    }
}
