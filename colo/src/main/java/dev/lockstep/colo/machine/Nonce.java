package dev.lockstep.colo.machine;

import java.util.HexFormat;

/// A random number of 128 bits that identifies a pair, a generation, a session, a process or a client group.
///
/// The state machine draws none itself: each arrives in a [StepInput].
///
/// @hidden
public record Nonce(long high, long low) {
    private static final int HEX_DIGITS = 32;
    private static final int HEX_DIGITS_HALF = 16;

    /// The upper 32 bits of a generation that began by dropping acknowledged writes.
    private static final long ROLLBACK_MARK = 0x726f6c6cL;

    /// Returns a generation that shows that it may lack acknowledged writes of its ancestors. The mark is part
    /// of the number, so every node and every client that learns of the generation also learns of the loss.
    Nonce markedAsRollback() {
        return new Nonce(ROLLBACK_MARK << Integer.SIZE | (high & 0xffffffffL), low);
    }

    boolean isRollback() {
        return high >>> Integer.SIZE == ROLLBACK_MARK;
    }

    /// Reads what [#toString] writes.
    public static Nonce parse(String hex) {
        if (hex.length() != HEX_DIGITS) {
            throw new IllegalArgumentException("expected 32 hexadecimal digits, not '" + hex + "'");
        }
        return new Nonce(
                HexFormat.fromHexDigitsToLong(hex, 0, HEX_DIGITS_HALF),
                HexFormat.fromHexDigitsToLong(hex, HEX_DIGITS_HALF, HEX_DIGITS));
    }

    /// 32 lower-case hexadecimal digits.
    @Override
    public String toString() {
        HexFormat hex = HexFormat.of();
        return hex.toHexDigits(high) + hex.toHexDigits(low);
    }
}
