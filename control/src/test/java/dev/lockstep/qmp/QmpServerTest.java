package dev.lockstep.qmp;

import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.Rounds;
import dev.lockstep.block.Seeds;
import dev.lockstep.block.Slow;
import dev.lockstep.nbd.Address;
import java.io.IOException;
import java.nio.channels.SocketChannel;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.time.Instant;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import java.util.Random;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.LinkedBlockingQueue;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.api.parallel.Isolated;
import tools.jackson.databind.JsonNode;

/// It runs alone, because a process that another class starts has a copy of each listening socket for a moment, and
/// because another class may be given a port that has just become free.
@Isolated
class QmpServerTest {
    private static final Instant NOW = Instant.ofEpochSecond(1_700_000_000L, 123_456_789);

    @TempDir
    Path directory;

    private final CountDownLatch slowMayEnd = new CountDownLatch(1);
    private QmpServer server;
    private Address address;

    @BeforeEach
    void start() throws IOException {
        server = new QmpServer(new QmpServer.Version(1, 2, 3), () -> NOW);
        server.register(
                "echo",
                List.of(
                        Parameter.required("text", Parameter.Type.STRING),
                        Parameter.optional("times", Parameter.Type.INTEGER),
                        Parameter.optional("loud", Parameter.Type.BOOLEAN)),
                (arguments, _) -> arguments);
        server.register("slow", List.of(), (_, _) -> {
            slowMayEnd.await();
            return Json.object();
        });
        server.register(
                "big", List.of(), (_, _) -> Json.object().put("text", "x".repeat(MessageWriter.QUEUED_BYTES_MAX / 4)));
        server.register("fail", List.of(), (_, _) -> {
            throw new QmpException(ErrorClass.DEVICE_NOT_FOUND, "no such disk");
        });
        server.register("bug", List.of(), (_, _) -> {
            throw new IllegalStateException("oops");
        });
        address = server.listen(new Address.Unix(directory.resolve("mon")));
    }

    @AfterEach
    void stop() {
        slowMayEnd.countDown();
        server.close();
    }

    @Test
    void a_client_that_arrives_during_the_close_is_disconnected() throws IOException {
        try (SocketChannel late = SocketChannel.open(address.socketAddress())) {
            server.close();
            server.serve(late, "late client");
            assertFalse(late.isOpen());
        }
    }

    @Test
    void a_running_command_can_tell_a_client_that_has_left_from_one_that_only_waits() throws Exception {
        BlockingQueue<Caller> callers = new LinkedBlockingQueue<>();
        server.register("long", List.of(), (_, caller) -> {
            callers.add(caller);
            slowMayEnd.await();
            return Json.object();
        });
        Caller caller;
        try (SocketChannel client = SocketChannel.open(address.socketAddress())) {
            client.write(StandardCharsets.UTF_8.encode("{\"execute\":\"qmp_capabilities\"}{\"execute\":\"long\"}"));
            client.shutdownOutput();
            caller = callers.take();
            assertFalse(caller.hasLeft());
        }
        assertTrue(caller.hasLeft());
    }

    @Test
    void the_greeting_contains_the_version_and_capabilities() throws IOException {
        try (RawClient client = new RawClient(address)) {
            assertEquals(
                    "{\"QMP\":{\"version\":{\"qemu\":{\"major\":1,\"minor\":2,\"micro\":3},"
                            + "\"package\":\"lockstep\"},\"capabilities\":[]}}",
                    client.greeting.toString());
        }
    }

    @Test
    void before_the_negotiation_every_other_command_is_unknown() throws IOException {
        try (RawClient client = new RawClient(address)) {
            assertTrue(client.refusal("{'execute':'echo'}").startsWith("CommandNotFound: "));
            assertTrue(client.refusal("{'execute':'qmp_capabilities','arguments':{'enable':['oob']}}")
                    .startsWith("GenericError: "));
            server.event("LOST", Json.object());
            assertEquals(
                    "{\"return\":{}}",
                    client.ask("{'execute':'qmp_capabilities'}").toString());
            assertTrue(client.refusal("{'execute':'qmp_capabilities'}").startsWith("CommandNotFound: "));
        }
    }

