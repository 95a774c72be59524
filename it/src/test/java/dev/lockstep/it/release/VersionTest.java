package dev.lockstep.it.release;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.Slow;
import dev.lockstep.it.Lockstep;
import dev.lockstep.it.Peer;
import dev.lockstep.it.Releases;
import dev.lockstep.qmp.BuildVersion;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

/// Tests the name and the commit by which a build identifies itself.
class VersionTest {
    @Test
    void the_build_has_a_name_that_no_release_has() throws IOException {
        String manual = Files.readString(Lockstep.ROOT.resolve("docs/upgrade.md"));
        assertTrue(manual.contains("| " + Releases.PREVIOUS + " |"), "The table lacks the previous release");
        String name = BuildVersion.VERSION.replaceFirst("\\+.*", "");
        assertFalse(manual.matches("(?s).*\\| \\Q" + name + "\\E \\| \\p{XDigit}{7,} \\|.*"), name + " is released");
    }

    /// The test needs git, and a checkout with its history.
    @Test
    @Slow
    void the_program_names_its_commit(@TempDir Path directory) throws IOException {
        String version = Lockstep.succeed("--version").lines().findFirst().orElseThrow();
        assertTrue(version.matches("lockstep \\d+\\.\\d+\\.\\d+[^ +]*\\+\\p{XDigit}{8}(\\.modified)?"), version);

        String script = """
                set -e; cd "$1"; mkdir -p clone/cli/src/{build,main} archive copy; cd clone
                cp "$0/cli/src/build/record-commit" cli/src/build; cp "$0/.gitattributes" .; cp -r . ../copy
                git init -q; git add -A; git -c user.name=test -c user.email=test@localhost commit -qm test
                git archive HEAD | tar -x -C ../archive
                record() { "$1/cli/src/build/record-commit" ../out; sed "s/$(git rev-parse --short=8 HEAD)/HEAD/" ../out 2>/dev/null || echo none; }
                record "$PWD"
                touch notes.md; record "$PWD"
                touch cli/src/main/New.java; record "$PWD"
                record "$1/archive"
                record "$1/copy"
                """;
        assertEquals(
                "HEAD\nHEAD\nHEAD.modified\nHEAD\nnone\n",
                Peer.run("bash", "-c", script, Lockstep.ROOT.toString(), directory.toString())
                        .expectSuccess()
                        .output());
    }
}
