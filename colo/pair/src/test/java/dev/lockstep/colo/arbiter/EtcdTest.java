package dev.lockstep.colo.arbiter;

import static java.nio.charset.StandardCharsets.UTF_8;
import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertSame;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import com.sun.net.httpserver.HttpExchange;
import com.sun.net.httpserver.HttpHandler;
import com.sun.net.httpserver.HttpServer;
import dev.lockstep.block.Slow;
import dev.lockstep.nbd.Address;
import dev.lockstep.qmp.Json;
import dev.lockstep.runtime.Task;
import java.io.IOException;
import java.net.InetAddress;
import java.net.InetSocketAddress;
import java.net.Socket;
import java.net.http.HttpClient;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.LinkedHashSet;
import java.util.List;
import java.util.Random;
import java.util.Set;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.FutureTask;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.concurrent.atomic.AtomicReference;
import java.util.stream.Collectors;
import java.util.stream.IntStream;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.function.Executable;
import org.junit.jupiter.api.io.TempDir;

class EtcdTest {
    @Slow
    @Test
    void a_response_that_stalls_after_its_headers_times_out() throws IOException {
        assertPingFails("no response within 1 s", exchange -> {
            exchange.sendResponseHeaders(200, 100);
            exchange.getResponseBody().write('{');
            exchange.getResponseBody().flush();
        });
    }

    @Test
    void another_servers_json_is_not_read_as_an_empty_etcd() throws IOException {
        assertPingFails("not from an etcd", exchange -> {
            exchange.sendResponseHeaders(200, 2);
            exchange.getResponseBody().write(new byte[] {'{', '}'});
            exchange.close();
        });
    }

    @Test
    void a_mirror_outlasts_a_listing_with_a_value_of_the_wrong_type() throws IOException {
        AtomicInteger requests = new AtomicInteger();
        HttpServer server = serve(exchange -> {
            String more = requests.getAndIncrement() == 0 ? "{}" : "false";
            byte[] body = "{\"header\": {\"revision\": 1}, \"more\": %s}"
                    .formatted(more)
                    .getBytes(UTF_8);
            exchange.sendResponseHeaders(200, body.length);
            exchange.getResponseBody().write(body);
            exchange.close();
        });
        AtomicBoolean listed = new AtomicBoolean();
        try (Etcd etcd = open(List.of(server));
                var _ = etcd.follow("keys/", _ -> listed.set(true))) {
            await().untilTrue(listed);
        } finally {
            server.stop(0);
        }
    }

    @Test
    void a_name_that_no_certificate_can_have_is_rejected_at_the_start(@TempDir Path certificates) {
        assertFails(
                "Give its IP address",
                () -> new EtcdArbiter(
                                new ArbiterClient(ArbiterOptions.parse("etcd://etcd_1:2379", null, certificates, null)))
                        .close());
    }

    /// A new HTTP client for each failure would cost a TLS context and all connections.
    @Test
    void an_outage_keeps_the_http_client() throws IOException {
        // A socket that is bound but does not listen refuses connections.
        try (Socket refusing = new Socket()) {
            refusing.bind(new InetSocketAddress(InetAddress.getLoopbackAddress(), 0));
            EtcdSession session = new EtcdSession(
                    ArbiterOptions.parse("etcd://127.0.0.1:" + refusing.getLocalPort(), null, null, null));
            try (Etcd etcd = new Etcd(session, Duration.ofMinutes(1), session::close)) {
                HttpClient first = session.client();
                for (int call = 0; call < 10; call++) {
                    assertThrows(IOException.class, () -> etcd.list("lockstep/"));
                }
                assertSame(first, session.client());
            }
        }
    }

    @Test
    void requests_return_to_the_first_member_without_waiting_for_it() throws Exception {
        BlockingQueue<HttpExchange> held = new LinkedBlockingQueue<>();
        AtomicReference<HttpHandler> behaviour = new AtomicReference<>(HttpExchange::close);
        HttpServer first = serve(exchange -> behaviour.get().handle(exchange));
        HttpServer second = serve(exchange -> respond(exchange, 2));
        String members = "etcd://127.0.0.1:%d,127.0.0.1:%d"
                .formatted(first.getAddress().getPort(), second.getAddress().getPort());
        try (Etcd etcd = Etcd.open(ArbiterOptions.parse(members, null, null, null), Duration.ofMinutes(1))) {
            assertEquals(2, etcd.list("keys/").revision());
            behaviour.set(held::add);
            assertEquals(2, etcd.list("keys/").revision());
            await().until(() -> !held.isEmpty());
            assertEquals(2, etcd.list("keys/").revision());

            behaviour.set(exchange -> respond(exchange, 1));
            respond(held.remove(), 1);
            await().until(() -> etcd.list("keys/").revision() == 1);
        } finally {
            first.stop(0);
            second.stop(0);
        }
    }

    /// The first member is unreachable, and the second has no leader. No time-out ends during the test.
    @Test
    void a_write_leaves_a_silent_member_for_one_that_serves_and_skips_the_others() throws Exception {
        List<String> writes = new CopyOnWriteArrayList<>();
        List<HttpServer> servers = new ArrayList<>();
        for (String name : List.of("unreachable", "leaderless", "witness")) {
            servers.add(serve(exchange -> {
                if (isWrite(exchange)) {
                    writes.add(name);
                }
                if (name.equals("witness")) {
                    respond(exchange, 3);
                }
            }));
        }
        try (Etcd etcd = open(servers)) {
            assertEquals(3, Etcd.revision(etcd.call("kv/txn", Json.object())));
            assertEquals(3, Etcd.revision(etcd.call("kv/txn", Json.object())));
            await().untilAsserted(() -> assertEquals(
                    List.of("unreachable", "witness", "witness"),
                    writes.stream().sorted().toList()));
        } finally {
            servers.forEach(it -> it.stop(0));
        }
    }

