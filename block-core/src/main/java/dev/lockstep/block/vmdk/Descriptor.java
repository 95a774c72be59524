package dev.lockstep.block.vmdk;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.text.TextFile;
import java.util.ArrayList;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.TreeMap;
import java.util.regex.Matcher;
import java.util.regex.Pattern;

/// The text that says what a disk is made of, as people and programs save it: any line ends, blanks
/// and case, with or without a byte order mark.
///
/// @param values by their names in lower case, without quotes
record Descriptor(Map<String, String> values, List<Extent> extents) {
    /// Whoever writes one needs a few hundred bytes; more is a disk that is none.
    static final int BYTES_MAX = 1 << 20;

    private static final int EXTENTS_MAX = 4096;
    private static final int SECTOR_BYTES = 512;
    private static final String NO_CID = "ffffffff";
    private static final String BLANKS = "[\\s\\u00a0]";

    private static final Pattern EXTENT = Pattern.compile(
            "(RW|RDONLY|NOACCESS)_+(\\d+)_+([A-Z0-9]+)(?:_+\"([^\"]*)\"(?:_+(\\d+))?)?.*".replace("_", BLANKS),
            Pattern.CASE_INSENSITIVE);

    private static final Pattern VALUE = Pattern.compile("([\\w.]+)\\s*=\\s*(.*)");

    /// A part of the disk.
    ///
    /// @param readOnly whether it must not be written to, or has no place for what is written
    /// @param type in upper case: `SPARSE`, `FLAT`, `ZERO`, ...
    /// @param offset where in its file a flat one begins
    record Extent(boolean readOnly, long bytes, String type, String file, long offset) {}

    /// Reads one.
    ///
    /// @param name of the file, for people
    static Descriptor parse(String name, byte[] bytes) throws BlockException {
        String text = TextFile.decode(name, bytes).lenientText();
        int end = text.indexOf('\0');
        Map<String, String> values = new TreeMap<>();
        List<Extent> extents = new ArrayList<>();
        for (String line : (end < 0 ? text : text.substring(0, end)).lines().toList()) {
            String bare = line.replaceAll("[\u201c\u201d]", "\"").strip();
            Matcher extent = EXTENT.matcher(bare);
            Matcher value = VALUE.matcher(bare);
            if (extent.matches()) {
                extents.add(extent(name, extent));
            } else if (value.matches()) {
                values.putIfAbsent(
                        value.group(1).toLowerCase(Locale.ROOT),
                        value.group(2).replace("\"", "").strip());
            }
        }
        if (extents.size() > EXTENTS_MAX) {
            throw invalid(name, "it lists %d extents".formatted(extents.size()));
        }
        return new Descriptor(values, List.copyOf(extents));
    }

    private static Extent extent(String name, Matcher line) throws BlockException {
        try {
            String file = line.group(4);
            String offset = line.group(5);
            String type = line.group(3).toUpperCase(Locale.ROOT);
            return new Extent(
                    !line.group(1).equalsIgnoreCase("RW") || type.equals("ZERO"),
                    Math.multiplyExact(Long.parseLong(line.group(2)), SECTOR_BYTES),
                    type,
                    file == null ? "" : file.strip(),
                    offset == null ? 0 : Math.multiplyExact(Long.parseLong(offset), SECTOR_BYTES));
        } catch (NumberFormatException | ArithmeticException e) {
            throw new BlockException(Kind.CORRUPT, "%s: no extent can be so long: %s".formatted(name, line.group()), e);
        }
    }

    static BlockException invalid(String name, String problem) {
        return new BlockException(Kind.CORRUPT, "%s: no valid VMDK descriptor: %s".formatted(name, problem));
    }

    String value(String key) {
        return values.getOrDefault(key, "");
    }

    /// A number that changes when the disk's contents do, as a text.
    String cid() {
        return value("cid").isEmpty() ? NO_CID : value("cid");
    }

    String parentCid() {
        return value("parentcid").isEmpty() ? NO_CID : value("parentcid");
    }

    /// The name of the disk below this one, or empty.
    String parent() {
        return parentCid().equalsIgnoreCase(NO_CID) ? "" : value("parentfilenamehint");
    }

    /// A number in hexadecimal digits, or that of none.
    static long number(String cid) {
        try {
            return Long.parseLong(cid, 16) & 0xffff_ffffL;
        } catch (NumberFormatException _) {
            return 0xffff_ffffL;
        }
    }
}