    @Test
    void a_command_that_ends_the_server_is_answered() throws IOException {
        server.register("quit", List.of(), (_, _) -> {
            Thread closing = Thread.ofPlatform().start(server::close);
            await().until(() -> !closing.isAlive() || closing.getState() == Thread.State.TIMED_WAITING);
            return Json.object();
        });
        try (RawClient client = RawClient.negotiated(address)) {
            assertEquals("{\"return\":{}}", client.ask("{'execute':'quit'}").toString());
        }
    }

    @Test
    void any_id_is_echoed_even_in_an_error_reply() throws IOException {
        try (RawClient client = RawClient.negotiated(address)) {
            for (String id : List.of("7", "\"a\"", "null", "[1,{\"b\":2}]", "1.5")) {
                JsonNode reply = client.ask("{\"execute\":\"fail\",\"id\":%s}".formatted(id));
                assertEquals(id, reply.get("id").toString());
                assertEquals("DeviceNotFound", reply.at("/error/class").asString());
            }
        }
    }

    @Test
    void an_invalid_request_is_rejected_before_the_command_runs() throws IOException {
        try (RawClient client = RawClient.negotiated(address)) {
            assertEquals("GenericError: QMP input must be a JSON object", client.refusal("[1, 2]"));
            assertEquals("GenericError: QMP input must be a JSON object", client.refusal("42 "));
            assertEquals("GenericError: QMP input lacks member 'execute'", client.refusal("{'id':1}"));
            assertEquals("GenericError: QMP input member 'execute' must be a string", client.refusal("{'execute': 1}"));
            assertEquals(
                    "GenericError: QMP input member 'arguments' must be an object",
                    client.refusal("{'execute':'echo','arguments':[]}"));
            assertEquals(
                    "GenericError: QMP input member 'exec-oob' is unexpected", client.refusal("{'exec-oob':'echo'}"));
            assertEquals(
                    "CommandNotFound: The command nonsense has not been found",
                    client.refusal("{'execute':'nonsense'}"));
            assertEquals("GenericError: Parameter 'text' is missing", client.refusal("{'execute':'echo'}"));
            assertEquals(
                    "GenericError: Parameter 'x' is unexpected",
                    client.refusal("{'execute':'echo','arguments':{'text':'a','x':1}}"));
            assertEquals(
                    "GenericError: Invalid parameter type for 'text', expected: string",
                    client.refusal("{'execute':'echo','arguments':{'text':1}}"));
            assertEquals(
                    "GenericError: Invalid parameter type for 'times', expected: integer",
                    client.refusal("{'execute':'echo','arguments':{'text':'a','times':1.5}}"));
            assertEquals(
                    "GenericError: Invalid parameter type for 'loud', expected: boolean",
                    client.refusal("{'execute':'echo','arguments':{'text':'a','loud':null}}"));
        }
    }

    @Test
    void garbage_gets_an_error_and_a_control_character_resets_the_parser() throws IOException {
        try (RawClient client = RawClient.negotiated(address)) {
            assertTrue(client.refusal("{ \"execute\": }").startsWith("GenericError: JSON parse"));
            assertTrue(client.refusal("{'a': @ 1 }\n").startsWith("GenericError: JSON parse"));
            assertTrue(client.refusal("]]]]]]]]]]]\n").startsWith("GenericError: JSON parse"));
            assertEquals(
                    "GenericError: JSON parse error, Duplicate Object property \"a\"",
                    client.refusal("{'a': 1, 'a': 2}"));
            assertTrue(client.refusal("garbage ").startsWith("GenericError: JSON parse"));
            assertTrue(client.refusal("{'open': \"no end\n").startsWith("GenericError: JSON"));
            client.send("{'open': [[[ 'no end");
            assertTrue(client.refusal("\u0001").startsWith("GenericError: JSON parse"));
            client.send("{'open': [[[ 'no end");
            client.send(new byte[] {(byte) 0xff});
            assertEquals("GenericError", client.next().at("/error/class").asString());
            assertEchoes(client);
        }
    }

    @Test
    void deep_nesting_is_refused_without_harm() throws IOException {
        try (RawClient client = RawClient.negotiated(address)) {
            assertTrue(client.refusal("[".repeat(100_000) + "\n").contains("nested deeper"));
            assertEchoes(client);
        }
    }

