package dev.lockstep.block.format;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import java.nio.ByteBuffer;
import java.nio.ByteOrder;
import java.util.Arrays;

/// The fields of an image's header, and what is said of one that cannot be.
///
/// @param format the name of its format, for people
public record Fields(HostFile file, String format, ByteBuffer bytes) {
    /// Reads them.
    public static Fields read(HostFile file, String format, long offset, int length, ByteOrder order)
            throws BlockException {
        ByteBuffer bytes = ByteBuffer.allocate(length).order(order);
        file.read(offset, bytes);
        return new Fields(file, format, bytes.flip());
    }

    /// An unsigned number of 32 bits.
    public long u32(int at) {
        return Integer.toUnsignedLong(bytes.getInt(at));
    }

    /// A number of 64 bits.
    public long u64(int at) {
        return bytes.getLong(at);
    }

    /// Whether a text of bytes is at a place.
    public boolean has(int at, String mark) {
        for (int index = 0; index < mark.length(); index++) {
            if ((bytes.get(at + index) & 0xff) != mark.charAt(index)) {
                return false;
            }
        }
        return true;
    }

    /// Refuses an image whose header cannot be.
    ///
    /// @param problem with places for `values`
    public void require(boolean possible, String problem, long... values) throws BlockException {
        if (!possible) {
            Object[] numbers = Arrays.stream(values).boxed().toArray();
            throw new BlockException(
                    Kind.CORRUPT,
                    "%s: invalid %s header: %s".formatted(file.description(), format, problem.formatted(numbers)));
        }
    }

    /// A failure that says what Lockstep cannot do with an image that may be right.
    public BlockException unsupported(String what) {
        return new BlockException(Kind.UNSUPPORTED, "%s: %s".formatted(file.description(), what));
    }
}
