package dev.lockstep.nbd.client;

import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.memory.MemoryDevice;
import dev.lockstep.nbd.Address;
import dev.lockstep.nbd.Export;
import dev.lockstep.nbd.Exports;
import dev.lockstep.nbd.NbdUri;
import dev.lockstep.nbd.server.NbdServer;
import dev.lockstep.nbd.server.ServerOptions;
import dev.lockstep.nbd.tls.ClientTls;
import dev.lockstep.nbd.tls.ServerTls;
import dev.lockstep.nbd.tls.TlsChannel;
import dev.lockstep.nbd.tls.TlsCredentials;
import dev.lockstep.nbd.tls.TlsCredentials.Endpoint;
import java.io.IOException;
import java.net.InetAddress;
import java.net.InetSocketAddress;
import java.nio.ByteBuffer;
import java.nio.channels.ServerSocketChannel;
import java.nio.channels.SocketChannel;
import java.nio.file.Path;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import java.util.concurrent.TimeUnit;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;

/// Tests the waits with a time limit, with which an event loop awaits a replicated write.
final class TimedReadTest {
    private static final long SHORT_NANOS = TimeUnit.MILLISECONDS.toNanos(1);
    private static final long LONG_NANOS = TimeUnit.SECONDS.toNanos(60);

    private static TlsCredentials key(Endpoint endpoint) {
        return TlsCredentials.pskKey(new byte[32], endpoint);
    }

    @Test
    void an_encrypted_link_returns_whole_records_and_waits_for_no_partial_one() throws Exception {
        try (ExecutorService threads = Executors.newSingleThreadExecutor();
                ServerSocketChannel listener =
                        ServerSocketChannel.open().bind(new InetSocketAddress(InetAddress.getLoopbackAddress(), 0));
                SocketChannel near = SocketChannel.open(listener.getLocalAddress());
                SocketChannel far = listener.accept()) {
            Future<TlsChannel> accepted = threads.submit(
                    () -> TlsChannel.handshake(far, key(Endpoint.SERVER).newEngine(null)));
            Link link = Link.encrypted(Link.of(near), key(Endpoint.CLIENT).newEngine(null));
            TlsChannel server = accepted.get();
            ByteBuffer target = ByteBuffer.allocate(64 << 10);
            assertTrue(link.hasTimeouts());
            assertEquals(0, link.readWithin(SHORT_NANOS, target));

            assertEquals(1000, server.write(ByteBuffer.allocate(1000)));
            await().pollInSameThread().until(() -> link.readWithin(SHORT_NANOS, target) > 0);
            assertEquals(1000, target.position());

            // The header of a record of 100 bytes.
            assertEquals(5, far.write(ByteBuffer.wrap(new byte[] {23, 3, 3, 0, 100})));
            assertEquals(0, link.readWithin(LONG_NANOS, target));
            far.shutdownOutput();
            await().pollInSameThread().until(() -> link.readWithin(SHORT_NANOS, target) < 0);
        }
    }

    @ParameterizedTest
    @CsvSource({"true, true", "true, false", "false, false"})
    void a_timed_wait_receives_its_reply(boolean tcp, boolean tls, @TempDir Path directory) throws IOException {
        ServerOptions serving = ServerOptions.DEFAULT.withTls(tls ? ServerTls.required(key(Endpoint.SERVER)) : null);
        try (NbdServer server = NbdServer.start(Exports.of(new Export("disk", new MemoryDevice(4096))), serving)) {
            Path socket = directory.resolve("socket");
            Address address = server.listen(tcp ? new Address.Tcp("127.0.0.1", 0) : new Address.Unix(socket));
            RemoteOptions options = RemoteOptions.of(
                            NbdUri.parse(tcp ? "nbd://" + address + "/disk" : "nbd+unix:///disk?socket=" + socket))
                    .withWaitersRead();
            try (RemoteDevice device =
                    RemoteDevice.open(tls ? options.withTls(ClientTls.required(key(Endpoint.CLIENT))) : options)) {
                for (int count = 0; count < 20; count++) {
                    assertTrue(device.startWrite(0, ByteBuffer.allocate(4096), WriteFlag.NONE)
                            .succeedsWithin(LONG_NANOS));
                }
            }
        }
    }
}
