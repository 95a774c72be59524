package dev.lockstep.it.runner;

import java.io.IOException;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;
import java.util.function.Consumer;

/// Reads a text file with one item on each line.
final class ListFile {
    private ListFile() {}

    /// Passes each line that is neither blank nor a comment to the parser, and adds the place to the parser's errors.
    static void read(Path file, Consumer<String> parser) throws IOException {
        List<String> lines = new String(Files.readAllBytes(file), StandardCharsets.UTF_8)
                .replace("\uFEFF", "")
                .lines()
                .toList();
        for (int index = 0; index < lines.size(); index++) {
            String line = lines.get(index).strip();
            try {
                if (!line.isEmpty() && !line.startsWith("#")) {
                    parser.accept(line);
                }
            } catch (IllegalArgumentException e) {
                throw new IllegalArgumentException(
                        "cannot read line %d of %s: %s".formatted(index + 1, file, e.getMessage()), e);
            }
        }
    }
}
