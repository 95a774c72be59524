package dev.lockstep.block.text;

import static java.nio.charset.StandardCharsets.UTF_8;
import static org.junit.jupiter.api.Assertions.assertEquals;

import dev.lockstep.block.Urls;
import java.io.IOException;
import java.io.OutputStream;
import java.util.List;
import java.util.stream.Collectors;
import org.junit.jupiter.api.Test;

class ShellWordsTest {
    @Test
    void a_shell_reads_each_name_as_one_word() throws IOException {
        List<String> names =
                List.of("", "a b", "Bob's", "'; echo run; '", "$(echo run)", "`echo run`", "/*", "~", "a\\n", "é!");

        assertEquals(names, wordsRead("sh", names));
    }

    @Test
    void a_name_with_control_characters_stays_on_one_line() throws IOException {
        List<String> names = List.of("a\necho run\n", "\t1\\n'", "\u001b[2J\r", "a\u2028b\u0085c");

        assertEquals(names, wordsRead("bash", names));
        for (String name : names) {
            assertEquals("", ShellWords.quoted(name).replaceAll("\\p{Print}", ""));
        }
    }

    @Test
    void a_shell_without_escapes_runs_no_part_of_a_name() throws IOException {
        assertEquals(1, wordsRead("sh", List.of("\n'; echo run #")).size());
    }

    @Test
    void only_a_name_that_a_message_could_change_is_quoted() {
        assertEquals("/srv/vm-1.raw", ShellWords.quoted("/srv/vm-1.raw"));
        assertEquals("'/srv/vm.'", ShellWords.quoted("/srv/vm."));
    }

    @Test
    void hiding_a_signature_leaves_the_quotation_closed() {
        String advice = "run `cmd %s`.".formatted(ShellWords.quoted("https://host/a?signature=1"));

        assertEquals("run `cmd 'https://host/a?***'`.", Urls.redact(advice));
    }

    private static List<String> wordsRead(String shell, List<String> names) throws IOException {
        String words = names.stream().map(ShellWords::quoted).collect(Collectors.joining(" "));
        Process process = new ProcessBuilder(shell).redirectErrorStream(true).start();
        try (OutputStream input = process.getOutputStream()) {
            input.write(("printf '%s\\0' " + words).getBytes(UTF_8));
        }
        return List.of(new String(process.getInputStream().readAllBytes(), UTF_8).split("\0"));
    }
}
