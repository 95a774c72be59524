package dev.lockstep.nbd.client;

import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.Extent;
import dev.lockstep.block.Pending;
import dev.lockstep.nbd.NbdProtocol;
import dev.lockstep.nbd.client.FakeServer.Received;
import dev.lockstep.nbd.client.FakeServer.Wire;
import dev.lockstep.nbd.conformance.Covers;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.time.Duration;
import java.util.Arrays;
import java.util.List;
import java.util.Random;
import java.util.concurrent.atomic.AtomicReference;
import org.awaitility.Awaitility;
import org.junit.jupiter.api.Test;

/// Tests the client's handling of each protocol violation by a server, and of unusual but valid replies.
class HostileServerTest {
    private static final int BYTES = 4096;
    private static final long OFFSET = 8192;
    private static final int DONE = NbdProtocol.REPLY_FLAG_DONE;

    /// Answers one request.
    private interface Responder {
        void to(Wire wire, Received request) throws IOException;
    }

    /// Makes one request.
    private interface ClientAction {
        void of(RemoteDevice device) throws BlockException;
    }

    private static void assertReadDisconnects(String violation, Responder responder) throws Exception {
        assertDisconnects(violation, true, device -> device.read(OFFSET, ByteBuffer.allocateDirect(BYTES)), responder);
    }

    private static void assertDisconnects(
            String violation, boolean structured, ClientAction action, Responder responder) throws Exception {
        AtomicReference<BlockException> reported = new AtomicReference<>();
        try (FakeServer server = FakeServer.afterHandshake(structured, wire -> responder.to(wire, wire.request()));
                RemoteDevice device = RemoteDevice.open(server.options(), reported::set)) {
            BlockException failure = assertThrows(BlockException.class, () -> action.of(device));
            assertEquals(Kind.GONE, failure.kind());
            assertMessageContains(violation, failure);
            Awaitility.await().until(() -> reported.get() != null);
            assertMessageContains(violation, reported.get());
            assertEquals(
                    Kind.GONE, assertThrows(BlockException.class, device::flush).kind());
        }
    }

    private static void assertMessageContains(String words, BlockException failure) {
        String message = String.valueOf(failure.getMessage());
        assertTrue(message.contains(words), message);
    }

    @Test
    void a_reply_with_a_wrong_magic() throws Exception {
        assertReadDisconnects("begins with 0x47455420", (wire, _) -> wire.out.writeBytes("GET / HTTP/1.1\n\n"));
    }

    @Test
    void a_reply_to_a_cookie_that_was_never_sent() throws Exception {
        assertReadDisconnects("not in flight", (wire, request) -> wire.simple(request.cookie() + 1, 5));
        assertReadDisconnects("not in flight", (wire, request) -> wire.simple(request.cookie() ^ 1L << 63, 5));
        assertReadDisconnects("not in flight", (wire, _) -> wire.simple(-1, 5));
    }

    @Test
    void a_duplicate_reply() throws Exception {
        assertDisconnects(
                "not in flight",
                false,
                device -> {
                    device.flush();
                    Awaitility.await().until(() -> device.failure() != null);
                    device.flush();
                },
                (wire, request) -> {
                    wire.simple(request.cookie(), 0);
                    wire.simple(request.cookie(), 0);
                });
    }

    @Test
    @Covers("chunk.outside")
    void a_chunk_beyond_the_end_of_the_read() throws Exception {
        assertReadDisconnects(
                "a chunk of 4097 bytes at +0",
                (wire, request) -> wire.data(true, request.cookie(), OFFSET, new byte[BYTES + 1]));
    }

    @Test
    @Covers("chunk.outside")
    void a_chunk_before_the_start_of_the_read() throws Exception {
        assertReadDisconnects(
                "a chunk of 512 bytes at -512",
                (wire, request) -> wire.data(true, request.cookie(), OFFSET - 512, new byte[512]));
    }