    @Test
    void a_slow_write_stays_with_a_member_that_serves_reads() throws Exception {
        Address slow = Address.parse("127.0.0.1:1");
        Address other = Address.parse("127.0.0.1:2");
        Set<Address> probed = ConcurrentHashMap.newKeySet();
        List<Address> preferred = new CopyOnWriteArrayList<>();
        MemberProbes probes = new MemberProbes(
                member -> {
                    await().until(() -> member.equals(slow) || probed.contains(slow));
                    probed.add(member);
                    return true;
                },
                preferred::add);
        MemberProbes.Attempt attempt = probes.new Attempt(slow, new LinkedHashSet<>(List.of(other)));
        await().pollInterval(MemberProbes.CHECK_INTERVAL)
                .during(MemberProbes.DELAY.multipliedBy(2))
                .until(() -> {
                    attempt.run();
                    return probed.size() == 2;
                });
        assertEquals(List.of(), preferred);
    }

    /// Every member takes 500 to 700 ms for every request.
    @Slow
    @Test
    void an_etcd_whose_members_are_equally_slow_receives_each_write_once() throws Exception {
        AtomicInteger writes = new AtomicInteger();
        AtomicInteger reads = new AtomicInteger();
        Random random = new Random(1);
        List<HttpServer> servers = new ArrayList<>();
        for (int i = 0; i < 3; i++) {
            servers.add(serve(exchange -> {
                (isWrite(exchange) ? writes : reads).incrementAndGet();
                Duration latency = Duration.ofMillis(random.nextInt(500, 700));
                Thread.startVirtualThread(new FutureTask<>(() -> {
                    Thread.sleep(latency);
                    respond(exchange, 3);
                    return exchange;
                }));
            }));
        }
        try (Etcd etcd = open(servers)) {
            long began = System.nanoTime();
            List<Integer> volumes = IntStream.range(0, 160).boxed().toList();
            var _ = Task.map(volumes, _ -> etcd.call("kv/txn", Json.object()));
            long probesMax = servers.size() * (1 + (System.nanoTime() - began) / MemberProbes.DELAY.toNanos());
            assertEquals(volumes.size(), writes.get());
            assertTrue(reads.get() <= probesMax, reads + " probes");
        } finally {
            servers.forEach(it -> it.stop(0));
        }
    }

    @Slow
    @Test
    void a_watch_follows_the_requests_to_another_member_without_a_new_listing() throws Exception {
        AtomicBoolean isCut = new AtomicBoolean();
        BlockingQueue<Integer> watches = new LinkedBlockingQueue<>();
        List<HttpServer> servers = new ArrayList<>();
        for (int number : List.of(1, 2)) {
            servers.add(serve(exchange -> {
                if (exchange.getRequestURI().getPath().endsWith("watch")) {
                    watches.add(number);
                } else if (number == 2 || !isCut.get()) {
                    respond(exchange, 7);
                }
            }));
        }
        AtomicInteger listings = new AtomicInteger();
        try (Etcd etcd = open(servers);
                var _ = etcd.follow("keys/", _ -> listings.incrementAndGet())) {
            await().until(() -> !watches.isEmpty());
            isCut.set(true);
            await().until(() -> watches.contains(2));
            assertEquals(1, listings.get());
        } finally {
            servers.forEach(it -> it.stop(0));
        }
    }

    private static boolean isWrite(HttpExchange exchange) {
        return exchange.getRequestURI().getPath().endsWith("txn");
    }

    private static Etcd open(List<HttpServer> servers) throws IOException {
        String members = servers.stream()
                .map(it -> "127.0.0.1:" + it.getAddress().getPort())
                .collect(Collectors.joining(",", "etcd://", ""));
        return Etcd.open(ArbiterOptions.parse(members, null, null, null), Duration.ofHours(1));
    }

    @Test
    void the_first_member_is_probed_rarely_and_not_after_its_removal() throws IOException {
        ArbiterOptions options = ArbiterOptions.parse("etcd://127.0.0.1:1,127.0.0.1:2", null, null, null);
        try (EtcdSession session = new EtcdSession(options)) {
            session.prefer(options.members().getLast());
            session.updateMembers(options.members().subList(1, 2));
            assertTrue(session.takeDueProbe().isEmpty());
            session.updateMembers(options.members());
            assertEquals(options.members().getFirst(), session.takeDueProbe().orElseThrow());
            assertTrue(session.takeDueProbe().isEmpty());
        }
    }

    private static void respond(HttpExchange exchange, int revision) throws IOException {
        try (exchange) {
            exchange.sendResponseHeaders(200, 0);
            exchange.getResponseBody()
                    .write("{\"header\":{\"revision\":%d}}".formatted(revision).getBytes(UTF_8));
        }
    }

    private static HttpServer serve(HttpHandler handler) throws IOException {
        HttpServer server =
                HttpServer.create(new InetSocketAddress(InetAddress.getLoopbackAddress(), 0), 0, "/", handler);
        server.start();
        return server;
    }

    private static void assertPingFails(String reason, HttpHandler handler) throws IOException {
        HttpServer server = serve(handler);
        String members = "etcd://127.0.0.1:" + server.getAddress().getPort();
        try (Arbiter arbiter = new EtcdArbiter(new ArbiterClient(ArbiterOptions.parse(members, null, null, null)))) {
            await().untilAsserted(() -> assertFails(reason, arbiter::ping));
        } finally {
            server.stop(0);
        }
    }

    private static void assertFails(String reason, Executable call) {
        String message = String.valueOf(assertThrows(IOException.class, call).getMessage());
        assertTrue(message.contains(reason), message);
    }
}
