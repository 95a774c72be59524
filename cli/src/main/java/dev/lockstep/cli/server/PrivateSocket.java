package dev.lockstep.cli.server;

import java.io.Closeable;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;

/// A place for a Unix socket that nobody else can reach: a folder of its own, which goes with it.
public record PrivateSocket(Path folder) implements Closeable {
    public static PrivateSocket create() throws IOException {
        return new PrivateSocket(Files.createTempDirectory("lockstep"));
    }

    public Path path() {
        return folder.resolve("socket");
    }

    @Override
    public void close() throws IOException {
        Files.deleteIfExists(path());
        Files.deleteIfExists(folder);
    }
}
