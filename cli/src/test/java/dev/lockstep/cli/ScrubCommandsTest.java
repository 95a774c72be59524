package dev.lockstep.cli;

import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertEquals;

import dev.lockstep.block.Slow;
import java.io.RandomAccessFile;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

/// The options of scrubs, from the command that creates a quorum to its status.
@Slow
class ScrubCommandsTest {
    @TempDir
    Path directory;

    @Test
    void a_named_quorum_repairs_rot_that_no_client_reads() throws Exception {
        try (NamedQuorum quorum = new NamedQuorum(directory)) {
            quorum.create(0, "", "--size 4M --scrub-interval 1 @1/a.raw @1/b.raw");
            quorum.start(1);
            quorum.awaitHealthy(1);
            quorum.write(1, 700, 1);
            try (var file = new RandomAccessFile(directory.resolve("1/b.raw").toFile(), "rw")) {
                file.seek(700 * 4096);
                file.write(7);
            }

            await().atMost(Duration.ofMinutes(1)).untilAsserted(() -> {
                assertEquals(1, Files.readAllBytes(directory.resolve("1/b.raw"))[700 * 4096]);
                quorum.run(1, 0, "Scrub: completed", "status");
            });
        }
    }
}
