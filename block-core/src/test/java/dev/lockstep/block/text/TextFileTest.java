package dev.lockstep.block.text;

import static java.nio.charset.StandardCharsets.ISO_8859_1;
import static java.nio.charset.StandardCharsets.UTF_8;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;

import dev.lockstep.block.text.TextFile.Line;
import java.io.IOException;
import java.nio.charset.Charset;
import java.nio.file.Path;
import java.util.List;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;

class TextFileTest {
    @ParameterizedTest
    @ValueSource(strings = {"UTF-8", "UTF-16LE", "UTF-16BE", "UTF-32LE", "UTF-32BE"})
    void every_encoding_and_line_end_gives_the_same_lines(String encoding) throws IOException {
        for (String mark : List.of("", "\ufeff")) {
            for (String end : List.of("\n", "\r\n", "\r", "\r\r\n", "\u00a0\u200b\n")) {
                byte[] bytes =
                        (mark + "# c\n\n\ta = ü\nb\n\u001a".replace("\n", end)).getBytes(Charset.forName(encoding));
                assertEquals(
                        List.of(new Line("f", 3, "a = ü"), new Line("f", 4, "b")),
                        TextFile.decode("f", bytes).statements("#"));
            }
        }
    }

    @Test
    void only_comments_may_be_in_an_undeclared_legacy_encoding() throws IOException {
        assertEquals(
                1,
                TextFile.decode("f", "# ü\na".getBytes(ISO_8859_1))
                        .statements("#")
                        .size());
        TextFile file = TextFile.decode("f", "a\nü".getBytes(ISO_8859_1));
        assertEquals(
                "f, line 2: the line is not valid UTF-8 text; save the file as UTF-8",
                assertThrows(IOException.class, () -> file.statements("#")).getMessage());
    }

    @Test
    void a_declared_encoding_applies_unless_the_file_was_converted() throws IOException {
        Charset declared = Charset.forName("Shift_JIS");
        for (Charset actual : List.of(declared, UTF_8)) {
            assertEquals(
                    "a=表",
                    TextFile.decode("f", "a=表".getBytes(actual), declared).text());
        }
    }

    @Test
    void an_endless_file_is_rejected() {
        assertEquals(
                "cannot read /dev/zero: it is larger than 1024 KiB; check that this is the right file",
                assertThrows(IOException.class, () -> TextFile.read(Path.of("/dev/zero")))
                        .getMessage());
    }
}
