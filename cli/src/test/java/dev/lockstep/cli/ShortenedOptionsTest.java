package dev.lockstep.cli;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.cli.common.UsageError;
import org.junit.jupiter.api.Test;

class ShortenedOptionsTest {
    @Test
    void a_unique_prefix_is_expanded() {
        assertCompleted("nbd --persistent --cache=none", "nbd --pers --cac=none");
        assertCompleted("nbd --list -k s", "nbd --list -k s");
        assertCompleted("info --json --total nbd://h", "info --json --tot nbd://h");
        assertCompleted("img info --output=json a", "img info --out=json a");
        UsageError ambiguous = assertThrows(UsageError.class, () -> complete("nbd --li"));
        assertTrue(String.valueOf(ambiguous.getMessage()).contains("--list or --listen"));
    }

    @Test
    void values_and_operands_are_not_expanded() {
        assertCompleted("nbd -x --pers --persistent", "nbd -x --pers --pers");
        assertCompleted("nbd --persistent -- --pers", "nbd --pers -- --pers");
        assertCompleted("nbd  - --bogus", "nbd  - --bogus");
    }

    private static void assertCompleted(String expected, String line) {
        assertEquals(expected, String.join(" ", complete(line)));
    }

    private static String[] complete(String line) {
        String[] words = line.split(" ", -1);
        return ShortenedOptions.complete(Main.commandLine(words), words);
    }
}
