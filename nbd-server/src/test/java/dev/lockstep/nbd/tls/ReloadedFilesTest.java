package dev.lockstep.nbd.tls;

import static org.junit.jupiter.api.Assertions.assertEquals;

import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;
import java.util.concurrent.atomic.AtomicBoolean;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

class ReloadedFilesTest {
    @Test
    void a_file_that_could_not_be_read_is_tried_again_although_it_is_unchanged(@TempDir Path directory)
            throws IOException {
        Path file = Files.writeString(directory.resolve("key"), "old");
        AtomicBoolean denied = new AtomicBoolean();
        ReloadedFiles<String> key = new ReloadedFiles<>(List.of(file), () -> {
            if (denied.get()) {
                throw new IOException("Permission denied");
            }
            return Files.readString(file);
        });
        assertEquals("old", key.current());

        Files.writeString(file, "renewed");
        denied.set(true);
        assertEquals("old", key.current());
        denied.set(false);
        assertEquals("renewed", key.current());
    }
}
