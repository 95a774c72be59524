package dev.lockstep.block.text;

import dev.lockstep.block.file.FileErrors;
import java.io.IOException;
import java.io.InputStream;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.Base64;
import java.util.List;
import java.util.regex.Pattern;
import org.apache.commons.io.input.XmlStreamReader;

/// The decoded contents of a text file.
///
/// Accepts UTF-8, or UTF-16 and UTF-32 with a byte order mark, and LF, CRLF or CR line ends.
/// Errors name the file and the line, and never quote the contents, which may be secret.
/// Immutable.
public final class TextFile {
    /// The default size limit, in bytes.
    public static final int BYTES_MAX = 1 << 20;

    /// Stands for bytes that could not be decoded.
    private static final char UNDECODABLE = '\ufffd';

    private static final Pattern OUTER_SPACE = Pattern.compile("(?U)\\A\\s+|(?<!\\s)\\s+\\z");

    private final String name;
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

    /// Wraps text that is decoded already.
    ///
    /// @param name identifies the source in error messages
    public TextFile(String name, String text) {
        this.name = name;
        // Files joined with cat have byte order marks in the middle.
        this.text = text.replace("\ufeff", "").replace("\r\n", "\n").replace('\r', '\n');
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

    /// Decodes bytes by their byte order mark, or else as UTF-8.
    ///
    /// @param name identifies the source in error messages
    public static TextFile decode(String name, byte[] bytes) throws IOException {
        if (isPlainAscii(bytes)) {
            // The general decoder takes a tenth of a short command's time to load.
            return new TextFile(name, new String(bytes, StandardCharsets.US_ASCII));
        }
        try (var reader = XmlStreamReader.builder().setByteArray(bytes).get()) {
            return new TextFile(name, reader.readAllAsString());
        } catch (IOException e) {
            throw new IOException("cannot decode %s; save the file as UTF-8".formatted(name), e);
        }
    }

    private static boolean isPlainAscii(byte[] bytes) {
        for (byte each : bytes) {
            if (each <= 0) {
                return false;
            }
        }
        return true;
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

    /// Removes white space from both ends. Unlike [String#strip], it includes the no-break space.
    public static String strip(String text) {
        return OUTER_SPACE.matcher(text).replaceAll("");
    }

    /// Decodes Base64 that may be wrapped or indented.
    ///
    /// @throws IllegalArgumentException if it contains anything but Base64 and white space
    public static byte[] base64(String text) {
        return Base64.getDecoder().decode(text.replaceAll("(?U)\\s", ""));
    }
}
