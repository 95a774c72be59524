package dev.lockstep.nbd.client;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.nbd.KeepAlive;
import dev.lockstep.nbd.NbdProtocol;
import dev.lockstep.nbd.OptionReply;
import dev.lockstep.nbd.client.FakeServer.Script;
import dev.lockstep.nbd.client.FakeServer.Wire;
import dev.lockstep.nbd.conformance.Covers;
import java.net.StandardSocketOptions;
import java.nio.channels.SocketChannel;
import java.time.Duration;
import jdk.net.ExtendedSocketOptions;
import org.junit.jupiter.api.Test;

/// Tests the client's handling of valid and invalid server behaviour during the handshake.
class HandshakeTest {
    private static void handshakeFails(Kind kind, String words, Script script) throws Exception {
        Duration timeout = kind == Kind.TIMEOUT ? Duration.ofMillis(500) : Duration.ofMinutes(1);
        try (FakeServer server = new FakeServer(script)) {
            RemoteOptions options = server.options().withDeadlines(timeout, Duration.ofMinutes(1));
            BlockException failure = assertThrows(BlockException.class, () -> RemoteDevice.open(options));
            assertEquals(kind, failure.kind(), failure::getMessage);
            assertMessageContains(words, failure);
        }
    }

    @Test
    void a_greeting_of_another_protocol() throws Exception {
        handshakeFails(Kind.GONE, "this is not an NBD server", wire -> wire.out.writeBytes("SSH-2.0-OpenSSH_10.0\r\n"));
    }

    @Test
    void a_server_that_accepts_and_sends_nothing() throws Exception {
        handshakeFails(Kind.TIMEOUT, "no answer within 500 ms", _ -> {});
    }

    @Test
    void a_server_that_stalls_during_the_handshake() throws Exception {
        handshakeFails(Kind.TIMEOUT, "no answer within 500 ms", Wire::greet);
    }

    @Test
    @Covers("rep.lengths")
    void an_oversized_option_reply() throws Exception {
        handshakeFails(Kind.GONE, "a reply of 4294967295 bytes", wire -> {
            wire.greet();
            wire.out.writeLong(NbdProtocol.OPTION_REPLY_MAGIC);
            wire.out.writeInt(wire.option());
            wire.out.writeInt(NbdProtocol.REP_ACK);
            wire.out.writeInt(-1);
        });
    }

    @Test
    void an_endless_stream_of_replies() throws Exception {
        handshakeFails(Kind.GONE, "more than 64 replies", wire -> {
            wire.greet();
            wire.answer(wire.option(), new OptionReply.Ack());
            int option = wire.option();
            while (true) {
                wire.answer(option, new OptionReply.MetaContext(1, "x:y"));
            }
        });
    }

    @Test
    @Covers("size.nonsense")
    void invalid_block_sizes() throws Exception {
        for (int[] sizes : new int[][] {{0, 4096}, {3, 4096}, {1 << 20, 1 << 20}, {512, 100}}) {
            handshakeFails(Kind.GONE, "invalid block sizes", wire -> {
                wire.greet();
                OptionReply no = new OptionReply.Refusal(NbdProtocol.REP_ERR_UNSUP, "");
                wire.answer(wire.option(), no);
                int go = wire.option();
                wire.answer(go, new OptionReply.InfoBlockSize(sizes[0], sizes[1], 1 << 25));
                wire.answer(go, new OptionReply.Ack());
            });
        }
    }

    @Test
    void an_export_whose_size_is_never_sent() throws Exception {
        handshakeFails(Kind.GONE, "did not send the export size", wire -> {
            wire.greet();
            OptionReply no = new OptionReply.Refusal(NbdProtocol.REP_ERR_UNSUP, "");
            wire.answer(wire.option(), no);
            wire.answer(wire.option(), new OptionReply.Ack());
        });
    }

    @Test
    void a_rejection_is_reported_with_the_server_message() throws Exception {
        handshakeFails(Kind.UNSUPPORTED, "requires TLS", wire -> {
            wire.greet();
            OptionReply no = new OptionReply.Refusal(NbdProtocol.REP_ERR_TLS_REQD, "");
            wire.answer(wire.option(), no);
            wire.answer(wire.option(), no);
        });
        handshakeFails(Kind.DENIED, "(server message: not you)", wire -> {
            wire.greet();
            OptionReply no = new OptionReply.Refusal(NbdProtocol.REP_ERR_POLICY, "not you");
            wire.answer(wire.option(), no);
            wire.answer(wire.option(), no);
        });
    }

    @Test
    @Covers({"export-name.prefer-go", "structured.unsupported", "extended.unsupported"})
    void the_client_falls_back_to_export_name_without_go() throws Exception {
        try (FakeServer server = new FakeServer(wire -> {
                    wire.greet();
                    OptionReply no = new OptionReply.Refusal(NbdProtocol.REP_ERR_UNSUP, "");
                    wire.answer(wire.option(), no);
                    wire.answer(wire.option(), no);
                    assertEquals(NbdProtocol.OPT_EXPORT_NAME, wire.option());
                    wire.out.writeLong(4096);
                    wire.out.writeShort(NbdProtocol.FLAG_HAS_FLAGS);
                    wire.out.flush();
                });
                RemoteDevice device = RemoteDevice.open(server.options())) {
            assertEquals(4096, device.size());
            device.flush();
        }
    }

    private static void assertMessageContains(String words, BlockException failure) {
        String message = String.valueOf(failure.getMessage());
        assertTrue(message.contains(words), message);
    }

    @Test
    @Covers("nodelay")
    void a_tcp_connection_uses_nodelay_and_keepalive() throws Exception {
        try (FakeServer server = new FakeServer(FakeServer.Wire::greet);
                SocketChannel socket = Connecting.within(
                        server.options(), Duration.ZERO, dialogue -> ((Link.Plain) dialogue.link()).socket())) {
            assertTrue(socket.getOption(StandardSocketOptions.TCP_NODELAY));
            assertTrue(socket.getOption(StandardSocketOptions.SO_KEEPALIVE));
            assertEquals(KeepAlive.IDLE_SECONDS, socket.getOption(ExtendedSocketOptions.TCP_KEEPIDLE));
        }
    }
}
