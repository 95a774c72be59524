package dev.lockstep.block;

import java.io.IOException;
import java.io.UncheckedIOException;
import java.net.BindException;
import java.net.InetAddress;
import java.net.ServerSocket;
import java.util.concurrent.ThreadLocalRandom;
import java.util.concurrent.atomic.AtomicInteger;

/// Loopback ports for servers that a test starts later or restarts. Thread-safe.
///
/// Such a port is unbound for a while, so nothing else may take it. The ports therefore lie below the ephemeral
/// range, and are handed out in sequence.
public final class Ports {
    private static final int FIRST = 20_000;
    private static final int COUNT = 32_768 - FIRST;

    /// Starts at random, so that two builds on one machine use different ports.
    private static final AtomicInteger NEXT =
            new AtomicInteger(ThreadLocalRandom.current().nextInt(COUNT));

    private Ports() {}

    /// Returns a port that is free. It is returned again only after all the others have been.
    public static int free() {
        for (int attempt = 0; attempt < COUNT; attempt++) {
            int port = FIRST + NEXT.getAndIncrement() % COUNT;
            try (ServerSocket _ = new ServerSocket(port, 1, InetAddress.getLoopbackAddress())) {
                return port;
            } catch (BindException _) {
                // The port is in use.
            } catch (IOException e) {
                throw new UncheckedIOException(e);
            }
        }
        throw new IllegalStateException("no loopback port is free");
    }
}
