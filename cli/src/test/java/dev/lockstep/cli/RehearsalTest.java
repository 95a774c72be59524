package dev.lockstep.cli;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.Slow;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.concurrent.TimeUnit;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

final class RehearsalTest {
    @Slow
    @Test
    void the_training_continues_after_a_cluster_that_cannot_start(@TempDir Path directory) throws Exception {
        Path log = directory.resolve("log");
        Process training = new ProcessBuilder(
                        System.getProperty("java.home") + "/bin/java",
                        "-XX:TieredStopAtLevel=1",
                        "-cp",
                        System.getProperty("java.class.path"),
                        Rehearsal.class.getName(),
                        "hosts 127.0.0.1:invalid 127.0.0.1:invalid",
                        "img create -f raw image 1M")
                .directory(directory.toFile())
                .redirectErrorStream(true)
                .redirectOutput(log.toFile())
                .start();
        try {
            assertTrue(training.waitFor(1, TimeUnit.MINUTES));
            assertEquals(0, training.exitValue(), Files.readString(log));
            assertTrue(Files.exists(directory.resolve("image")));
            assertFalse(Files.exists(directory.resolve("hosts.done")));
        } finally {
            training.destroyForcibly();
        }
    }
}
