package dev.lockstep.cli.quorum;

import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.qmp.Json;
import java.io.IOException;
import org.junit.jupiter.api.Test;

class QuorumTextTest {
    @Test
    void the_new_child_of_a_replacement_is_not_counted() throws IOException {
        String text = status("'vote-threshold': 1, 'children': [{'filename': 'a'}, {'filename': 'b'},"
                + " {'filename': 'c', 'replaces': 'b'}]");
        assertTrue(text.contains("threshold 1 of 2, replacing a child"), text);
    }

    @Test
    void incomplete_checksums_are_rounded_down() throws IOException {
        String text = status("'checksums': true, 'unchecked-bytes': 4096, 'size': 1073741824, 'read-pattern': 'fifo'");
        assertTrue(text.contains("Checksums: 99 % computed\n"), text);
    }

    @Test
    void encrypted_children_explain_missing_checksums() throws IOException {
        String text = status("'checksums': false, 'encrypted': true");
        assertTrue(text.contains("Checksums: none, because they would reveal"), text);
    }

    private static String status(String members) throws IOException {
        return QuorumText.status(Json.parse(("{" + members + "}").replace('\'', '"')));
    }
}
