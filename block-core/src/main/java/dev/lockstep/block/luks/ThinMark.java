package dev.lockstep.block.luks;

import static dev.lockstep.block.Units.SECTOR_BYTES;
import static java.nio.charset.StandardCharsets.US_ASCII;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.graph.Gate;
import java.nio.ByteBuffer;

/// Identifies a LUKS volume that Lockstep has put above the copies of a disk, and in which holes read as zeroes.
///
/// The mark fills the third sector, between the header and the key slots, which other LUKS programs neither read nor
/// write. It is a stored format, whose version is its last character.
public final class ThinMark {
    private static final int OFFSET = 2 * SECTOR_BYTES;
    private static final byte[] TEXT = "Lockstep encrypted disk 1".getBytes(US_ASCII);

    private ThinMark() {}

    /// Reads whether a file has the mark.
    public static boolean isOn(Gate file) throws BlockException {
        if (file.size() < OFFSET + SECTOR_BYTES) {
            return false;
        }
        ByteBuffer found = ByteBuffer.allocate(SECTOR_BYTES);
        file.read(OFFSET, found);
        return found.flip().equals(sector());
    }

    /// Writes the mark durably.
    public static void put(Gate file) throws BlockException {
        file.write(OFFSET, sector(), WriteFlag.DURABLE);
    }

    private static ByteBuffer sector() {
        return ByteBuffer.allocate(SECTOR_BYTES).put(0, TEXT);
    }
}
