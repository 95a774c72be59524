package dev.lockstep.nbd;

import java.io.IOException;
import java.net.InetSocketAddress;
import java.net.StandardSocketOptions;
import java.nio.ByteBuffer;
import java.nio.ByteOrder;
import java.nio.channels.NetworkChannel;
import java.nio.channels.SocketChannel;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;
import jdk.net.ExtendedSocketOptions;

/// Detects a dead peer host on a TCP connection. After [#IDLE_SECONDS] without a packet the kernel sends a probe
/// every [#INTERVAL_SECONDS], and drops the connection after [#PROBES] unanswered probes.
///
/// While sent data is unacknowledged, the kernel retransmits for about 15 minutes instead of probing; [#isGone]
/// detects that case sooner. `TCP_USER_TIMEOUT` is not used, because it would also disconnect a live peer that is
/// not reading.
public final class KeepAlive {
    /// The idle time before the first probe.
    public static final int IDLE_SECONDS = 20;

    /// The time between two probes.
    public static final int INTERVAL_SECONDS = 10;

    /// The number of unanswered probes after which the connection is dropped.
    public static final int PROBES = 3;

    /// On a fast network the eighth retransmission occurs 50 s after the first transmission.
    private static final int RETRANSMISSIONS = 8;

    /// The kernel's TCP socket tables. Counting from 0, column 1 is the local address, 2 is the remote address, 5
    /// begins with the timer type, and 6 counts retransmissions.
    private static final List<Path> TABLES = List.of(Path.of("/proc/net/tcp6"), Path.of("/proc/net/tcp"));

    private static final String RETRANSMITTING = "01:";

    private KeepAlive() {}

    /// Enables keepalive on a TCP socket.
    public static void enable(NetworkChannel socket) throws IOException {
        socket.setOption(StandardSocketOptions.SO_KEEPALIVE, true);
        socket.setOption(ExtendedSocketOptions.TCP_KEEPIDLE, IDLE_SECONDS);
        socket.setOption(ExtendedSocketOptions.TCP_KEEPINTERVAL, INTERVAL_SECONDS);
        socket.setOption(ExtendedSocketOptions.TCP_KEEPCOUNT, PROBES);
    }

    /// Returns whether the peer has left data unacknowledged for about 50 s. Scans all TCP sockets of the system,
    /// and returns false if the kernel's tables are unavailable.
    public static boolean isGone(SocketChannel socket) {
        try {
            if (!(socket.getLocalAddress() instanceof InetSocketAddress local)
                    || !(socket.getRemoteAddress() instanceof InetSocketAddress remote)) {
                return false;
            }
            for (Path table : TABLES) {
                if (Files.exists(table) && isGone(Files.readAllLines(table), local, remote)) {
                    return true;
                }
            }
        } catch (IOException _) {
            // Only the kernel's own timeout applies then.
        }
        return false;
    }

    static boolean isGone(List<String> table, InetSocketAddress local, InetSocketAddress remote) {
        String here = inTable(local);
        String there = inTable(remote);
        return table.stream()
                .map(line -> line.strip().split(" +", -1))
                .filter(columns -> columns[1].endsWith(here) && columns[2].endsWith(there))
                .anyMatch(columns ->
                        columns[5].startsWith(RETRANSMITTING) && Integer.parseInt(columns[6], 16) >= RETRANSMISSIONS);
    }

    /// Formats the end of an address as the tables do, identically for IPv4 and IPv4-mapped IPv6: 32-bit words in
    /// native byte order, then the port.
    private static String inTable(InetSocketAddress address) {
        ByteBuffer bytes = ByteBuffer.wrap(address.getAddress().getAddress()).order(ByteOrder.nativeOrder());
        StringBuilder text = new StringBuilder();
        while (bytes.hasRemaining()) {
            text.append("%08X".formatted(bytes.getInt()));
        }
        return text.append(":%04X".formatted(address.getPort())).toString();
    }
}
