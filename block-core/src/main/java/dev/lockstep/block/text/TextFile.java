package dev.lockstep.block.text;

import dev.lockstep.block.file.FileErrors;
import java.io.IOException;
import java.io.InputStream;
import java.nio.charset.Charset;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.Base64;
import java.util.List;

/// The decoded contents of a text file, however an editor saved it.
///
/// Accepts UTF-8, UTF-16 and UTF-32, with or without a byte order mark, and LF, CRLF or CR line
/// ends. Errors name the file and the line, and never quote the contents, which may be secret.
/// Immutable.
@SuppressWarnings("InvalidBlockTag")
public final class TextFile {
    /// The default size limit, in bytes.
    public static final int BYTES_MAX = 1 << 20;

    /// Stands for bytes that could not be decoded.
    private static final char UNDECODABLE = '\ufffd';

    private static final String BYTE_ORDER_MARK = "\ufeff";

    /// Removed from both ends of a line, in addition to Unicode spaces: zero-width space, word
    /// joiner and the end-of-file character of DOS.
    private static final String INVISIBLE = "\u200b\u2060\u001a";

    private final String name;
    private final Charset charset;
    private final String text;

    /// One line, without white space at either end.
    ///
    /// @param file the name of the file, for error messages
    /// @param number counted from 1
    public record Line(String file, int number, String text) {
        /// Returns `problem` prefixed with the file name and line number.
        public String locate(String problem) {
            return "%s, line %d: %s".formatted(file, number, problem);
        }

        /// Returns an exception that reports `problem` at this line.
        public IOException error(String problem) {
            return new IOException(locate(problem));
        }

        /// Fails if the line contains bytes that could not be decoded, or a NUL character.
        public void requireDecoded() throws IOException {
            if (text.indexOf(UNDECODABLE) >= 0 || text.indexOf('\0') >= 0) {
                throw error("the line is not valid UTF-8 text; save the file as UTF-8");
            }
        }
    }

    private TextFile(String name, byte[] bytes, Charset charset) {
        this.name = name;
        this.charset = charset;
        // Files joined with cat have byte order marks in the middle.
        this.text = new String(bytes, charset)
                .replace(BYTE_ORDER_MARK, "")
                .replace("\r\r\n", "\n")
                .replace("\r\n", "\n")
                .replace('\r', '\n');
    }

    /// Reads a file or pipe of at most [#BYTES_MAX] bytes.
    public static TextFile read(Path file) throws IOException {
        return decode(file.toString(), bytes(file, BYTES_MAX));
    }

    /// Reads a file or pipe without decoding it.
    ///
    /// @throws IOException if it cannot be read or has more than `limit` bytes; the message names the file
    public static byte[] bytes(Path file, int limit) throws IOException {
        byte[] bytes;
        try (InputStream input = Files.newInputStream(file)) {
            bytes = input.readNBytes(limit + 1);
        } catch (IOException e) {
            throw new IOException("cannot read %s: %s".formatted(file, FileErrors.reason(e)), e);
        }
        if (bytes.length > limit) {
            throw new IOException("cannot read %s: it is larger than %d KiB; check that this is the right file"
                    .formatted(file, limit >> 10));
        }
        return bytes;
    }

    /// Decodes bytes in one of the Unicode encodings.
    ///
    /// @param name identifies the source in error messages
    public static TextFile decode(String name, byte[] bytes) {
        return new TextFile(name, bytes, detect(bytes));
    }

    /// Decodes bytes whose format declares an encoding. Valid Unicode takes precedence, because an
    /// editor that converts a file leaves the declaration as it was.
    public static TextFile decode(String name, byte[] bytes, Charset declared) {
        TextFile unicode = decode(name, bytes);
        boolean legacy = unicode.charset.equals(StandardCharsets.UTF_8) && unicode.text.indexOf(UNDECODABLE) >= 0;
        return legacy ? new TextFile(name, bytes, declared) : unicode;
    }

    /// Without a byte order mark, the wide encodings are recognized by the zero bytes of the first
    /// characters, which are ASCII in every format that is read here.
    private static Charset detect(byte[] bytes) {
        StringBuilder start = new StringBuilder();
        for (byte each : Arrays.copyOf(bytes, Math.min(bytes.length, 4))) {
            start.append(
                    switch (each) {
                        case 0 -> '0';
                        case (byte) 0xfe -> 'E';
                        case (byte) 0xff -> 'F';
                        default -> 'x';
                    });
        }
        String shape = start.toString();
        return switch (shape) {
            case "FE00", "x000" -> StandardCharsets.UTF_32LE;
            case "00EF", "000x" -> StandardCharsets.UTF_32BE;
            case "x0x0" -> StandardCharsets.UTF_16LE;
            case "0x0x" -> StandardCharsets.UTF_16BE;
            case String _ when shape.startsWith("FE") -> StandardCharsets.UTF_16LE;
            case String _ when shape.startsWith("EF") -> StandardCharsets.UTF_16BE;
            default -> StandardCharsets.UTF_8;
        };
    }

    /// Returns the encoding that the file was decoded with.
    public Charset charset() {
        return charset;
    }

    /// Returns the whole text with LF line ends and U+FFFD in place of undecodable bytes.
    public String lenientText() {
        return text;
    }

    /// Returns the whole text with LF line ends.
    ///
    /// @throws IOException if any line could not be decoded
    public String text() throws IOException {
        for (Line line : lines()) {
            line.requireDecoded();
        }
        return text;
    }

    /// Returns all lines, including those that are blank or could not be decoded.
    public List<Line> lines() {
        List<Line> lines = new ArrayList<>();
        text.lines().forEach(line -> lines.add(new Line(name, lines.size() + 1, strip(line))));
        return lines;
    }

    /// Returns the lines that are neither blank nor comments. Comments may be in any encoding.
    ///
    /// @param commentPrefixes what a comment line starts with
    /// @throws IOException if one of the returned lines could not be decoded
    public List<Line> statements(String... commentPrefixes) throws IOException {
        List<Line> statements = new ArrayList<>();
        for (Line line : lines()) {
            if (!line.text().isEmpty() && Arrays.stream(commentPrefixes).noneMatch(line.text()::startsWith)) {
                line.requireDecoded();
                statements.add(line);
            }
        }
        return statements;
    }

    /// Removes white space from both ends, including the invisible characters that come with text
    /// pasted from a web page.
    public static String strip(String text) {
        int start = 0;
        int end = text.length();
        while (start < end && isBlank(text.charAt(start))) {
            start++;
        }
        while (start < end && isBlank(text.charAt(end - 1))) {
            end--;
        }
        return text.substring(start, end);
    }

    /// Replaces typographic quotation marks by their ASCII forms.
    public static String straightenQuotes(String text) {
        return text.replaceAll("[\u201c\u201d\u201e\u00ab\u00bb]", "\"").replaceAll("[\u2018\u2019\u201a]", "'");
    }

    /// Decodes Base64 that may be wrapped or indented.
    ///
    /// @throws IllegalArgumentException if it contains anything but Base64 and white space
    public static byte[] base64(String text) {
        StringBuilder digits = new StringBuilder();
        text.chars().filter(c -> !isBlank((char) c)).forEach(digits::appendCodePoint);
        return Base64.getDecoder().decode(digits.toString());
    }

    private static boolean isBlank(char c) {
        return Character.isWhitespace(c) || Character.isSpaceChar(c) || INVISIBLE.indexOf(c) >= 0;
    }
}
