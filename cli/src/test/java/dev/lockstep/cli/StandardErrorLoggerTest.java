package dev.lockstep.cli;

import static java.nio.charset.StandardCharsets.UTF_8;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.io.ByteArrayOutputStream;
import java.io.IOException;
import java.io.PrintStream;
import java.util.List;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.parallel.Isolated;

@Isolated("replaces System.err")
class StandardErrorLoggerTest {
    @Test
    void a_stack_trace_includes_causes_and_suppressed_exceptions() {
        IOException cause = new IOException("the write failed");
        cause.addSuppressed(new IOException("the rollback failed"));
        IOException thrown = new IOException("the commit failed", cause);
        thrown.addSuppressed(new IOException("the close failed", new IOException("the disk is gone")));

        String log = logged(thrown);

        for (String line : List.of(
                "ERROR Job - cannot finish\njava.io.IOException: the commit failed\n\tat ",
                "\n\tSuppressed: java.io.IOException: the close failed\n",
                "\n\tCaused by: java.io.IOException: the disk is gone\n",
                "\nCaused by: java.io.IOException: the write failed\n",
                "\n\tSuppressed: java.io.IOException: the rollback failed\n")) {
            assertTrue(log.contains(line), log);
        }
    }

    @Test
    void a_circular_chain_of_causes_ends() {
        IOException first = new IOException("first");
        first.initCause(new IOException("second", first));

        assertTrue(logged(first).contains("CIRCULAR REFERENCE"));
    }

    @Test
    void a_name_starts_no_line_in_a_message_or_a_stack_trace() {
        String name = "a\nERROR forged\r\u001b";

        String log = logged("cannot open " + name, new IOException(name, new IOException(name)));

        for (String before : List.of("Job - cannot open ", "\njava.io.IOException: ", "by: java.io.IOException: ")) {
            assertTrue(log.contains(before + "a\\nERROR forged\\015\\033\n"), log);
        }
    }

    private static String logged(Throwable thrown) {
        return logged("cannot finish", thrown);
    }

    private static String logged(String message, Throwable thrown) {
        ByteArrayOutputStream bytes = new ByteArrayOutputStream();
        PrintStream before = System.err;
        System.setErr(new PrintStream(bytes, true, UTF_8));
        try {
            new StandardErrorLogger("dev.lockstep.Job").error(message, thrown);
        } finally {
            System.setErr(before);
        }
        return bytes.toString(UTF_8);
    }
}
