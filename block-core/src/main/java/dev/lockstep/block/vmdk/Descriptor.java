package dev.lockstep.block.vmdk;

import static dev.lockstep.block.Units.SECTOR_BYTES;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.text.TextFile;
import dev.lockstep.block.text.TextFile.Line;
import java.io.IOException;
import java.nio.charset.Charset;
import java.nio.charset.StandardCharsets;
import java.util.ArrayList;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.Set;
import java.util.TreeMap;
import java.util.regex.Matcher;
import java.util.regex.Pattern;

/// A parsed VMDK descriptor: the text that lists a disk's extents and its parent.
///
/// Case and white space may vary. A line that cannot be parsed is an error, because
/// skipping it could shorten or shift the disk.
///
/// @param values by lower-case key, without quotes
record Descriptor(Map<String, String> values, List<Extent> extents) {
    /// The same limit as in QEMU.
    static final int BYTES_MAX = 1 << 20;

    /// Each extent is an open file. Allows 8 TiB in the split subformats.
    static final int EXTENTS_MAX = 4096;

    private static final String NO_CID = "ffffffff";
    private static final String PARENT_NAME = "parentfilenamehint";

    /// The keys that determine which data is read.
    private static final Set<String> CRITICAL_KEYS = Set.of("cid", "parentcid", PARENT_NAME);

    private static final Pattern EXTENT = Pattern.compile(
            "(RW|RDONLY|NOACCESS)\\h+(\\d+)\\h+([A-Z]+)(?:\\h*\"([^\"]*)\"(?:\\h*(\\d+))?)?"
                    + "(?:\\h*#.*|\\h+partitionUUID\\b.*)?",
            Pattern.CASE_INSENSITIVE);
    private static final Pattern VALUE = Pattern.compile("(\\w[\\w.:-]*)\\h*=\\h*(.*)");
    private static final Pattern QUOTED = Pattern.compile("(?:\"([^\"]*)\"|'([^']*)')\\h*(?:#.*)?");
    private static final Pattern CID = Pattern.compile("(?:0[xX])?\\p{XDigit}{1,8}");
    private static final Pattern ENCODING = Pattern.compile("(?im)^\\h*encoding\\h*=\\h*\"?([A-Za-z][\\w-]*)");
    private static final Pattern WIDE = Pattern.compile("\\x00{0,3}([^\\x00]{1,3}\\x00{1,3}){4}");
    private static final String UTF_8_MARK = "\u00ef\u00bb\u00bf";

    /// One part of the disk.
    ///
    /// @param readOnly whether writes are forbidden or have nowhere to go
    /// @param type in upper case: `SPARSE`, `FLAT`, `ZERO`, ...
    /// @param offset where a flat extent starts in its file, in bytes
    record Extent(boolean readOnly, long bytes, String type, String file, long offset) {}

    /// Parses a descriptor.
    ///
    /// @param name identifies the file in error messages
    /// @param embedded whether it is inside a sparse extent. The header then defines the disk, so
    ///     only unparsable lines about the parent are errors.
    static Descriptor parse(String name, byte[] bytes, boolean embedded) throws BlockException {
        Map<String, String> values = new TreeMap<>();
        List<Extent> extents = new ArrayList<>();
        for (Line line : decode(name, bytes).lines()) {
            int end = line.text().indexOf('\0');
            String text = TextFile.strip(end < 0 ? line.text() : line.text().substring(0, end));
            try {
                parseLine(new Line(name, line.number(), text), embedded, values, extents);
            } catch (IOException e) {
                throw new BlockException(Kind.CORRUPT, String.valueOf(e.getMessage()), e);
            }
            if (end >= 0) {
                break;
            }
        }
        if (extents.size() > EXTENTS_MAX) {
            throw invalid(name, "it lists %d extents; the limit is %d".formatted(extents.size(), EXTENTS_MAX));
        }
        if (extents.stream().mapToDouble(Extent::bytes).sum() > Long.MAX_VALUE / 2.0) {
            throw invalid(name, "its extents add up to more than 4 EiB");
        }
        return new Descriptor(values, List.copyOf(extents));
    }

    /// VMware writes the host's code page and declares it in the `encoding` key. An editor that saves the file with a
    /// byte order mark leaves that key as it was.
    private static TextFile decode(String name, byte[] bytes) throws BlockException {
        String raw = new String(bytes, StandardCharsets.ISO_8859_1);
        Matcher declared = ENCODING.matcher(raw);
        String encoding = !raw.startsWith(UTF_8_MARK) && declared.find() ? declared.group(1) : "UTF-8";
        if (WIDE.matcher(raw).lookingAt() || encoding.matches("(?i)UTF-?(16|32).*")) {
            throw invalid(name, "its encoding is UTF-16 or UTF-32; save the file as UTF-8");
        }
        // On Windows, Shift_JIS stands for Microsoft's superset of it.
        String actual = encoding.equalsIgnoreCase("Shift_JIS") ? "windows-31j" : encoding;
        return new TextFile(name, new String(bytes, Charset.forName(actual, StandardCharsets.UTF_8)));
    }

