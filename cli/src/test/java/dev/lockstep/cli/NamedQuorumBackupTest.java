package dev.lockstep.cli;

import static org.junit.jupiter.api.Assertions.assertEquals;

import dev.lockstep.block.Slow;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.api.parallel.Isolated;

/// `lockstep backup run` on the hosts of a named quorum.
@Slow
@Isolated("replaces the standard streams")
class NamedQuorumBackupTest {
    private static final String RUN = "backup run --repo @repo --config @%d/q.quorum";

    @TempDir
    private Path directory;

    @Test
    void increments_continue_after_a_takeover_a_new_child_and_a_resize() throws IOException {
        try (NamedQuorum quorum = new NamedQuorum(directory)) {
            quorum.createOn(2);
            quorum.start(2, 1);
            quorum.write(1, 0, 1);
            quorum.runner.expect(0, "complete: full", RUN.formatted(1));
            quorum.write(1, 100, 2);
            quorum.run(1, 0, "2 of 3", "add @1/third.raw");
            quorum.run(2, 0, "rule handover", "takeover");
            quorum.run(2, 0, "8388608", "resize +4M");
            quorum.write(2, 1500, 3);

            quorum.runner.expect(0, "skipped", RUN.formatted(1) + " --skip-secondary");
            quorum.runner.expect(0, "complete: incremental", RUN.formatted(2) + " --skip-secondary");
            quorum.write(1, 200, 4);
            quorum.runner.expect(0, "complete: incremental", RUN.formatted(1));

            quorum.runner.expect(0, "", "backup restore --repo @repo @restored.raw");
            assertEquals(-1, Files.mismatch(directory.resolve("2/disk.raw"), directory.resolve("restored.raw")));
            quorum.stop(2, 1);
        }
    }
}
