package dev.lockstep.repagent.agent;

import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.StandardCopyOption;
import java.time.Duration;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

class LastStateTest {
    @TempDir
    private Path directory;

    @Test
    void a_stop_on_a_full_drive_is_not_a_change() throws IOException {
        Path image = Files.writeString(directory.resolve("a.raw"), "data");
        Path log = Files.createFile(directory.resolve("a.raw.repagent"));
        Files.createFile(directory.resolve("a.raw.repagent.closed"));
        assertFalse(new LastState(image).isOutdated(log));
    }

    @Test
    void a_backup_that_is_restored_with_its_times_after_a_crash_is_a_change() throws IOException {
        Path backup = Files.writeString(directory.resolve("backup"), "old");
        Path image = Files.writeString(directory.resolve("a.raw"), "new");
        Path log = Files.createFile(directory.resolve("a.raw.repagent"));
        assertFalse(new LastState(image, Duration.ZERO).isOutdated(log));
        await().untilAsserted(() -> {
            Files.copy(backup, image, StandardCopyOption.REPLACE_EXISTING, StandardCopyOption.COPY_ATTRIBUTES);
            assertTrue(new LastState(image, Duration.ZERO).isOutdated(log));
        });
    }
}
