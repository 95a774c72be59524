package dev.lockstep.nbd.client;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.nbd.NbdProtocol;
import java.io.IOException;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.ConcurrentLinkedQueue;
import org.junit.jupiter.api.Test;

/// Tests the client against servers that reject long zero and discard requests without advertising a limit.
class RangeLimitTest {
    private static final int MIB = 1 << 20;

    /// The request lengths in MiB, in order of arrival.
    private final ConcurrentLinkedQueue<Long> asked = new ConcurrentLinkedQueue<>();

    private FakeServer serverWithLimit(int mebibytes, int errno) throws IOException {
        int flags = NbdProtocol.FLAG_HAS_FLAGS | NbdProtocol.FLAG_SEND_WRITE_ZEROES | NbdProtocol.FLAG_SEND_TRIM;
        return new FakeServer(wire -> {
            wire.handshake(false, flags, 64L * MIB);
            while (true) {
                FakeServer.Received request = wire.request();
                asked.add(request.length() / MIB);
                boolean taken = request.length() <= (long) mebibytes * MIB;
                wire.simple(request.cookie(), taken ? 0 : errno);
            }
        });
    }

    private List<Long> asked() {
        List<Long> all = new ArrayList<>(asked);
        asked.clear();
        return all;
    }

    @Test
    void the_accepted_length_is_discovered_only_once() throws Exception {
        try (FakeServer server = serverWithLimit(20, NbdProtocol.EOVERFLOW);
                RemoteDevice device = RemoteDevice.open(server.options())) {
            device.discard(0, 50L * MIB);
            assertEquals(List.of(50L, 32L, 16L, 16L, 16L, 2L), asked());
            device.zero(0, 40L * MIB, WriteFlag.NONE);
            device.startZero(MIB, 17L * MIB, WriteFlag.NONE).await();
            assertEquals(List.of(16L, 16L, 8L, 16L, 1L), asked());
        }
    }

    @Test
    void an_asynchronous_zero_request_is_also_split() throws Exception {
        try (FakeServer server = serverWithLimit(32, NbdProtocol.EINVAL);
                RemoteDevice device = RemoteDevice.open(server.options())) {
            device.startZero(0, 64L * MIB, WriteFlag.NONE).await();
            assertEquals(32L, asked().getLast());
        }
    }

    @Test
    void retries_end_if_the_server_accepts_no_length() throws Exception {
        try (FakeServer server = serverWithLimit(0, NbdProtocol.EINVAL);
                RemoteDevice device = RemoteDevice.open(server.options())) {
            BlockException refused = assertThrows(
                    BlockException.class,
                    () -> device.startZero(0, 64L * MIB, WriteFlag.NONE).await());
            assertEquals(Kind.INVALID, refused.kind());
            assertTrue(asked().size() < 10);
        }
    }
}