    @Test
    void a_command_longer_than_the_limit_ends_the_connection() throws IOException {
        try (RawClient client = RawClient.negotiated(address)) {
            byte[] quote = "{'execute': '".getBytes(StandardCharsets.US_ASCII);
            client.send(quote);
            byte[] block = "x".repeat(64 << 10).getBytes(StandardCharsets.US_ASCII);
            assertThrows(IOException.class, () -> {
                for (int sent = 0; sent < 64; sent++) {
                    client.send(block);
                }
                client.next();
                client.next();
            });
        }
    }

    @Test
    void commands_are_parsed_however_the_input_is_split() throws IOException {
        long seed = Seeds.get();
        System.out.println("-Dlockstep.seed=" + seed);
        Random random = new Random(seed);
        try (RawClient client = RawClient.negotiated(address)) {
            StringBuilder stream = new StringBuilder();
            int count = 200;
            for (int number = 0; number < count; number++) {
                stream.append("{\"execute\":\"echo\",\"arguments\":{\"text\":\"\\\"}{[\u00e4\u20ac%d\"},\"id\":%d}"
                        .formatted(number, number));
                stream.append(random.nextBoolean() ? "" : "\r\n ");
            }
            byte[] bytes = stream.toString().getBytes(StandardCharsets.UTF_8);
            int at = 0;
            while (at < bytes.length) {
                int length = Math.min(bytes.length - at, 1 + random.nextInt(100));
                client.send(Arrays.copyOfRange(bytes, at, at + length));
                at += length;
            }
            for (int number = 0; number < count; number++) {
                JsonNode reply = client.next();
                assertEquals(number, reply.get("id").asInt());
                assertEquals(
                        "\"}{[\u00e4\u20ac" + number, reply.at("/return/text").stringValue(null));
            }
        }
    }

    @Test
    void a_slow_command_does_not_delay_other_clients() throws IOException {
        try (RawClient slow = RawClient.negotiated(address);
                RawClient fast = RawClient.negotiated(address)) {
            slow.send("{'execute':'slow','id':1}{'execute':'echo','arguments':{'text':'b'}}");
            for (int round = 0; round < 100; round++) {
                assertEchoes(fast);
            }
            slowMayEnd.countDown();
            assertEquals(1, slow.next().get("id").asInt());
            assertEquals("b", slow.next().at("/return/text").asString());
        }
    }

    @Test
    void a_bug_in_a_command_is_an_error_reply() throws IOException {
        try (RawClient client = RawClient.negotiated(address)) {
            assertTrue(client.refusal("{'execute':'bug'}").contains("oops"));
            assertEchoes(client);
        }
    }

    @Test
    void events_carry_their_time_and_reach_every_client() throws IOException {
        try (RawClient one = RawClient.negotiated(address);
                RawClient two = RawClient.negotiated(address)) {
            server.event("THING", Json.object().put("n", 1));
            server.event("BARE", Json.object());
            for (RawClient client : List.of(one, two)) {
                assertEquals(
                        "{\"timestamp\":{\"seconds\":1700000000,\"microseconds\":123456},"
                                + "\"event\":\"THING\",\"data\":{\"n\":1}}",
                        client.next().toString());
                assertFalse(client.next().has("data"));
            }
        }
    }

    @Slow
    @Test
    void similar_events_are_limited_to_one_per_second_and_the_last_is_kept() throws IOException {
        EventLimiter limiter = new EventLimiter(server);
        try (RawClient client = RawClient.negotiated(address)) {
            for (int number = 0; number < 10; number++) {
                limiter.send("BAD", "node0", Json.object().put("n", number));
            }
            limiter.send("BAD", "node1", Json.object().put("n", 100));
            assertEquals(0, client.next().at("/data/n").asInt());
            assertEquals(100, client.next().at("/data/n").asInt());
            assertEquals(9, client.next().at("/data/n").asInt());
        }
    }

    @Test
    void a_client_that_reads_no_events_is_dropped_and_the_others_are_not() throws IOException {
        try (RawClient nonReading = RawClient.negotiated(address);
                RawClient client = RawClient.negotiated(address)) {
            String text = "y".repeat(32 << 10);
            for (int number = 0; number < 100; number++) {
                server.event("NOISE", Json.object().put("text", text));
                client.next();
            }
            await().until(() -> server.connectionCount() == 1);
            assertEchoes(client);
            assertTrue(nonReading.channel.isOpen());
        }
    }

