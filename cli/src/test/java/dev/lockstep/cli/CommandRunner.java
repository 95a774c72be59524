package dev.lockstep.cli;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.io.ByteArrayOutputStream;
import java.io.PrintStream;
import java.nio.charset.StandardCharsets;
import java.nio.file.Path;
import java.util.stream.Stream;

/// Runs commands in this JVM, for a test that is isolated. `@` stands for a directory.
record CommandRunner(Path directory) {
    String expand(String text) {
        return text.replace("@", directory + "/");
    }

    /// Runs a command, in which a tab stands for a space inside an argument, and returns its output.
    String expect(int status, String fragment, String command) {
        PrintStream out = System.out;
        PrintStream err = System.err;
        ByteArrayOutputStream bytes = new ByteArrayOutputStream();
        try (PrintStream both = new PrintStream(bytes, true, StandardCharsets.UTF_8)) {
            System.setOut(both);
            System.setErr(both);
            int actual = Main.execute(Stream.of(command.split(" ", -1))
                    .map(word -> expand(word).replace('\t', ' '))
                    .toArray(String[]::new));
            String output = bytes.toString(StandardCharsets.UTF_8);
            assertEquals(status, actual, command + ": " + output);
            assertTrue(output.contains(expand(fragment)), command + ": " + output);
            return output;
        } finally {
            System.setOut(out);
            System.setErr(err);
        }
    }
}
