package dev.lockstep.cli.server;

import java.io.Closeable;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;

/// A Unix socket path in a private temporary directory, which is removed on close.
public record PrivateSocket(Path directory) implements Closeable {
    public static PrivateSocket create() throws IOException {
        return new PrivateSocket(Files.createTempDirectory("lockstep"));
    }

    public Path path() {
        return directory.resolve("socket");
    }

    @Override
    public void close() throws IOException {
        Files.deleteIfExists(path());
        Files.deleteIfExists(directory);
    }
}
