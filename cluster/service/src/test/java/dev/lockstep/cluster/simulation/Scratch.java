package dev.lockstep.cluster.simulation;

import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.stream.Stream;

/// A temporary directory for the pools and keys of a simulated site. It lies in memory if possible, where syncs are
/// free.
public final class Scratch implements AutoCloseable {
    private final Path path;

    public Scratch() throws IOException {
        Path memory = Path.of("/dev/shm");
        path = Files.isWritable(memory)
                ? Files.createTempDirectory(memory, "lockstep-site")
                : Files.createTempDirectory("lockstep-site");
    }

    public Path path() {
        return path;
    }

    /// Deletes a file, or a directory with all that it holds.
    public static void delete(Path tree) throws IOException {
        try (Stream<Path> files = Files.walk(tree)) {
            for (Path file : files.toList().reversed()) {
                Files.delete(file);
            }
        }
    }

    @Override
    public void close() throws IOException {
        delete(path);
    }
}
