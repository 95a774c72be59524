package dev.lockstep.cli.info;

import dev.lockstep.nbd.client.StatusExtent;
import java.io.IOException;
import java.io.OutputStreamWriter;
import java.io.PrintStream;
import java.io.PrintWriter;
import java.math.BigDecimal;
import java.math.RoundingMode;
import java.nio.charset.StandardCharsets;
import java.util.Map;
import java.util.TreeMap;
import org.jspecify.annotations.Nullable;

/// Prints the extents of a metadata context, or the totals for each type, in nbdinfo's formats. It streams, so its
/// memory use does not depend on the length of the map.
final class MapPrinter {
    /// The limit on distinct extent types. It exceeds what any context has, and bounds the totals to a few MiB.
    private static final int TYPES_MAX = 64 << 10;

    private static final double PERCENT = 100;

    private final String context;
    private final PrintWriter out;
    private final boolean json;
    private final @Nullable Map<Long, Long> sums;

    private boolean first = true;

    /// The pending extent, which the next one may extend.
    private @Nullable StatusExtent last;

    /// @param totals whether only sums are printed
    MapPrinter(PrintStream to, String context, boolean json, boolean totals) {
        this.context = context;
        this.out = new PrintWriter(new OutputStreamWriter(to, StandardCharsets.UTF_8));
        this.json = json;
        this.sums = totals ? new TreeMap<>() : null;
    }

    void begin() {
        if (json) {
            out.print("[");
        }
    }

    /// Adds the next extent.
    void add(StatusExtent extent) throws IOException {
        StatusExtent before = last;
        if (sums != null) {
            sums.merge(extent.flags(), extent.length(), Long::sum);
            if (sums.size() > TYPES_MAX) {
                throw new IOException("the map has more than %d types".formatted(TYPES_MAX));
            }
        } else if (before != null && before.flags() == extent.flags()) {
            long length = before.length() + extent.length();
            last = new StatusExtent(before.offset(), length, before.flags());
        } else {
            printLast();
            last = extent;
        }
    }

    /// Prints the pending extent, or the totals.
    void end() throws IOException {
        printLast();
        if (sums != null) {
            long whole = sums.values().stream().mapToLong(Long::longValue).sum();
            for (Map.Entry<Long, Long> sum : sums.entrySet()) {
                print(sum.getKey(), sum.getValue(), PERCENT * sum.getValue() / whole);
            }
        }
        if (json) {
            out.print("\n]\n");
        }
        flush();
    }

    /// Flushes the output.
    ///
    /// @throws IOException if the reader has closed it
    void flush() throws IOException {
        if (out.checkError()) {
            throw new IOException("cannot write the map: standard output was closed");
        }
    }

    private void printLast() {
        StatusExtent extent = last;
        if (extent == null) {
            return;
        }
        long type = extent.flags();
        if (json) {
            object("\"offset\": %s, \"length\": %s".formatted(extent.offset(), extent.length()), type);
        } else {
            line("%10d  %10d  %3d  %s".formatted(extent.offset(), extent.length(), type, words(type)));
        }
    }

    private void print(long type, long bytes, double percent) {
        if (json) {
            object("\"size\": %s, \"percent\": %s".formatted(bytes, percent), type);
        } else {
            // Round half to even, as C does. Java's formats round half up.
            BigDecimal rounded = new BigDecimal(percent).setScale(1, RoundingMode.HALF_EVEN);
            line("%10d %5s%% %3d %s".formatted(bytes, rounded, type, words(type)));
        }
    }

    private void line(String line) {
        out.print(line.stripTrailing() + "\n");
    }

    /// One object per line, so that scripts can read it without a parser.
    private void object(String members, long type) {
        String words = words(type);
        String description = words.isEmpty() ? "" : ", \"description\": \"%s\"".formatted(words);
        out.print(first ? "\n" : ",\n");
        out.print("{ %s, \"type\": %s%s}".formatted(members, type, description));
        first = false;
    }

    /// Describes an extent type of a well-known context, or returns an empty string.
    private String words(long flags) {
        if (context.equals("base:allocation")) {
            return switch ((int) flags) {
                case 0 -> "data";
                case 1 -> "hole";
                case 2 -> "zero";
                case 3 -> "hole,zero";
                default -> "";
            };
        }
        if (context.startsWith("qemu:dirty-bitmap:")) {
            return flags == 0 ? "clean" : flags == 1 ? "dirty" : "";
        }
        if (context.equals("qemu:allocation-depth")) {
            return flags == 0 ? "absent" : flags == 1 ? "local" : "backing depth " + flags;
        }
        return "";
    }
}
