package dev.lockstep.repagent.site;

import java.io.IOException;
import java.io.UncheckedIOException;
import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.nio.file.NoSuchFileException;
import java.nio.file.Path;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.stream.Stream;

/// A copy in memory of the files below a directory.
///
/// @param contents by relative path
public record DirectoryCopy(Map<Path, ByteBuffer> contents) {
    /// Copies a directory. If its files change meanwhile, it starts again.
    public static DirectoryCopy of(Path directory) throws IOException {
        Map<Path, ByteBuffer> previous = null;
        while (true) {
            Map<Path, ByteBuffer> contents = new HashMap<>();
            try {
                for (Path file : files(directory)) {
                    contents.put(directory.relativize(file), ByteBuffer.wrap(Files.readAllBytes(file)));
                }
            } catch (NoSuchFileException | UncheckedIOException _) {
                continue;
            }
            if (contents.equals(previous)) {
                return new DirectoryCopy(contents);
            }
            previous = contents;
        }
    }

    public static List<Path> files(Path directory) throws IOException {
        try (Stream<Path> all = Files.walk(Files.createDirectories(directory))) {
            return all.filter(Files::isRegularFile).toList();
        }
    }

    public static void deleteFiles(Path directory) throws IOException {
        for (Path file : files(directory)) {
            Files.delete(file);
        }
    }

    /// Replaces all files below a directory.
    public void restoreTo(Path directory) throws IOException {
        deleteFiles(directory);
        for (var file : contents.entrySet()) {
            Path path = directory.resolve(file.getKey());
            Files.createDirectories(path.getParent());
            byte[] bytes = new byte[file.getValue().remaining()];
            file.getValue().get(0, bytes);
            Files.write(path, bytes);
        }
    }
}
