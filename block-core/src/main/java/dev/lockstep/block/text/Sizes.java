package dev.lockstep.block.text;

/// Formats byte counts as qemu-img does.
public final class Sizes {
    private static final String[] UNITS = {"B", "KiB", "MiB", "GiB", "TiB", "PiB", "EiB"};

    private Sizes() {}

    /// Returns three significant digits in the largest unit that fits: `4 MiB`, `232 KiB`, `1.5 GiB`.
    public static String human(long bytes) {
        int unit = 0;
        double value = bytes;
        while (value >= 1000 && unit < UNITS.length - 1) {
            value /= 1024;
            unit++;
        }
        double scale = value < 1 ? 1000 : value < 10 ? 100 : value < 100 ? 10 : 1;
        double digits = Math.rint(value * scale) / scale;
        long whole = (long) digits;
        return (digits == whole ? Long.toString(whole) : Double.toString(digits)) + " " + UNITS[unit];
    }
}