    @Test
    void a_chunk_of_four_gigabytes_is_refused_before_it_is_received() throws Exception {
        assertReadDisconnects("a chunk of 4294967286 bytes", (wire, request) -> {
            wire.chunkHeader(DONE, NbdProtocol.REPLY_TYPE_OFFSET_DATA, request.cookie(), -2);
            wire.out.writeLong(OFFSET);
            wire.out.flush();
        });
    }

    @Test
    void a_byte_that_is_sent_twice() throws Exception {
        assertReadDisconnects("sent twice", (wire, request) -> {
            wire.data(false, request.cookie(), OFFSET + 1024, new byte[1024]);
            wire.data(false, request.cookie(), OFFSET, new byte[1025]);
        });
        assertReadDisconnects("sent twice", (wire, request) -> {
            wire.data(false, request.cookie(), OFFSET, new byte[BYTES]);
            wire.hole(true, request.cookie(), OFFSET + 17, 1);
        });
    }

    @Test
    void a_read_that_is_answered_in_part() throws Exception {
        assertReadDisconnects("answered in part", (wire, request) -> {
            wire.data(false, request.cookie(), OFFSET, new byte[2048]);
            wire.data(true, request.cookie(), OFFSET + 2049, new byte[2047]);
        });
        assertReadDisconnects(
                "answered in part",
                (wire, request) -> wire.chunk(DONE, NbdProtocol.REPLY_TYPE_NONE, request.cookie(), new byte[0]));
    }

    @Test
    void a_read_that_is_split_into_too_many_chunks() throws Exception {
        assertReadDisconnects("scattered", (wire, request) -> {
            for (int at = 0; at < BYTES; at += 2) {
                wire.data(false, request.cookie(), OFFSET + at, new byte[1]);
            }
        });
    }

    @Test
    @Covers("chunk.inconsistent")
    void an_empty_data_chunk_and_an_empty_hole() throws Exception {
        assertReadDisconnects(
                "a data chunk of 8 bytes", (wire, request) -> wire.data(false, request.cookie(), OFFSET, new byte[0]));
        assertReadDisconnects("a chunk of 0 bytes", (wire, request) -> wire.hole(false, request.cookie(), OFFSET, 0));
    }

    @Test
    @Covers("chunk.inconsistent")
    void a_hole_chunk_of_the_wrong_length() throws Exception {
        assertReadDisconnects(
                "a hole chunk of 13 bytes",
                (wire, request) ->
                        wire.chunk(DONE, NbdProtocol.REPLY_TYPE_OFFSET_HOLE, request.cookie(), new byte[13]));
    }

    @Test
    void a_simple_reply_to_a_read_where_structured_ones_were_agreed() throws Exception {
        assertReadDisconnects("answered by a simple reply", (wire, request) -> wire.simple(request.cookie(), 0));
    }

    @Test
    void a_structured_reply_where_none_was_agreed() throws Exception {
        assertDisconnects(
                "not negotiated",
                false,
                RemoteDevice::flush,
                (wire, request) -> wire.chunk(DONE, NbdProtocol.REPLY_TYPE_NONE, request.cookie(), new byte[0]));
    }

    @Test
    void data_in_the_reply_to_a_flush() throws Exception {
        assertDisconnects(
                "data in the reply to a flush",
                true,
                RemoteDevice::flush,
                (wire, request) -> wire.data(true, request.cookie(), 0, new byte[512]));
    }

    @Test
    @Covers("chunk.unknown")
    void a_chunk_of_an_unknown_type() throws Exception {
        assertReadDisconnects(
                "a chunk of unknown type 99", (wire, request) -> wire.chunk(DONE, 99, request.cookie(), new byte[4]));
    }

