package dev.lockstep.cli;

import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Random;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.api.parallel.Isolated;

/// The text of `lockstep quorum status`. `@` in a command stands for the test's directory.
@Isolated("replaces the standard streams")
class QuorumStatusTest {
    @TempDir
    private Path directory;

    @Test
    void a_healthy_mirror_shows_its_checksums_and_no_admission_rule() throws IOException {
        writeImage("source", 1);
        expect(0, "", "copy @source quorum:1/2:@a:@b");
        String text = expect(0, "Checksums: complete", "quorum status quorum:1/2:@a:@b");
        assertFalse(text.contains("dmission"), text);
        String json = expect(0, "\"checksums\":true,", "quorum status --json quorum:1/2:@a:@b");
        assertTrue(json.contains("\"unchecked-bytes\":0,"), json);
    }

    @Test
    void missing_checksums_need_no_attention() throws IOException {
        writeImage("a", 1);
        writeImage("b", 1);
        expect(0, "Checksums: 0 % computed; reads compare all children", "quorum status quorum:1/2:@a:@b");
        expect(0, "Checksums: none, because the quorum has no state", "quorum status quorum:1/2,state=off:@a:@b");
    }

    @Test
    void a_rejected_child_is_shown_with_its_rule() throws IOException {
        writeImage("source", 1);
        writeImage("other", 2);
        expect(0, "", "copy @source quorum:2/3:@a:@b:@c");
        expect(2, "@other (admission rule stranger): ", "quorum status quorum:2/3:@a:@b:@other");
    }

    private void writeImage(String name, int seed) throws IOException {
        byte[] data = new byte[1 << 20];
        new Random(seed).nextBytes(data);
        Files.write(directory.resolve(name), data);
    }

    private String expect(int status, String fragment, String command) {
        return new CommandRunner(directory).expect(status, fragment, command);
    }
}
