package dev.lockstep.nbd.junit;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.nbd.Degradation;
import dev.lockstep.nbd.NbdProtocol;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.channels.Channels;
import java.nio.channels.SocketChannel;
import java.util.List;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.extension.RegisterExtension;

/// Violations fail a test also if the server answers them with an error.
class ViolationsTest {
    private static ByteBuffer flags(int flags) {
        return ByteBuffer.allocate(256).putInt(flags);
    }

    private static ByteBuffer option(ByteBuffer to, int code, int length) {
        return to.putLong(NbdProtocol.OPTION_MAGIC).putInt(code).putInt(length).put(new byte[length]);
    }

    private static ByteBuffer request(ByteBuffer to, int flags, int type, long offset, int length) {
        return to.putInt(NbdProtocol.REQUEST_MAGIC)
                .putShort((short) flags)
                .putShort((short) type)
                .putLong(1)
                .putLong(offset)
                .putInt(length);
    }

    private static void send(TestServer server, ByteBuffer bytes) throws IOException {
        try (SocketChannel socket = SocketChannel.open(server.uri().address().socketAddress())) {
            socket.write(bytes.flip());
            Channels.newInputStream(socket).readAllBytes();
        }
    }

    private static void sendOption(TestServer server, int code, int length) throws IOException {
        send(server, option(option(flags(3), code, length), NbdProtocol.OPT_ABORT, 0));
    }

    private static void sendRequest(TestServer server, int flags, int type, long offset) throws IOException {
        ByteBuffer opened = option(flags(3), NbdProtocol.OPT_EXPORT_NAME, 0);
        send(server, request(request(opened, flags, type, offset, 512), 0, NbdProtocol.CMD_DISC, 0, 0));
    }

    abstract static class Violations {
        @Test
        void unadvertised_command(TestServer server) throws IOException {
            sendRequest(server, 0, NbdProtocol.CMD_WRITE_ZEROES, 0);
        }

        @Test
        void unknown_command(TestServer server) throws IOException {
            sendRequest(server, 0, 99, 0);
        }

        @Test
        void unknown_flag(TestServer server) throws IOException {
            sendRequest(server, 1 << 14, NbdProtocol.CMD_READ, 0);
        }

        @Test
        void status_without_a_context(TestServer server) throws IOException {
            sendRequest(server, 0, NbdProtocol.CMD_BLOCK_STATUS, 0);
        }

        @Test
        void unknown_client_flag(TestServer server) throws IOException {
            send(server, flags(1 << 9));
        }

        @Test
        void malformed_option(TestServer server) throws IOException {
            sendOption(server, NbdProtocol.OPT_LIST, 4);
        }

        @Test
        void contexts_without_structured_replies(TestServer server) throws IOException {
            sendOption(server, NbdProtocol.OPT_SET_META_CONTEXT, 8);
        }
    }

    @WithNbdServer(size = 4096, without = Degradation.NO_ZEROES)
    static class ViolatingCase extends Violations {}

    static class ForgivenCase extends Violations {
        @RegisterExtension
        static final NbdServerExtension SERVER =
                NbdServerExtension.memory(4096).without(Degradation.NO_ZEROES).forgiving();
    }

    @WithNbdServer(faults = "read,error=EINVAL")
    static class CorrectCase {
        @Test
        void unknown_option(TestServer server) throws IOException {
            sendOption(server, 9999, 4);
        }

        @Test
        void beyond_the_end(TestServer server) throws IOException {
            sendRequest(server, 0, NbdProtocol.CMD_READ, 1 << 20);
        }

        @Test
        void injected_error(TestServer server) throws IOException {
            sendRequest(server, 0, NbdProtocol.CMD_READ, 0);
        }
    }

    @Test
    void each_violation_fails_its_test() {
        List<Throwable> failures = InnerRun.of(ViolatingCase.class).failures();
        assertEquals(7, failures.size());
        failures.forEach(
                each -> assertTrue(String.valueOf(each.getMessage()).contains("broke the protocol"), "" + each));
    }

    @Test
    void a_forgiving_test_and_a_correct_client_pass() {
        assertEquals(new InnerRun(7, List.of()), InnerRun.of(ForgivenCase.class));
        assertEquals(new InnerRun(3, List.of()), InnerRun.of(CorrectCase.class));
    }
}
