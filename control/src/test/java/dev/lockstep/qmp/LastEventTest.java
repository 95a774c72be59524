package dev.lockstep.qmp;

import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertNotNull;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.Slow;
import dev.lockstep.nbd.Address;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.channels.ByteChannel;
import java.nio.channels.ServerSocketChannel;
import java.nio.channels.SocketChannel;
import java.nio.charset.StandardCharsets;
import java.nio.file.Path;
import java.time.Duration;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

/// Tests that what a peer sent before it closed the connection is delivered before the loss is reported.
class LastEventTest {
    private static final Duration TIMEOUT = Duration.ofMinutes(1);
    private static final String SHUTDOWN = "{\"event\":\"SHUTDOWN\"}";

    @TempDir
    Path directory;

    private final ExecutorService executor = Executors.newVirtualThreadPerTaskExecutor();
    private final List<String> received = new CopyOnWriteArrayList<>();
    private final CompletableFuture<Boolean> mayRead = new CompletableFuture<>();
    private final CompletableFuture<Thread> failedWriter = new CompletableFuture<>();
    private Address address;
    private SocketChannel peer;
    private ObservedChannel channel;

    /// The client's socket, which reports the thread whose write has failed.
    private final class ObservedChannel implements ByteChannel {
        private final SocketChannel socket;

        ObservedChannel(SocketChannel socket) {
            this.socket = socket;
        }

        @Override
        public int read(ByteBuffer target) throws IOException {
            return socket.read(target);
        }

        @Override
        public int write(ByteBuffer source) throws IOException {
            try {
                return socket.write(source);
            } catch (IOException e) {
                failedWriter.complete(Thread.currentThread());
                throw e;
            }
        }

        @Override
        public boolean isOpen() {
            return socket.isOpen();
        }

        @Override
        public void close() throws IOException {
            socket.close();
        }
    }

    /// Blocks the client's reading thread in the event `STOP`, until `mayRead` completes.
    private final class Recorder implements QmpClient.Listener {
        @Override
        public void event(Event event) {
            received.add(event.name());
            if (event.name().equals("STOP")) {
                mayRead.join();
            }
        }

        @Override
        public void lost(IOException cause) {
            received.add("lost");
        }
    }

    @BeforeEach
    void connect() throws IOException {
        address = new Address.Unix(directory.resolve("mon"));
        try (ServerSocketChannel listener = address.openServerSocket().bind(address.socketAddress())) {
            channel = new ObservedChannel(SocketChannel.open(address.socketAddress()));
            peer = listener.accept();
        }
    }

    @AfterEach
    void close() throws IOException {
        mayRead.complete(true);
        peer.close();
        channel.close();
        executor.close();
    }

    @Test
    void a_failed_write_does_not_discard_the_last_event() throws Exception {
        QmpClient client = negotiate();
        blockReader();
        send(SHUTDOWN);
        peer.close();
        Future<?> first = ping(client);
        awaitFailedWrite();
        Future<?> second = ping(client);
        assertTrue(client.isOpen());

        mayRead.complete(true);
        assertLost(first);
        assertLost(second);
        await().untilAsserted(() -> assertEquals(List.of("STOP", "SHUTDOWN", "lost"), received));
    }

    /// A Unix socket that is closed with unread data fails the other end's read with `ECONNRESET`.
    @Test
    void a_reset_does_not_discard_the_last_event() throws Exception {
        QmpClient client = negotiate();
        blockReader();
        Future<?> call = ping(client);
        assertEquals(1, peer.read(ByteBuffer.allocate(1)));
        send(SHUTDOWN);
        peer.close();

        mayRead.complete(true);
        assertLost(call);
        await().untilAsserted(() -> assertEquals(List.of("STOP", "SHUTDOWN", "lost"), received));
    }

    @Test
    @Slow
    void a_peer_that_closes_only_its_input_is_lost() throws Exception {
        QmpClient client = negotiate();
        peer.shutdownInput();
        assertLost(ping(client));
        assertFalse(client.isOpen());
    }

    @Test
    void a_failed_write_does_not_discard_the_last_frame_of_a_shared_connection() throws Exception {
        Multiplexer shared = new Multiplexer(channel);
        peer.write(ByteBuffer.allocate(9).putInt(1).putInt(1).put((byte) 7).flip());
        peer.close();
        ByteChannel stream = shared.open();
        assertNotNull(stream);
        awaitFailedWrite();
        assertThrows(IOException.class, () -> stream.write(ByteBuffer.allocate(1)));

        shared.receive(null);
        ByteBuffer data = ByteBuffer.allocate(2);
        assertEquals(1, stream.read(data));
        assertEquals(7, data.get(0));
        assertEquals(-1, stream.read(data));
    }

    private QmpClient negotiate() throws Exception {
        Future<QmpClient> client =
                executor.submit(() -> QmpClient.negotiate(address, channel, TIMEOUT, false, null, new Recorder()));
        send("{\"QMP\":{}}");
        assertNotNull(new JsonStream(peer, 1024, false).next());
        send("{\"return\":{},\"id\":1}");
        return client.get();
    }

    private void send(String message) throws IOException {
        peer.write(StandardCharsets.US_ASCII.encode(message));
    }

    private void blockReader() throws IOException {
        send("{\"event\":\"STOP\"}");
        await().until(() -> received.contains("STOP"));
    }

    private Future<?> ping(QmpClient client) {
        return executor.submit(() -> client.execute("query-status", Json.object(), TIMEOUT));
    }

    /// Waits until the writing thread has handled its failure: it has ended, or waits for the reading thread.
    private void awaitFailedWrite() {
        Thread writer = failedWriter.join();
        await().until(() -> !writer.isAlive() || writer.getState() == Thread.State.TIMED_WAITING);
    }

    private static void assertLost(Future<?> call) {
        String failure = assertThrows(ExecutionException.class, call::get).toString();
        assertTrue(failure.contains("was lost"), failure);
    }
}