    @Test
    @Slow
    void a_client_that_reads_no_replies_gets_backpressure_until_it_is_dropped() throws IOException {
        try (RawClient nonReading = RawClient.negotiated(address);
                RawClient client = RawClient.negotiated(address)) {
            for (int number = 0; number < 20; number++) {
                nonReading.send("{'execute':'big'}");
            }
            assertEchoes(client);
            await().atMost(Duration.ofMinutes(1)).until(() -> server.connectionCount() == 1);
        }
    }

    @Test
    void clients_beyond_the_limit_are_disconnected() throws IOException {
        List<RawClient> clients = new ArrayList<>();
        try {
            for (int number = 0; number < QmpServer.CONNECTIONS_MAX; number++) {
                clients.add(RawClient.negotiated(address));
            }
            assertThrows(IOException.class, () -> new RawClient(address));
            clients.removeLast().close();
            await().until(() -> server.connectionCount() < QmpServer.CONNECTIONS_MAX);
            clients.add(RawClient.negotiated(address));
        } finally {
            for (RawClient client : clients) {
                client.close();
            }
        }
    }

    @Test
    void idle_connections_do_not_lock_out_other_clients() throws IOException {
        List<RawClient> silent = new ArrayList<>();
        try (RawClient first = RawClient.negotiated(address)) {
            for (int number = 0; number < 3 * QmpServer.CONNECTIONS_MAX; number++) {
                silent.add(new RawClient(address));
            }
            assertEchoes(first);
            try (RawClient late = RawClient.negotiated(address)) {
                assertEchoes(late);
            }
            assertTrue(server.connectionCount() <= QmpServer.CONNECTIONS_MAX);
        } finally {
            for (RawClient client : silent) {
                client.close();
            }
        }
    }

    @Test
    void a_stale_socket_is_replaced_and_no_other_file_is_removed() throws IOException {
        Path leftover = directory.resolve("left");
        Address.Unix endpoint = new Address.Unix(leftover);
        endpoint.openServerSocket().bind(endpoint.socketAddress()).close();
        assertTrue(Files.exists(leftover));
        server.listen(endpoint);
        try (RawClient client = RawClient.negotiated(endpoint)) {
            assertEchoes(client);
        }
        IOException taken = assertThrows(IOException.class, () -> server.listen(endpoint));
        assertTrue(taken.toString().contains("another program is listening on it"), taken::toString);
        Path disk = Files.writeString(directory.resolve("disk.raw"), "precious");
        assertThrows(IOException.class, () -> server.listen(new Address.Unix(disk)));
        server.close();
        assertFalse(Files.exists(leftover));
        assertEquals("precious", Files.readString(disk));
    }

    @Test
    void tcp_and_a_unix_socket_are_served_together() throws IOException {
        Address tcp = server.listen(Address.parse("127.0.0.1:0"));
        try (RawClient client = RawClient.negotiated(tcp)) {
            assertEchoes(client);
            List<String> names = new ArrayList<>();
            client.ask("{'execute':'query-commands'}")
                    .get("return")
                    .forEach(entry -> names.add(entry.get("name").asString()));
            assertEquals(
                    List.of(
                            "big",
                            "bug",
                            "echo",
                            "fail",
                            "qmp_capabilities",
                            "query-commands",
                            "query-qmp-schema",
                            "query-recent-events",
                            "query-version",
                            "slow"),
                    names);
            assertEquals(
                    "lockstep",
                    client.ask("{'execute':'query-version'}")
                            .at("/return/package")
                            .asString());
        }
    }

    @Test
    void a_port_is_free_when_close_returns() throws IOException {
        Address tcp = Address.parse("127.0.0.1:0");
        for (int round = 0; round < Rounds.of(50); round++) {
            try (QmpServer restarted = new QmpServer(new QmpServer.Version(1, 2, 3), () -> NOW)) {
                tcp = restarted.listen(tcp);
                // Meanwhile the accepting thread returns to accept(2), where it holds the port.
                RawClient.negotiated(tcp).close();
            }
        }
    }

    private static void assertEchoes(RawClient client) throws IOException {
        JsonNode reply = client.ask("{\"execute\": 'echo', 'arguments': {'text': 'it\\'s'}, 'id': 5}\n");
        assertEquals("{\"return\":{\"text\":\"it's\"},\"id\":5}", reply.toString());
    }
}
