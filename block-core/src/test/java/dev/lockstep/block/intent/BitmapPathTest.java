package dev.lockstep.block.intent;

import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;

import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.NoSuchFileException;
import java.nio.file.Path;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

class BitmapPathTest {
    @Test
    void the_file_behind_a_link_is_deleted_too(@TempDir Path directory) throws IOException {
        Path file = Files.createFile(directory.resolve("log"));
        Path link = Files.createSymbolicLink(directory.resolve("link"), file);
        BitmapPath path = new BitmapPath(link);

        path.delete();

        assertFalse(Files.exists(file));
        assertFalse(Files.isSymbolicLink(link));
        path.delete();
    }

    @Test
    void a_file_that_is_out_of_reach_does_not_count_as_deleted(@TempDir Path directory) throws IOException {
        Path file = Files.createFile(directory.resolve("log"));
        BitmapPath path = new BitmapPath(file);
        Files.move(file, directory.resolve("unmounted"));

        assertThrows(NoSuchFileException.class, path::delete);
    }

    @Test
    void a_failed_deletion_does_not_excuse_a_missing_file(@TempDir Path directory) throws IOException {
        Path file = Files.createFile(directory.resolve("log"));
        BitmapPath path = new BitmapPath(file);
        Files.delete(file);
        // Not even root can delete this.
        Files.createDirectories(file.resolve("entry"));
        assertThrows(IOException.class, path::delete);
        Files.move(file, directory.resolve("unmounted"));

        assertThrows(NoSuchFileException.class, path::delete);
    }
}
