package dev.lockstep.it;

import static org.awaitility.Awaitility.await;

import java.io.IOException;
import java.io.UncheckedIOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;

/// A third-party NBD server on a Unix socket, for testing client commands. Closing it kills it.
record ToolServer(Process process, Path socket, String uri) implements AutoCloseable {
    /// Starts a server and returns once its socket exists.
    ///
    /// @param export the export's name, empty for the default one
    /// @param command the word SOCKET stands for the socket's path
    static ToolServer start(Path directory, String export, String... command) {
        Path socket = directory.resolve("peer" + System.nanoTime() + ".sock");
        String[] words = command.clone();
        for (int i = 0; i < words.length; i++) {
            words[i] = words[i].replace("SOCKET", socket.toString());
        }
        Process process = Peer.start(directory.resolve("peer.log"), words);
        await().atMost(Duration.ofMinutes(1)).until(() -> Files.exists(socket));
        return new ToolServer(process, socket, "nbd+unix:///%s?socket=%s".formatted(export, socket));
    }

    @Override
    public void close() {
        try {
            process.destroyForcibly().waitFor();
            Files.deleteIfExists(socket);
        } catch (IOException e) {
            throw new UncheckedIOException(e);
        } catch (InterruptedException e) {
            throw new IllegalStateException(e);
        }
    }
}
