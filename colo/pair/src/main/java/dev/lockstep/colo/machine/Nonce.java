package dev.lockstep.colo.machine;

import java.util.HexFormat;

/// A random number of 128 bits that identifies a pair, a generation, a session, a process or a client group.
///
/// The state machine draws none itself: each arrives in a [StepInput].
public record Nonce(long high, long low) {
    private static final int HEX_DIGITS = 32;
    private static final int HEX_DIGITS_HALF = 16;

    /// Converts between a generation and the baseline of an unfinished resync that began in it. No history contains
    /// that baseline, so it is never taken for a generation in which the peer was in sync.
    public Nonce inverted() {
        return new Nonce(~high, ~low);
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
