package dev.lockstep.block.text;

import static java.nio.charset.StandardCharsets.ISO_8859_1;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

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
        for (String end : List.of("\n", "\r\n", "\r", " \u00a0\n")) {
            byte[] bytes = "\ufeff# c\n\n\ta = ü\nb\n".replace("\n", end).getBytes(Charset.forName(encoding));
            assertEquals(
                    List.of(new Line("f", 3, "a = ü"), new Line("f", 4, "b")),
                    TextFile.decode("f", bytes).statements("#"));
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

    @ParameterizedTest
    @ValueSource(strings = {"UTF-16LE", "UTF-16BE", "UTF-32LE", "UTF-32BE"})
    void a_wide_encoding_without_a_mark_is_rejected(String encoding) throws IOException {
        TextFile file = TextFile.decode("f", "# c\na\n".getBytes(Charset.forName(encoding)));
        String message =
                assertThrows(IOException.class, () -> file.statements("#")).getMessage();
        assertTrue(message.endsWith("save the file as UTF-8"), message);
    }

    @Test
    void an_endless_file_is_rejected() {
        assertEquals(
                "cannot read /dev/zero: it is larger than 1024 KiB; check that this is the right file",
                assertThrows(IOException.class, () -> TextFile.read(Path.of("/dev/zero")))
                        .getMessage());
    }
}
