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

    private static String logged(Throwable thrown) {
        ByteArrayOutputStream bytes = new ByteArrayOutputStream();
        PrintStream before = System.err;
        System.setErr(new PrintStream(bytes, true, UTF_8));
        try {
            new StandardErrorLogger("dev.lockstep.Job").error("cannot finish", thrown);
        } finally {
            System.setErr(before);
        }
        return bytes.toString(UTF_8);
    }
}
