package dev.lockstep.qmp;

import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.nbd.Address;
import java.io.IOException;
import java.io.UncheckedIOException;
import java.net.InetAddress;
import java.net.ServerSocket;
import java.net.SocketTimeoutException;
import java.nio.ByteBuffer;
import java.nio.channels.ServerSocketChannel;
import java.nio.channels.SocketChannel;
import java.nio.charset.StandardCharsets;
import java.nio.file.Path;
import java.time.Duration;
import java.time.InstantSource;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.atomic.AtomicInteger;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

class QmpClientTest {
    private static final Duration TIMEOUT = Duration.ofMinutes(1);

    @TempDir
    Path directory;

    private final CountDownLatch mayEnd = new CountDownLatch(1);
    private final AtomicInteger gone = new AtomicInteger();
    private final List<Event> events = new CopyOnWriteArrayList<>();
    private final List<IOException> losses = new CopyOnWriteArrayList<>();
    private QmpServer server;
    private Address address;

    private final QmpClient.Listener listener = new QmpClient.Listener() {
        @Override
        public void event(Event event) {
            events.add(event);
        }

        @Override
        public void lost(IOException cause) {
            losses.add(cause);
        }
    };

    @BeforeEach
    void start() throws IOException {
        server = new QmpServer(new QmpServer.Version(1, 2, 3), InstantSource.system());
        server.register("twice", List.of(Parameter.required("n", Parameter.Type.INTEGER)), (arguments, caller) -> {
            caller.whenGone(gone::incrementAndGet);
            return Json.object().put("n", 2 * arguments.get("n").longValue());
        });
        server.register("slow", List.of(), (_, _) -> {
            mayEnd.await();
            return Json.object();
        });
        server.register("hang-up", List.of(), (_, caller) -> {
            caller.disconnect();
            return Json.object();
        });
        address = server.listen(new Address.Unix(directory.resolve("mon")));
    }

    @AfterEach
    void stop() {
        mayEnd.countDown();
        server.close();
    }

    @Test
    void each_of_many_threads_gets_its_own_reply() throws Exception {
        try (QmpClient client = QmpClient.connect(address, TIMEOUT, listener)) {
            List<Thread> threads = new ArrayList<>();
            AtomicInteger right = new AtomicInteger();
            for (int number = 0; number < 200; number++) {
                int n = number;
                threads.add(Thread.ofVirtual().start(() -> {
                    if (twice(client, n) == 2L * n) {
                        right.incrementAndGet();
                    }
                }));
            }
            for (Thread thread : threads) {
                thread.join();
            }
            assertEquals(200, right.get());
        }
        assertEquals(List.of(), losses);
        await().untilAsserted(() -> assertEquals(200, gone.get()));
    }

    @Test
    void an_event_with_a_value_of_the_wrong_type_ends_the_connection() throws Exception {
        QmpClient.Listener counting = new QmpClient.Listener() {
            @Override
            public void event(Event event) {
                gone.addAndGet(event.data().path("n").asInt());
            }

            @Override
            public void lost(IOException cause) {
                losses.add(cause);
            }
        };
        try (QmpClient _ = QmpClient.connect(address, TIMEOUT, counting)) {
            server.event("COUNT", Json.object().put("n", "many"));
            await().until(() -> losses.toString().contains("invalid event"));
        }
    }

    @Test
    void an_error_reply_has_its_class_and_the_connection_stays_usable() throws Exception {
        try (QmpClient client = QmpClient.connect(address, TIMEOUT, listener)) {
            QmpException unknown =
                    assertThrows(QmpException.class, () -> client.execute("nothing", Json.object(), TIMEOUT));
            assertEquals(ErrorClass.COMMAND_NOT_FOUND, unknown.errorClass());
            assertTrue(unknown.description().contains(address + " has no command 'nothing'"));
            assertEquals(8, twice(client, 4));
        }
    }

    @Test
    void a_late_reply_times_out_and_is_dropped() throws Exception {
        try (QmpClient client = QmpClient.connect(address, TIMEOUT, listener)) {
            assertThrows(
                    SocketTimeoutException.class, () -> client.execute("slow", Json.object(), Duration.ofMillis(50)));
            mayEnd.countDown();
            assertEquals(6, twice(client, 3));
        }
    }

