package dev.lockstep.nbd.server;

import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.NeedsPeers;
import dev.lockstep.block.Slow;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.filter.FilterDevice;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.memory.MemoryDevice;
import dev.lockstep.nbd.Address;
import dev.lockstep.nbd.Export;
import dev.lockstep.nbd.Exports;
import dev.lockstep.nbd.NbdProtocol;
import dev.lockstep.nbd.Option;
import dev.lockstep.nbd.conformance.Covers;
import dev.lockstep.nbd.server.transmission.Allowance;
import dev.lockstep.nbd.tls.ServerTls;
import dev.lockstep.nbd.tls.TlsCredentials.Endpoint;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.charset.StandardCharsets;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import java.util.Set;
import java.util.TreeSet;
import java.util.concurrent.ConcurrentSkipListSet;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.Future;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.EnumSource;

/// Tests server shutdown as seen by a busy client, which must be able to resend exactly the requests that were not
/// executed.
class ClosingTest extends TlsServing {
    private static final int BLOCK = 4 << 10;

    /// More than a connection's quota, so that some requests are read from the socket but not started.
    private static final int REQUESTS = 2 * Allowance.CONNECTION_REQUESTS_MAX;

    private final BusyDevice device = new BusyDevice();

    /// How clients reach the server.
    enum Transport {
        TCP,
        UNIX,
        CERTIFICATES,
        KEYS
    }

    /// Starts every request but completes none until it is released.
    private static final class BusyDevice extends FilterDevice {
        final Set<Long> begun = new ConcurrentSkipListSet<>();
        final CountDownLatch released = new CountDownLatch(1);

        BusyDevice() {
            super(new MemoryDevice("busy", (long) REQUESTS * BLOCK));
        }

        @Override
        public String description() {
            return "busy device";
        }

        @Override
        public void read(long offset, ByteBuffer target) throws BlockException {
            work(offset);
            child.read(offset, target);
        }

        @Override
        public void write(long offset, ByteBuffer source, Set<WriteFlag> flags) throws BlockException {
            work(offset);
            child.write(offset, source, flags);
        }

        @Override
        public boolean readNow(long offset, ByteBuffer target) {
            return false;
        }

        @Override
        public boolean writeNow(long offset, ByteBuffer source) {
            return false;
        }

        private void work(long offset) throws BlockException {
            begun.add(offset / BLOCK);
            try {
                released.await();
            } catch (InterruptedException e) {
                throw new BlockException(BlockException.Kind.GONE, "interrupted", e);
            }
        }
    }

    /// The server's stop would otherwise wait for ever after a failed test.
    @AfterEach
    void releaseDevice() {
        device.released.countDown();
    }

    private void serve(Address where, ServerOptions options) throws IOException {
        server.close();
        server = NbdServer.start(Exports.of(new Export("disk", new Gate(device))), options);
        address = server.listen(where);
    }

    private RawClient connect(Transport transport) throws IOException {
        boolean tls = transport == Transport.CERTIFICATES || transport == Transport.KEYS;
        ServerOptions options = ServerOptions.DEFAULT
                .withHandshakeDeadline(LONG)
                .withTls(tls ? ServerTls.required(credentials(transport == Transport.KEYS, Endpoint.SERVER)) : null);
        serve(
                transport == Transport.UNIX ? new Address.Unix(pki.resolve("closing.sock")) : Address.loopback(),
                options);
        RawClient client = tls
                ? encrypted(transport == Transport.KEYS)
                : RawClient.connect(address).flags(3);
        client.ask(new Option.Go("disk", List.of()));
        return client;
    }

