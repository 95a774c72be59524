package dev.lockstep.it;

import static org.awaitility.Awaitility.await;

import java.io.IOException;
import java.io.UncheckedIOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.stream.Stream;

/// An NBD server process on a Unix socket. Closing it sends SIGTERM and waits for it to exit.
public record PeerServer(Process process, Path socket) implements AutoCloseable {
    /// The flags of a listening socket in `/proc/net/unix`.
    private static final String LISTENING = " 00010000 ";

    private static final AtomicInteger SOCKET_COUNT = new AtomicInteger();

    /// Starts a server and waits until it listens on `socket`. Its output goes to the socket's path plus `.log`.
    public static PeerServer start(Path socket, String... command) {
        Path log = socket.resolveSibling(socket.getFileName() + ".log");
        Process process = Peer.start(log, command);
        awaitListening(process, socket, log);
        return new PeerServer(process, socket);
    }

    /// Starts a server on a new socket in `directory`, and waits until it listens.
    ///
    /// @param command the word SOCKET stands for the socket's path
    public static PeerServer startIn(Path directory, String... command) {
        Path socket = directory.resolve("peer" + SOCKET_COUNT.incrementAndGet() + ".sock");
        return start(
                socket,
                Stream.of(command)
                        .map(word -> word.replace("SOCKET", socket.toString()))
                        .toArray(String[]::new));
    }

    /// Waits until a socket listens. Its file exists earlier, while connections are still refused.
    ///
    /// @param log the output of the process, which is reported if the process exits
    public static void awaitListening(Process process, Path socket, Path log) {
        await().until(() -> listens(process, socket, log));
    }

    /// Returns the URI of the default export.
    public String uri() {
        return uri("");
    }

    public String uri(String export) {
        return "nbd+unix:///%s?socket=%s".formatted(export, socket);
    }

    @Override
    public void close() {
        process.destroy();
        try {
            process.waitFor();
        } catch (InterruptedException e) {
            throw new IllegalStateException(e);
        }
    }

    private static boolean listens(Process process, Path socket, Path log) {
        try {
            if (!process.isAlive()) {
                throw new IllegalStateException("the server exited before it listened: " + Files.readString(log));
            }
            Path sockets = Path.of("/proc/%d/net/unix".formatted(process.pid()));
            try (Stream<String> lines = Files.lines(sockets)) {
                return lines.anyMatch(line -> line.contains(LISTENING) && line.endsWith(" " + socket));
            }
        } catch (IOException e) {
            throw new UncheckedIOException(e);
        }
    }
}