    private static void parseLine(Line line, boolean embedded, Map<String, String> values, List<Extent> extents)
            throws IOException {
        String text = line.text();
        Matcher extent = EXTENT.matcher(text);
        Matcher value = VALUE.matcher(text);
        if (extent.matches()) {
            if (!embedded) {
                line.requireDecoded();
            }
            extents.add(extent(line, extent));
        } else if (value.matches()) {
            put(line, value.group(1).toLowerCase(Locale.ROOT), value.group(2), values);
        } else if (embedded ? text.regionMatches(true, 0, "parent", 0, 6) : !text.isEmpty() && !text.startsWith("#")) {
            throw line.error(
                    "invalid line in a VMDK descriptor; expected KEY=VALUE or an extent such as RW 2048 FLAT \"disk-flat.vmdk\" 0");
        }
    }

    private static void put(Line line, String key, String text, Map<String, String> values) throws IOException {
        Matcher quoted = QUOTED.matcher(text);
        String value = TextFile.strip(
                quoted.matches() ? quoted.group(quoted.group(1) == null ? 2 : 1) : text.replaceFirst("\\h#.*", ""));
        String earlier = values.putIfAbsent(key, value);
        if (!CRITICAL_KEYS.contains(key)) {
            return;
        }
        line.requireDecoded();
        if (earlier != null && !earlier.equals(value)) {
            throw line.error("an earlier line gives this key a different value; remove one of the two");
        }
        if (key.equals(PARENT_NAME) && value.contains("\"")) {
            throw line.error("the parent's name must be in one pair of double quotes");
        }
        if (!key.equals(PARENT_NAME) && !value.isEmpty() && !CID.matcher(value).matches()) {
            throw line.error("a CID must be at most 8 hexadecimal digits");
        }
    }

    private static Extent extent(Line line, Matcher fields) throws IOException {
        String type = fields.group(3).toUpperCase(Locale.ROOT);
        String file = fields.group(4) == null ? "" : fields.group(4).strip();
        long offset = fields.group(5) == null ? 0 : bytes(line, fields.group(5));
        if (file.isEmpty() && !type.equals("ZERO")) {
            throw line.error("the extent has no file name in double quotes");
        }
        if (offset != 0 && type.endsWith("SPARSE")) {
            throw line.error("a sparse extent cannot have an offset");
        }
        boolean readOnly = !fields.group(1).equalsIgnoreCase("RW") || type.equals("ZERO");
        return new Extent(readOnly, bytes(line, fields.group(2)), type, file, offset);
    }

    private static long bytes(Line line, String sectors) throws IOException {
        try {
            return Math.multiplyExact(Long.parseLong(sectors), SECTOR_BYTES);
        } catch (NumberFormatException | ArithmeticException _) {
            throw line.error("the extent's size or offset is too large");
        }
    }

    static BlockException invalid(String name, String problem) {
        return new BlockException(Kind.CORRUPT, "%s: invalid VMDK descriptor: %s".formatted(name, problem));
    }

    String value(String key) {
        return values.getOrDefault(key, "");
    }

    /// Returns the content ID, which changes when the disk is written, in hexadecimal.
    String cid() {
        return value("cid").isEmpty() ? NO_CID : value("cid");
    }

    /// Returns the content ID that the parent had when this disk was created.
    String parentCid() {
        return value("parentcid").isEmpty() ? NO_CID : value("parentcid");
    }

    /// Returns whether the disk depends on a parent, even if its name is missing.
    boolean hasParent() {
        return !parent().isEmpty() || (number(parentCid()) != number(NO_CID) && number(parentCid()) != 0);
    }

    /// Returns the path of the parent on this host, or an empty string.
    String parent() {
        return localPath(value(PARENT_NAME));
    }

    /// Converts a Windows path. A path with a drive letter is taken to be next to the descriptor.
    static String localPath(String name) {
        String path = name.replace('\\', '/');
        boolean drive = path.length() > 1 && path.charAt(1) == ':';
        return drive ? path.substring(path.lastIndexOf('/') + 1) : path;
    }

    /// Converts the result of [#cid] or [#parentCid].
    static long number(String cid) {
        return Long.parseLong(cid.replaceFirst("^0[xX]", ""), 16);
    }
}
