package dev.lockstep.block;

import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertSame;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.concurrent.FutureTask;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

class AtomicFileTest {
    @TempDir
    Path directory;

    @Test
    void a_failed_replacement_keeps_the_old_content_and_leaves_no_temporary_file() throws IOException {
        Path file = directory.resolve("file");
        Files.writeString(directory.resolve("file.new"), "left by a crash");
        AtomicFile.replace(file, "old");
        assertThrows(
                IOException.class,
                () -> AtomicFile.replace(file, temporary -> {
                    Files.writeString(temporary, "half");
                    throw new IOException("No space left on device");
                }));
        assertEquals("old", Files.readString(file));
        assertArrayEquals(new String[] {"file"}, directory.toFile().list());
        AtomicFile.replace(file, "new");
        assertEquals("new", Files.readString(file));
    }

    @Test
    void a_virtual_thread_writes_off_its_carrier_and_keeps_the_error_and_its_interrupt() throws Exception {
        IOException full = new IOException("No space left on device");
        AtomicFile.Content content = _ -> {
            assertFalse(Thread.currentThread().isVirtual());
            throw full;
        };
        FutureTask<Boolean> caller = new FutureTask<>(() -> {
            Thread.currentThread().interrupt();
            assertSame(
                    full,
                    assertThrows(IOException.class, () -> AtomicFile.replace(directory.resolve("file"), content)));
            return Thread.interrupted();
        });
        Thread.startVirtualThread(caller);
        assertTrue(caller.get());
    }
}
