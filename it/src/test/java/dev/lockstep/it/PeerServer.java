package dev.lockstep.it;

import static org.awaitility.Awaitility.await;

import java.io.IOException;
import java.io.UncheckedIOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.stream.Stream;

/// A third-party NBD server on a Unix socket. Closing it stops the server.
final class PeerServer implements AutoCloseable {
    /// The flags of a socket that listens.
    private static final String LISTENING = " 00010000 ";

    private final Process process;
    private final Path socket;

    private PeerServer(Process process, Path socket) {
        this.process = process;
        this.socket = socket;
    }

    /// Starts a server and waits until it listens on the socket that its command names.
    static PeerServer start(Path socket, String... command) {
        Path log = socket.resolveSibling(socket.getFileName() + ".log");
        Process process = Peer.start(log, command);
        await().atMost(Duration.ofMinutes(1))
                .pollInterval(Duration.ofMillis(10))
                .until(() -> listens(process, socket, log));
        return new PeerServer(process, socket);
    }

    /// Returns the URI of the default export.
    String uri() {
        return "nbd+unix:///?socket=" + socket;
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

    /// Checks the socket's state, because its file exists before it accepts connections.
    private static boolean listens(Process process, Path socket, Path log) {
        try {
            if (!process.isAlive()) {
                throw new IllegalStateException("it has ended: " + Files.readString(log));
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