    @Test
    void events_arrive_in_order() throws Exception {
        try (QmpClient client = QmpClient.connect(address, TIMEOUT, listener)) {
            for (int number = 0; number < 50; number++) {
                server.event("E", Json.object().put("n", number));
            }
            await().until(() -> events.size() == 50);
            for (int number = 0; number < 50; number++) {
                assertEquals(number, events.get(number).data().get("n").asInt());
            }
            assertTrue(client.isOpen());
        }
    }

    @Test
    void connection_loss_is_reported_immediately_to_the_listener_and_to_pending_calls() throws Exception {
        QmpClient client = QmpClient.connect(address, TIMEOUT, listener);
        IOException lost =
                assertThrows(IOException.class, () -> client.execute("hang-up", Json.object(), Duration.ofMinutes(5)));
        assertTrue(lost.toString().contains("was lost"), lost::toString);
        await().until(() -> losses.size() == 1);
        assertFalse(client.isOpen());
        assertThrows(IOException.class, () -> client.execute("slow", Json.object(), TIMEOUT));
        client.close();
        assertEquals(1, losses.size());
    }

    @Test
    void closing_fails_pending_calls_and_reports_no_connection_loss() throws Exception {
        QmpClient client = QmpClient.connect(address, TIMEOUT, listener);
        CountDownLatch failed = new CountDownLatch(1);
        Thread.ofVirtual().start(() -> {
            assertThrows(IOException.class, () -> client.execute("slow", Json.object(), TIMEOUT));
            failed.countDown();
        });
        assertEquals(2, twice(QmpClient.connect(address, TIMEOUT, listener), 1));
        client.close();
        failed.await();
        assertEquals(List.of(), losses);
    }

    @Test
    void a_peer_without_a_qmp_greeting_is_rejected() throws Exception {
        Address.Unix endpoint = new Address.Unix(directory.resolve("other"));
        try (ServerSocketChannel other = endpoint.openServerSocket()) {
            other.bind(endpoint.socketAddress());
            Thread.ofVirtual().start(() -> greet(other, "{\"hello\": 1}\r\n"));
            IOException refused = assertThrows(IOException.class, () -> QmpClient.connect(endpoint, TIMEOUT, listener));
            assertTrue(refused.toString().contains("did not send a QMP greeting"), refused::toString);
            Thread.ofVirtual().start(() -> greet(other, "220 mail\r\n"));
            refused = assertThrows(IOException.class, () -> QmpClient.connect(endpoint, TIMEOUT, listener));
            assertTrue(refused.toString().contains("JSON object"), refused::toString);
            Thread.ofVirtual().start(() -> greet(other, "NBDMAGIC\0\0"));
            refused = assertThrows(IOException.class, () -> QmpClient.connect(endpoint, TIMEOUT, listener));
            assertTrue(refused.toString().contains("not a monitor"), refused::toString);
        }
    }

    @Test
    void a_silent_tcp_server_is_reported_as_possibly_expecting_tls() throws Exception {
        try (ServerSocket silent = new ServerSocket(0, 1, InetAddress.getLoopbackAddress())) {
            Address endpoint = Address.parse("127.0.0.1:" + silent.getLocalPort());
            IOException refused = assertThrows(
                    SocketTimeoutException.class, () -> QmpClient.connect(endpoint, Duration.ofMillis(50), listener));
            assertTrue(refused.toString().contains("it is very busy, or expects TLS"), refused::toString);
        }
    }

    @Test
    void an_absent_server_is_reported_in_one_sentence() {
        Address nowhere = new Address.Unix(directory.resolve("nowhere"));
        IOException refused = assertThrows(IOException.class, () -> QmpClient.connect(nowhere, TIMEOUT, listener));
        assertTrue(refused.toString().contains("cannot connect to unix:"), refused::toString);
    }

    private static void greet(ServerSocketChannel other, String text) {
        try {
            SocketChannel accepted = other.accept();
            accepted.write(ByteBuffer.wrap(text.getBytes(StandardCharsets.US_ASCII)));
        } catch (IOException e) {
            throw new UncheckedIOException(e);
        }
    }

    private static long twice(QmpClient client, int n) {
        try {
            return client.execute("twice", Json.object().put("n", n), TIMEOUT)
                    .get("n")
                    .asLong();
        } catch (IOException | InterruptedException e) {
            return -1;
        }
    }
}
