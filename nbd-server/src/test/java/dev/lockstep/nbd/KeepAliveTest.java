package dev.lockstep.nbd;

import static org.junit.jupiter.api.Assertions.assertEquals;

import java.net.InetAddress;
import java.net.InetSocketAddress;
import java.util.List;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;

class KeepAliveTest {
    private static final List<String> TABLE = List.of(
            "  sl  local_address                         remote_address"
                    + "                        st tx_queue rx_queue tr tm->when retrnsmt",
            row("0000000000000000FFFF00000200000A:9C40", "0100000A:2A39", "01", 9),
            row("0000000000000000FFFF00000200000A:9C41", "0100000A:2A39", "01", 3),
            row("0000000000000000FFFF00000200000A:9C42", "0100000A:2A39", "04", 9),
            row("B80D0120000000000000000002000000:9C40", "01000000:2A39", "01", 8));

    /// Formats a row as Linux does, for an established connection with 24 bytes in its send queue.
    private static String row(String local, String remote, String timer, int retransmissions) {
        return "  12: %s %s%s 01 00000018:00000000 %s:00000A0C %08X     0        0 1 2 0"
                .formatted(
                        local,
                        local.substring(0, local.indexOf(':') - remote.indexOf(':')),
                        remote,
                        timer,
                        retransmissions);
    }

    @ParameterizedTest
    @CsvSource({
        "10.0.0.2, 40000, 10.0.0.1, true",
        "10.0.0.2, 40001, 10.0.0.1, false", // not for long
        "10.0.0.2, 40002, 10.0.0.1, false", // its window is full, and it says so
        "10.0.0.2, 40003, 10.0.0.1, false", // not in the table
        "2001:db8::2, 40000, 2001:db8::1, true",
        "2001:db8::2, 40000, 2001:db8::3, false",
    })
    void unacknowledged_retransmissions_mean_a_dead_host(String local, int port, String remote, boolean gone) {
        assertEquals(
                gone,
                KeepAlive.isGone(
                        TABLE,
                        new InetSocketAddress(InetAddress.ofLiteral(local), port),
                        new InetSocketAddress(InetAddress.ofLiteral(remote), 10809)));
    }
}
