package dev.lockstep.block.open;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import java.util.Locale;
import java.util.regex.Matcher;
import java.util.regex.Pattern;

/// Parses numbers as QEMU's tools do: leading blanks and a plus sign are allowed, and `0x` starts a
/// hexadecimal number.
public final class Numbers {
    private static final Pattern BYTES =
            Pattern.compile("\\s*\\+?(?:0[xX]([0-9a-fA-F]+)|(?=\\.?[0-9])([0-9]*)(\\.[0-9]*)?([bBkKmMgGtTpPeE]?))");
    private static final String UNITS = "bkmgtpe";

    private Numbers() {}

    /// Parses a size such as `1048576`, `1024K`, `1M`, `1.5G` or `0x200`. Units are powers of 1024.
    ///
    /// @throws NumberFormatException if the text is not a size
    /// @throws IllegalArgumentException if the size is too large
    public static long bytes(String text) {
        Matcher number = BYTES.matcher(text);
        if (!number.matches()) {
            throw noBytes(text);
        }
        boolean hexadecimal = number.group(1) != null;
        String unit = hexadecimal ? "" : number.group(4).toLowerCase(Locale.ROOT);
        long unitBytes = 1L << (10 * UNITS.indexOf(unit));
        double fraction = number.group(3) == null ? 0 : Double.parseDouble("0" + number.group(3));
        if (fraction > 0 && unitBytes == 1) {
            throw noBytes(text);
        }
        try {
            if (hexadecimal) {
                return Long.parseLong(number.group(1), 16);
            }
            return Math.addExact(Math.multiplyExact(Long.parseLong("0" + number.group(2)), unitBytes), (long)
                    (fraction * unitBytes));
        } catch (NumberFormatException | ArithmeticException _) {
            throw new IllegalArgumentException("'%s' is more than 8 EiB".formatted(text));
        }
    }

    /// Parses the size in an option.
    ///
    /// @param what the option's name, for the message
    /// @throws BlockException if the size is invalid or too large
    public static long bytes(String what, String text) throws BlockException {
        try {
            return bytes(text);
        } catch (IllegalArgumentException e) {
            throw new BlockException(Kind.INVALID, "%s: %s".formatted(what, e.getMessage()), e);
        }
    }

    /// Parses an integer without a unit. A leading `0` means octal.
    ///
    /// @throws IllegalArgumentException if it is invalid or out of range
    public static long whole(String text, long min, long max) {
        try {
            long value = Long.decode(text.stripLeading());
            if (value >= min && value <= max && !text.contains("#")) {
                return value;
            }
        } catch (NumberFormatException _) {
            // Reported below, like a value that is out of range.
        }
        throw new IllegalArgumentException("'%s' is not a number from %d to %d".formatted(text, min, max));
    }

    private static NumberFormatException noBytes(String text) {
        return new NumberFormatException("'%s' is not a size: write 1048576, 1024K, 1M or 1.5G".formatted(text));
    }
}
