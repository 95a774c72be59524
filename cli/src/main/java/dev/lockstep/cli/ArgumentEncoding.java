package dev.lockstep.cli;

import dev.lockstep.cli.common.UsageError;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Set;

/// Rejects names that are not UTF-8. The JVM replaces such bytes with U+FFFD, so a command would
/// otherwise create or open a file with a different name.
final class ArgumentEncoding {
    private static final String REPLACEMENT = "\ufffd";

    /// These commands create directories, and would create a misspelled working directory.
    private static final Set<String> CREATE_DIRECTORIES = Set.of("colo", "hub", "agent", "backup");

    private ArgumentEncoding() {}

    /// Checks the arguments of this process, of which the first is the command.
    ///
    /// @throws UsageError if one of them, or the working directory, cannot be represented
    static void check(String... arguments) {
        for (String argument : arguments) {
            if (argument.contains(REPLACEMENT) && !isCommandLineValid()) {
                // An object definition may contain a password.
                throw new UsageError("%s is not valid UTF-8; rename the file, or use a symbolic link to it"
                        .formatted(argument.contains("data=") ? "an argument" : "'" + argument + "'"));
            }
        }
        String directory = System.getProperty("user.dir", "");
        if (CREATE_DIRECTORIES.contains(arguments[0])
                && directory.contains(REPLACEMENT)
                && !Files.isDirectory(Path.of(directory))) {
            throw new UsageError(
                    "the name of the working directory is not valid UTF-8; rename it, or start from another one");
        }
    }

    /// Distinguishes a replaced byte from a U+FFFD that is really part of a name.
    private static boolean isCommandLineValid() {
        try {
            byte[] bytes = Files.readAllBytes(Path.of("/proc/self/cmdline"));
            var _ = StandardCharsets.UTF_8.newDecoder().decode(ByteBuffer.wrap(bytes));
            return true;
        } catch (IOException _) {
            return false;
        }
    }
}
