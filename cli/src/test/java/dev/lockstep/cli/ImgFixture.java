package dev.lockstep.cli;

import static org.junit.jupiter.api.Assertions.assertEquals;

import dev.lockstep.block.MemoryTempDir;
import java.nio.file.Path;
import org.junit.jupiter.api.io.TempDir;

/// Runs `lockstep img` in the test's JVM, on the files of a temporary directory.
abstract class ImgFixture {
    @TempDir(factory = MemoryTempDir.class)
    Path directory;

    void succeed(String... commands) {
        for (String command : commands) {
            assertEquals(0, img(command), command);
        }
    }

    /// Runs a command, in which `@` stands for the directory.
    int img(String command) {
        return run("img " + command);
    }

    /// Runs a command of any tool, as [#img] does.
    int run(String command) {
        String[] words = command.replace("@", directory + "/").split(" ", -1);
        return Main.commandLine(words[0]).execute(words);
    }
}