    @ParameterizedTest
    @EnumSource
    @Covers({"shutdown.in-flight", "shutdown.refused"})
    void exactly_the_started_requests_are_answered_and_then_the_stream_ends(Transport transport) throws Exception {
        Future<?> closing;
        try (RawClient client = connect(transport)) {
            Future<?> _ = threads.submit(() -> ask(client));
            await().until(() -> device.begun.size() > 100);
            closing = threads.submit(server::close);
            await().until(() -> server.addresses().isEmpty());
            device.released.countDown();
            Set<Long> answered = new TreeSet<>();
            while (client.simpleReplyOrEnd() instanceof RawClient.Simple(int error, long cookie)) {
                assertEquals(0, error);
                assertTrue(answered.add(cookie));
                if (cookie % 2 == 0) {
                    client.receive(BLOCK);
                }
            }
            assertEquals(device.begun, answered);
        }
        closing.get();
    }

    /// The client's next request is sent while the last reply is in transit.
    @Test
    void a_client_that_sends_one_more_request_gets_eof_and_no_reset() throws Exception {
        try (RawClient client = connect(Transport.UNIX)) {
            client.write(1, 0, new byte[BLOCK]);
            await().until(() -> device.begun.size() == 1);
            // The listeners close first, so only the wait shows that the connection has been asked to finish.
            Thread closing = Thread.ofPlatform().start(server::finishConnections);
            await().until(() -> Arrays.toString(closing.getStackTrace()).contains("awaitEnd"));
            device.released.countDown();
            assertEquals(new RawClient.Simple(0, 1), client.simpleReplyOrEnd());
            assertNull(client.simpleReplyOrEnd());
            client.request(NbdProtocol.CMD_FLUSH, 2, 0, 0);
        }
    }

    /// QEMU keeps 16 requests in flight: each reply triggers the next request.
    @Test
    @NeedsPeers
    void a_restart_under_load_loses_no_qemu_write() throws Exception {
        Address socket = new Address.Unix(pki.resolve("restart.sock"));
        List<String> command = new ArrayList<>(List.of("qemu-io", "--image-opts"));
        command.add("driver=nbd,server.type=unix,server.path=%s,export=disk,reconnect-delay=60"
                .formatted(pki.resolve("restart.sock")));
        for (int index = 0; index < 64; index++) {
            String write = "aio_write -P %d %d %d".formatted(index + 1, index * BLOCK, BLOCK);
            command.addAll(List.of("-c", write));
        }
        command.addAll(List.of("-c", "aio_flush"));
        serve(socket, ServerOptions.DEFAULT);
        Process qemu = new ProcessBuilder(command).redirectErrorStream(true).start();
        await().until(() -> device.begun.size() == 16);
        Future<?> closing = threads.submit(server::close);
        await().until(() -> server.addresses().isEmpty());
        device.released.countDown();
        closing.get();
        serve(socket, ServerOptions.DEFAULT);
        String output = new String(qemu.getInputStream().readAllBytes(), StandardCharsets.UTF_8);
        assertEquals(0, qemu.waitFor(), output);
        assertFalse(output.contains("failed"), output);
        ByteBuffer written = ByteBuffer.allocate(1);
        for (int index = 0; index < 64; index++) {
            device.read((long) index * BLOCK, written.clear());
            assertEquals(index + 1, written.get(0));
        }
    }

    /// Such a client would otherwise delay a restart of the server.
    @Test
    @Slow
    void a_client_that_reads_nothing_is_dropped_after_a_timeout() throws Exception {
        device.released.countDown();
        try (RawClient client = connect(Transport.TCP)) {
            for (int index = 0; index < 40; index++) {
                client.request(NbdProtocol.CMD_READ, index, 0, 1 << 20);
            }
            await().until(() -> server.heldBytes().get() > 0);
            server.close();
            assertEquals(List.of(), server.connections());
        }
    }

    /// Alternates reads and writes as fast as the server accepts them.
    private static Void ask(RawClient client) throws IOException {
        try {
            for (long index = 0; index < REQUESTS; index++) {
                if (index % 2 == 0) {
                    client.request(NbdProtocol.CMD_READ, index, index * BLOCK, BLOCK);
                } else {
                    client.write(index, index * BLOCK, new byte[BLOCK]);
                }
            }
        } catch (IOException _) {
            // The client closed the connection after reading EOF.
        }
        return null;
    }
}
