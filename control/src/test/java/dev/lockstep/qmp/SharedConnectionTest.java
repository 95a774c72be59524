package dev.lockstep.qmp;

import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.nbd.Address;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.channels.ByteChannel;
import java.time.Duration;
import java.time.InstantSource;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import java.util.concurrent.Semaphore;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import tools.jackson.databind.node.ObjectNode;

class SharedConnectionTest {
    private static final Duration TIMEOUT = Duration.ofSeconds(30);

    private final Semaphore release = new Semaphore(0);
    private final QmpServer first = volume();
    private final QmpServer second = volume();
    private final Map<String, QmpServer> volumes = Map.of("a", first, "b", second);
    private QmpServer host = monitor();
    private Address address = Address.loopback();
    private SharedConnection shared = new SharedConnection(address);

    private static QmpServer monitor() {
        return new QmpServer(BuildVersion.qmpVersion(), InstantSource.system());
    }

    private QmpServer volume() {
        QmpServer volume = monitor();
        volume.register("echo", List.of(Parameter.optional("text", Parameter.Type.STRING)), (given, _) -> given);
        volume.register("wait", List.of(), (_, _) -> {
            release.acquire();
            return Json.object();
        });
        return volume;
    }

    @BeforeEach
    void start() throws IOException {
        listen();
        shared = new SharedConnection(address);
    }

    private void listen() throws IOException {
        host.offerVolumes(name -> {
            QmpServer volume = volumes.get(name);
            if (volume == null) {
                throw new QmpException("no such volume");
            }
            return volume;
        });
        address = host.listen(address);
    }

    @AfterEach
    void close() {
        shared.close();
        host.close();
    }

    private QmpClient connect(String volume) throws IOException, InterruptedException {
        return shared.connect(TIMEOUT, null, volume, new QmpClient.Listener() {});
    }

    private static void assertEchoes(QmpClient client, int characters) throws IOException, InterruptedException {
        ObjectNode arguments = Json.object().put("text", "x".repeat(characters));
        assertEquals(arguments, client.execute("echo", arguments, TIMEOUT));
    }

    @Test
    void the_volumes_of_one_connection_wait_fail_and_end_separately() throws Exception {
        try (QmpClient a = connect("a");
                QmpClient b = connect("b");
                ExecutorService background = Executors.newVirtualThreadPerTaskExecutor()) {
            assertEquals(1, host.connectionCount());
            Future<?> waiting = background.submit(() -> a.execute("wait", Json.object(), TIMEOUT));
            await().until(release::hasQueuedThreads);

            assertEchoes(b, 900_000);
            assertThrows(QmpException.class, () -> connect("c"));
            release.release();
            waiting.get();

            first.close();
            await().until(() -> !a.isOpen());
            assertEchoes(b, 1);
        }
        await().until(() -> second.connectionCount() == 0);
    }

    @Test
    void a_stream_carries_no_events() throws Exception {
        List<ObjectNode> events = new CopyOnWriteArrayList<>();
        try (QmpClient client = shared.connect(TIMEOUT, null, "a", new QmpClient.Listener() {
            @Override
            public void eventMessage(ObjectNode message) {
                events.add(message);
            }
        })) {
            assertEchoes(client, 1);
            first.event("STOP", Json.object());
            assertEchoes(client, 1);
            assertEquals(List.of(), events);
        }
    }

    @Test
    void a_retired_connection_ends_with_its_last_client() throws Exception {
        try (QmpClient before = connect("a")) {
            shared.retire();
            connect("b").close();
            assertEquals(2, host.connectionCount());
            assertEchoes(before, 1);
        }
        await().until(() -> host.connectionCount() == 1);
    }

    @Test
    void a_restarted_host_gets_a_new_connection() throws Exception {
        try (QmpClient before = connect("a")) {
            host.close();
            await().until(() -> !before.isOpen());
        }
        host = monitor();
        listen();

        try (QmpClient after = connect("a")) {
            assertTrue(after.isHost());
            assertEchoes(after, 1);
        }
    }

    @Test
    void an_invalid_frame_ends_only_its_connection() throws Exception {
        try (QmpClient client = connect("a");
                ByteChannel bad = QmpTunnel.open(address, null, SharedConnection.NAME, Json.object(), TIMEOUT)) {
            bad.write(ByteBuffer.allocate(8).putInt(1).putInt(Integer.MAX_VALUE).flip());

            assertFalse(bad.read(ByteBuffer.allocate(1)) > 0);
            assertEchoes(client, 1);
        }
    }
}