    @Test
    void a_chunk_of_type_none_that_is_not_empty_or_not_the_last() throws Exception {
        assertReadDisconnects(
                "type NONE",
                (wire, request) -> wire.chunk(DONE, NbdProtocol.REPLY_TYPE_NONE, request.cookie(), new byte[1]));
        assertReadDisconnects(
                "type NONE",
                (wire, request) -> wire.chunk(0, NbdProtocol.REPLY_TYPE_NONE, request.cookie(), new byte[0]));
    }

    @Test
    @Covers("chunk.inconsistent")
    void an_error_chunk_that_is_malformed_or_endless() throws Exception {
        assertReadDisconnects(
                "a malformed error chunk",
                (wire, request) -> wire.chunk(
                        DONE, NbdProtocol.REPLY_TYPE_ERROR, request.cookie(), new byte[] {0, 0, 0, 5, 0, 9, 'x'}));
        assertReadDisconnects(
                "a malformed error chunk",
                (wire, request) -> wire.chunk(DONE, NbdProtocol.REPLY_TYPE_ERROR, request.cookie(), new byte[6]));
        assertReadDisconnects(
                "an error chunk of 2147483647 bytes",
                (wire, request) ->
                        wire.chunkHeader(DONE, NbdProtocol.REPLY_TYPE_ERROR, request.cookie(), Integer.MAX_VALUE));
    }

    @Test
    void extents_that_are_empty_missing_or_of_another_context() throws Exception {
        ClientAction extents = device -> device.extents(OFFSET, BYTES);
        assertDisconnects(
                "an extent without length",
                true,
                extents,
                (wire, request) -> wire.status(request.cookie(), FakeServer.CONTEXT, 0, 0));
        assertDisconnects(
                "answered without extents",
                true,
                extents,
                (wire, request) -> wire.chunk(DONE, NbdProtocol.REPLY_TYPE_NONE, request.cookie(), new byte[0]));
        assertDisconnects(
                "unrequested or duplicate context",
                true,
                extents,
                (wire, request) -> wire.status(request.cookie(), 99, BYTES, 0));
        assertDisconnects(
                "a chunk of extents of 8 bytes",
                true,
                extents,
                (wire, request) -> wire.status(request.cookie(), FakeServer.CONTEXT, BYTES));
    }

    @Test
    void a_disconnect_in_the_middle_of_a_payload() throws Exception {
        assertReadDisconnects("the server closed the connection", (wire, request) -> {
            wire.chunkHeader(DONE, NbdProtocol.REPLY_TYPE_OFFSET_DATA, request.cookie(), 8 + BYTES);
            wire.out.writeLong(OFFSET);
            wire.out.write(new byte[100]);
            wire.hangUp();
        });
    }

    @Test
    void endless_errors_or_data_time_out_at_the_deadline() throws Exception {
        List<Responder> endless = List.of(
                (wire, request) -> {
                    byte[] error = ByteBuffer.allocate(6).putInt(5).array();
                    while (true) {
                        wire.chunk(0, NbdProtocol.REPLY_TYPE_ERROR, request.cookie(), error);
                    }
                },
                (wire, request) -> {
                    wire.data(false, request.cookie(), OFFSET, new byte[BYTES - 1]);
                    wire.chunkHeader(DONE, NbdProtocol.REPLY_TYPE_OFFSET_DATA, request.cookie(), 9);
                    wire.out.flush();
                });
        for (Responder responder : endless) {
            try (FakeServer server = FakeServer.afterHandshake(true, wire -> responder.to(wire, wire.request()));
                    RemoteDevice device = RemoteDevice.open(shortTimeouts(server))) {
                BlockException failure =
                        assertThrows(BlockException.class, () -> device.read(OFFSET, ByteBuffer.allocateDirect(BYTES)));
                assertEquals(Kind.TIMEOUT, failure.kind());
            }
        }
    }

    private static RemoteOptions shortTimeouts(FakeServer server) {
        return server.options().withDeadlines(Duration.ofMinutes(1), Duration.ofMillis(300));
    }

