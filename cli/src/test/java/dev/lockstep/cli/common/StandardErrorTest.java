package dev.lockstep.cli.common;

import static java.nio.charset.StandardCharsets.UTF_8;
import static org.junit.jupiter.api.Assertions.assertEquals;

import java.io.ByteArrayOutputStream;
import org.junit.jupiter.api.Test;

class StandardErrorTest {
    private final ByteArrayOutputStream bytes = new ByteArrayOutputStream();
    private final StandardError error = new StandardError(bytes);

    @Test
    void lines_appear_above_a_progress_display() {
        error.printf("\r%3d%%", 10);
        error.print("logged\n");
        error.printf("\r%3d%%", 100);
        error.println("printed");
        error.println();
        error.println("later");

        assertEquals("\r 10%\r    \rlogged\n\r 10%\r100%\r    \rprinted\n\r100%\nlater\n", bytes.toString(UTF_8));
    }

    @Test
    void a_progress_display_that_has_ended_its_line_is_not_repeated() {
        error.print("\r 10 %");
        error.print("\r100 %\n");
        error.print("logged\n");

        assertEquals("\r 10 %\r100 %\nlogged\n", bytes.toString(UTF_8));
    }
}
