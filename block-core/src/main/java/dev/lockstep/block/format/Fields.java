package dev.lockstep.block.format;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import java.nio.ByteBuffer;
import java.nio.ByteOrder;
import java.util.Arrays;

/// The bytes of an image header, with helpers to read and validate its fields.
///
/// @param format the format's name in error messages
public record Fields(HostFile file, String format, ByteBuffer bytes) {
    /// Reads `length` bytes at `offset`.
    public static Fields read(HostFile file, String format, long offset, int length, ByteOrder order)
            throws BlockException {
        ByteBuffer bytes = ByteBuffer.allocate(length).order(order);
        file.read(offset, bytes);
        return new Fields(file, format, bytes.flip());
    }

    /// Returns an unsigned 32-bit field.
    public long u32(int at) {
        return Integer.toUnsignedLong(bytes.getInt(at));
    }

    /// Returns a 64-bit field.
    public long u64(int at) {
        return bytes.getLong(at);
    }

    /// Returns whether the bytes at `at` equal `mark` in ISO 8859-1.
    public boolean has(int at, String mark) {
        for (int index = 0; index < mark.length(); index++) {
            if ((bytes.get(at + index) & 0xff) != mark.charAt(index)) {
                return false;
            }
        }
        return true;
    }

    /// Fails with `CORRUPT` unless `possible` is true.
    ///
    /// @param problem a format string for `values`
    public void require(boolean possible, String problem, long... values) throws BlockException {
        if (!possible) {
            Object[] numbers = Arrays.stream(values).boxed().toArray();
            throw new BlockException(
                    Kind.CORRUPT,
                    "%s: invalid %s header: %s".formatted(file.description(), format, problem.formatted(numbers)));
        }
    }

    /// Returns an exception for an image that may be valid but uses an unsupported feature.
    public BlockException unsupported(String what) {
        return new BlockException(Kind.UNSUPPORTED, "%s: %s".formatted(file.description(), what));
    }
}
