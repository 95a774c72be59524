package dev.lockstep.cli.server;

import dev.lockstep.block.posix.Libc;
import java.lang.foreign.Arena;
import java.lang.foreign.MemorySegment;
import java.lang.foreign.ValueLayout;
import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.time.temporal.ChronoUnit;
import java.util.concurrent.locks.LockSupport;

/// Sends the notifications of a systemd service with `Type=notify`; see sd_notify(3). Without `NOTIFY_SOCKET`
/// nothing is sent. A notification that cannot be sent is dropped, and systemd reports the time-out.
final class ServiceManager {
    private static final short AF_UNIX = 1;
    private static final int SOCK_DGRAM = 2;
    private static final int SOCK_CLOEXEC = 0x80000;

    /// Several notifications in each watchdog period, so that one late one does no harm.
    private static final int PINGS_PER_PERIOD = 4;

    private ServiceManager() {}

    /// Requests ten more minutes from now for a start that makes progress.
    static void extendTimeout() {
        send("EXTEND_TIMEOUT_USEC=600000000");
    }

    /// Reports that the server accepts clients, and begins to notify the watchdog.
    static void ready() {
        send("READY=1");
        String micros = System.getenv().getOrDefault("WATCHDOG_USEC", "");
        if (micros.matches("[1-9][0-9]{0,14}")) {
            Duration period = Duration.of(Long.parseLong(micros), ChronoUnit.MICROS);
            // Requests run on virtual threads, so the notifications end if those are no longer scheduled.
            Thread.ofVirtual().name("watchdog").start(() -> {
                while (true) {
                    send("WATCHDOG=1");
                    LockSupport.parkNanos(period.dividedBy(PINGS_PER_PERIOD).toNanos());
                }
            });
        }
    }

    /// Reports that the server is shutting down.
    static void stopping() {
        send("STOPPING=1");
    }

    private static void send(String message) {
        String name = System.getenv().getOrDefault("NOTIFY_SOCKET", "");
        if (name.isEmpty()) {
            return;
        }
        // The JDK has no Unix datagram sockets. A leading @ stands for the abstract namespace.
        byte[] path = name.replaceFirst("^@", "\0").getBytes(StandardCharsets.UTF_8);
        int socket = Libc.call("socket", AF_UNIX, SOCK_DGRAM | SOCK_CLOEXEC, 0);
        try (Arena arena = Arena.ofConfined()) {
            MemorySegment address = arena.allocate(Short.BYTES + (long) path.length, Short.BYTES);
            address.set(ValueLayout.JAVA_SHORT, 0, AF_UNIX);
            address.asSlice(Short.BYTES).asByteBuffer().put(path);
            int _ = Libc.call(
                    "sendto",
                    socket,
                    Libc.text(arena, message),
                    message.length(),
                    0,
                    address.address(),
                    address.byteSize());
        } finally {
            int _ = Libc.call("close", socket);
        }
    }
}