    @Test
    void replies_may_come_in_any_order() throws Exception {
        try (FakeServer server = FakeServer.afterHandshake(true, wire -> {
                    Received first = wire.request();
                    Received second = wire.request();
                    byte[] twos = new byte[BYTES];
                    Arrays.fill(twos, (byte) 2);
                    wire.data(true, second.cookie(), second.offset(), twos);
                    wire.hole(true, first.cookie(), first.offset(), BYTES);
                });
                RemoteDevice device = RemoteDevice.open(server.options())) {
            ByteBuffer zeroes = ByteBuffer.allocateDirect(BYTES).put(0, (byte) 9);
            ByteBuffer twos = ByteBuffer.allocateDirect(BYTES);
            Pending first = device.startRead(0, zeroes);
            device.read(OFFSET, twos);
            first.await();
            assertEquals(0, zeroes.get(0));
            assertEquals(2, twos.get(0));
        }
    }

    @Test
    @Covers("structured.reassemble")
    void chunks_in_any_order_and_holes_are_accepted() throws Exception {
        byte[] bytes = new byte[BYTES];
        new Random(1).nextBytes(bytes);
        Arrays.fill(bytes, 1024, 2048, (byte) 0);
        try (FakeServer server = FakeServer.afterHandshake(true, wire -> {
                    long cookie = wire.request().cookie();
                    wire.data(false, cookie, OFFSET + 2048, slice(bytes, 2048, BYTES));
                    wire.data(false, cookie, OFFSET, slice(bytes, 0, 1000));
                    wire.hole(false, cookie, OFFSET + 1024, 1024);
                    wire.data(false, cookie, OFFSET + 1000, slice(bytes, 1000, 1024));
                    wire.chunk(DONE, NbdProtocol.REPLY_TYPE_NONE, cookie, new byte[0]);
                });
                RemoteDevice device = RemoteDevice.open(server.options())) {
            ByteBuffer target = ByteBuffer.wrap(new byte[BYTES]);
            device.read(OFFSET, target);
            assertArrayEquals(bytes, target.array());
        }
    }

    @Test
    void an_error_chunk_after_data_fails_the_read_with_the_sanitized_server_message() throws Exception {
        try (FakeServer server = FakeServer.afterHandshake(true, wire -> {
                    long cookie = wire.request().cookie();
                    wire.data(false, cookie, OFFSET, new byte[512]);
                    byte[] words = {0, 0, 0, 5, 0, 5, 'b', 27, 'a', '\n', 'd'};
                    wire.chunk(DONE, NbdProtocol.REPLY_TYPE_ERROR, cookie, words);
                    wire.chunk(DONE, NbdProtocol.REPLY_TYPE_NONE, wire.request().cookie(), new byte[0]);
                });
                RemoteDevice device = RemoteDevice.open(server.options())) {
            BlockException failure =
                    assertThrows(BlockException.class, () -> device.read(OFFSET, ByteBuffer.allocate(BYTES)));
            assertEquals(Kind.IO, failure.kind());
            assertMessageContains("EIO (b\\033a\\nd)", failure);
            device.flush();
        }
    }

    @Test
    @Covers("status.same-flags")
    void extents_beyond_the_range_are_clipped_and_equal_neighbours_joined() throws Exception {
        try (FakeServer server = FakeServer.afterHandshake(
                        true,
                        wire -> wire.status(wire.request().cookie(), FakeServer.CONTEXT, 512, 3, 512, 3, 1 << 30, 1));
                RemoteDevice device = RemoteDevice.open(server.options())) {
            assertEquals(
                    List.of(
                            Extent.of(OFFSET, 1024, Extent.Kind.HOLE),
                            Extent.of(OFFSET + 1024, BYTES - 1024, Extent.Kind.DATA)),
                    device.extents(OFFSET, BYTES));
        }
    }

    private static byte[] slice(byte[] bytes, int from, int to) {
        return Arrays.copyOfRange(bytes, from, to);
    }
}
