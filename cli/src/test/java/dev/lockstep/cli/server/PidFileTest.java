package dev.lockstep.cli.server;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;

import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

class PidFileTest {
    @TempDir
    Path directory;

    @Test
    void a_regular_file_is_removed_but_a_symbolic_link_is_not() throws IOException {
        Path file = Files.createFile(directory.resolve("output"));
        Path link = Files.createSymbolicLink(directory.resolve("link"), file);
        PidFile.write(link).close();
        assertEquals(ProcessHandle.current().pid() + "\n", Files.readString(link));
        PidFile.write(file).close();
        assertFalse(Files.exists(file));
    }
}
