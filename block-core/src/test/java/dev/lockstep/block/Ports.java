package dev.lockstep.block;

import java.io.IOException;
import java.io.UncheckedIOException;
import java.net.BindException;
import java.net.InetAddress;
import java.net.ServerSocket;
import java.util.concurrent.ThreadLocalRandom;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.function.IntSupplier;

/// Loopback ports for servers that a test starts later or restarts. Thread-safe.
///
/// Such a port is unbound for a while, so nothing else may take it. The ports therefore lie below the ephemeral
/// range, and each JVM hands them out in sequence from a range of its own.
public final class Ports {
    private static final int FIRST = 20_000;
    private static final int RANGE_PORTS = 512;
    private static final int RANGES = (32_768 - FIRST) / RANGE_PORTS;

    /// Listens on the first port of this JVM's range, which reserves the range until the JVM exits.
    private static final ServerSocket RESERVATION =
            bindAny(() -> FIRST + ThreadLocalRandom.current().nextInt(RANGES) * RANGE_PORTS);

    private static final AtomicInteger NEXT = new AtomicInteger();

    private Ports() {}

    /// Returns the prefix of loopback addresses that no other test uses, such as `127.80.33.`.
    public static String freeNetwork() {
        int port = free();
        return "127.%d.%d.".formatted(port >> 8, port & 255);
    }

    /// Returns a port that is free. It is returned again only after all the others of the range have been.
    public static int free() {
        try (ServerSocket probe = bindAny(() -> RESERVATION.getLocalPort() + NEXT.incrementAndGet() % RANGE_PORTS)) {
            return probe.getLocalPort();
        } catch (IOException e) {
            throw new UncheckedIOException(e);
        }
    }

    private static ServerSocket bindAny(IntSupplier candidates) {
        for (int attempt = 0; attempt < RANGE_PORTS; attempt++) {
            try {
                return new ServerSocket(candidates.getAsInt(), 1, InetAddress.getLoopbackAddress());
            } catch (BindException _) {
                // The port is in use.
            } catch (IOException e) {
                throw new UncheckedIOException(e);
            }
        }
        throw new IllegalStateException("no loopback port is free");
    }
}
