package dev.lockstep.cluster.simulation.etcd;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.colo.arbiter.Etcd;
import dev.lockstep.colo.arbiter.EtcdClient;
import dev.lockstep.colo.arbiter.EtcdMirror;
import dev.lockstep.nbd.Address;
import dev.lockstep.qmp.Json;
import dev.lockstep.runtime.Notifier;
import dev.lockstep.runtime.Time;
import java.io.IOException;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.TreeMap;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.function.BooleanSupplier;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.function.Executable;
import tools.jackson.databind.JsonNode;
import tools.jackson.databind.node.ObjectNode;

/// The behaviour of etcd on which the cluster relies. The simulated etcd and a real one must both have it.
public abstract class EtcdContract {
    private static final Duration TIMEOUT = Duration.ofMinutes(1);

    /// An etcd of one member, which is empty at first.
    public interface Server {
        /// Stops the member, which keeps its data.
        void stop();

        void start();

        /// Saves a snapshot, and returns an action that restarts the member from it.
        Runnable snapshot();

        /// Restarts the member without data.
        void wipe();

        /// Raises the alarm NOSPACE.
        void fill() throws IOException, InterruptedException;
    }

    public interface Scenario {
        void run(EtcdClient etcd, Server server) throws IOException, InterruptedException;
    }

    /// Runs a scenario against a new etcd.
    protected abstract void run(Scenario scenario) throws Exception;

    /// Records each call of the listener as `{KEY=VALUE}`, with `-` for a deleted key.
    private static final class Follower implements EtcdMirror.Listener {
        final List<String> calls = new CopyOnWriteArrayList<>();
        final Notifier called = new Notifier();
        volatile boolean available;

        @Override
        public void changed(Map<String, Optional<Etcd.Entry>> changes) {
            Map<String, String> values = new TreeMap<>();
            changes.forEach(
                    (key, entry) -> values.put(key, entry.map(Etcd.Entry::value).orElse("-")));
            if (!values.isEmpty()) {
                calls.add(values.toString());
            }
            available = true;
            called.signal();
        }

        @Override
        public void unavailable(String reason) {
            available = false;
            called.signal();
        }

        void await(BooleanSupplier condition) throws InterruptedException {
            assertTrue(called.await(condition, TIMEOUT), calls::toString);
        }

        void awaitLast(String call) throws InterruptedException {
            await(() -> !calls.isEmpty() && calls.getLast().equals(call));
        }
    }

    static ObjectNode key(String key) {
        return Json.object().put("key", Etcd.encode(key));
    }

    static ObjectNode entry(String key, String value) {
        return key(key).put("value", Etcd.encode(value));
    }

    static long put(EtcdClient etcd, String key, String value) throws IOException, InterruptedException {
        return Etcd.revision(etcd.call("kv/put", entry(key, value)));
    }

    static String get(EtcdClient etcd, String key) throws IOException, InterruptedException {
        return Etcd.decode(etcd.call("kv/range", key(key)).at("/kvs/0/value"));
    }

    private static ObjectNode putAll(ObjectNode... entries) {
        ObjectNode transaction = Json.object();
        for (ObjectNode entry : entries) {
            transaction.withArrayProperty("success").addObject().set("requestPut", entry);
        }
        return transaction;
    }

    private static ObjectNode onlyIf(ObjectNode condition, ObjectNode transaction) {
        transaction.withArrayProperty("compare").add(condition);
        return transaction;
    }

    private static boolean holds(EtcdClient etcd, ObjectNode condition) throws IOException, InterruptedException {
        return etcd.call("kv/txn", onlyIf(condition, Json.object()))
                .path("succeeded")
                .asBoolean();
    }

    private static void assertRejected(String reason, Executable call) {
        String message = String.valueOf(assertThrows(IOException.class, call).getMessage());
        assertTrue(message.contains(reason), message);
    }

    @Test
    void reads_writes_and_deletes_ranges() throws Exception {
        run((etcd, _) -> {
            assertEquals(
                    List.of(2L, 3L, 4L, 5L),
                    List.of(put(etcd, "a/1", "x"), put(etcd, "a/2", ""), put(etcd, "a/1", "y"), put(etcd, "a0", "z")));
            JsonNode range = etcd.call("kv/range", Etcd.prefixRange("a/"));
            assertEquals(Json.parse("""
                    [{"key": "YS8x", "create_revision": "2", "mod_revision": "4", "version": "2", "value": "eQ=="},
                     {"key": "YS8y", "create_revision": "3", "mod_revision": "3", "version": "1"}]
                    """), range.path("kvs"));
            JsonNode page = etcd.call("kv/range", Etcd.prefixRange("a/").put("limit", 1));
            assertEquals(1, page.path("kvs").size());
            assertTrue(page.path("more").asBoolean());
            JsonNode newer = etcd.call(
                    "kv/range",
                    Etcd.prefixRange("a/").put("min_mod_revision", 4).put("keys_only", true));
            assertEquals(List.of("YS8x"), newer.findValuesAsString("key"));
            assertEquals(List.of(), newer.findValuesAsString("value"));
            assertEquals(2, newer.path("count").asInt());

            assertEquals(
                    2,
                    etcd.call("kv/deleterange", Etcd.prefixRange("a/"))
                            .path("deleted")
                            .asInt());
            assertEquals(6, Etcd.revision(etcd.call("kv/deleterange", key("a/1"))));
            assertFalse(etcd.call("kv/range", key("a/1")).has("kvs"));
            assertEquals("z", get(etcd, "a0"));
        });
    }

    @Test
    void a_transaction_is_one_revision_or_none() throws Exception {
        run((etcd, _) -> {
            ObjectNode create = onlyIf(
                    key("a").put("target", "VERSION").put("version", 0), putAll(entry("a", "1"), entry("b", "2")));
            create.putArray("failure").addObject().set("requestRange", key("b"));
            assertEquals(2, Etcd.revision(etcd.call("kv/txn", create)));
            JsonNode repeated = etcd.call("kv/txn", create);
            assertFalse(repeated.has("succeeded"));
            assertEquals("2", Etcd.decode(repeated.at("/responses/0/response_range/kvs/0/value")));

            assertTrue(holds(etcd, entry("a", "1").put("target", "VALUE")));
            assertFalse(holds(etcd, entry("a", "2").put("target", "VALUE")));
            assertFalse(holds(etcd, entry("absent", "").put("target", "VALUE")));
            assertTrue(holds(etcd, key("b").put("target", "MOD").put("modRevision", 2)));
            assertTrue(holds(etcd, key("absent").put("target", "MOD").put("modRevision", 0)));
            assertTrue(holds(
                    etcd,
                    key("a").put("target", "VERSION").put("result", "GREATER").put("version", 0)));

            assertRejected("duplicate key", () -> etcd.call("kv/txn", putAll(entry("c", "1"), entry("c", "2"))));
            assertRejected(
                    "lease not found",
                    () -> etcd.call(
                            "kv/txn", putAll(entry("c", "1"), entry("d", "2").put("lease", "7"))));
            assertRejected("too large", () -> put(etcd, "c", "x".repeat(1_600_000)));
            ObjectNode large = Json.object();
            for (int i = 0; i < 129; i++) {
                large.withArrayProperty("success").addObject().set("requestPut", entry("c" + i, ""));
            }
            assertRejected("too many operations", () -> etcd.call("kv/txn", large));

            ObjectNode nested = putAll(entry("c", "3"));
            nested.withArrayProperty("success")
                    .addObject()
                    .set(
                            "requestTxn",
                            onlyIf(key("c").put("target", "VERSION").put("version", 0), putAll(entry("d", "4"))));
            JsonNode response = etcd.call("kv/txn", nested);
            assertTrue(response.at("/responses/1/response_txn/succeeded").asBoolean());
            assertEquals(3, Etcd.revision(response));
        });
    }

    @Test
    void a_key_ends_with_its_lease() throws Exception {
        run((etcd, _) -> {
            Follower follower = new Follower();
            try (EtcdClient.Mirror mirror = etcd.follow("a/", follower)) {
                follower.await(() -> follower.available);
                ObjectNode kept = lease(etcd, "a/kept", 60);
                follower.awaitLast("{a/kept=x}");
                Renewal renewal = renewedLease(etcd, "a/lapsed", 3);
                ObjectNode lapsed = renewal.lease();
                assertTrue(mirror.awaitRevision(put(etcd, "b", "outside"), TIMEOUT));
                follower.awaitLast("{a/lapsed=-}");
                assertTrue(follower.calls.contains("{a/lapsed=x}"), follower.calls::toString);
                assertTrue(Time.since(renewal.nanos()).toMillis() >= 3000);
                assertEquals(
                        0,
                        etcd.call("lease/keepalive", lapsed).at("/result/TTL").asLong());
                assertRejected("lease not found", () -> etcd.call("lease/revoke", lapsed));
                JsonNode _ = etcd.call("lease/revoke", kept);
                follower.awaitLast("{a/kept=-}");
            }
        });
    }

    /// @param nanos a clock reading before the lease was renewed
    private record Renewal(ObjectNode lease, long nanos) {}

    /// Writes a key under a new lease, and renews the lease. One that a stall has outlasted is replaced.
    private static Renewal renewedLease(EtcdClient etcd, String key, int seconds)
            throws IOException, InterruptedException {
        while (true) {
            long began = Time.nanos();
            try {
                ObjectNode lease = lease(etcd, key, seconds);
                long renewed = Time.nanos();
                long ttl = etcd.call("lease/keepalive", lease).at("/result/TTL").asLong();
                if (ttl != 0) {
                    assertEquals(seconds, ttl);
                    return new Renewal(lease, renewed);
                }
            } catch (IOException e) {
                if (!String.valueOf(e.getMessage()).contains("lease not found")) {
                    throw e;
                }
            }
            assertTrue(Time.since(began).toSeconds() >= seconds, "the lease has ended early");
        }
    }

    /// Writes a key under a new lease, and returns a request that names the lease.
    static ObjectNode lease(EtcdClient etcd, String key, int seconds) throws IOException, InterruptedException {
        String id = etcd.call("lease/grant", Json.object().put("TTL", seconds))
                .path("ID")
                .asString();
        JsonNode _ = etcd.call("kv/put", entry(key, "x").put("lease", id));
        return Json.object().put("ID", id);
    }

    @Test
    void a_mirror_delivers_changes_in_order_and_lists_again_after_a_failure() throws Exception {
        run((etcd, server) -> {
            long _ = put(etcd, "a/1", "old");
            Runnable restore = server.snapshot();
            Follower follower = new Follower();
            try (EtcdClient.Mirror mirror = etcd.follow("a/", follower)) {
                follower.await(() -> follower.available);
                assertTrue(mirror.awaitRevision(put(etcd, "a/1", "new"), TIMEOUT));
                JsonNode _ = etcd.call("kv/txn", putAll(entry("a/2", "x"), entry("a/3", "y"), entry("b", "z")));
                assertTrue(mirror.awaitRevision(put(etcd, "b", "outside"), TIMEOUT));
                assertEquals(List.of("{a/1=old}", "{a/1=new}", "{a/2=x, a/3=y}"), follower.calls);

                server.stop();
                follower.await(() -> !follower.available);
                assertRejected("etcd at ", () -> get(etcd, "a/1"));
                assertFalse(etcd.responds(etcd.members().getFirst()));
                server.start();
                follower.await(() -> follower.available);
                assertEquals(3, follower.calls.size());

                restore.run();
                follower.awaitLast("{a/1=old, a/2=-, a/3=-}");
                assertEquals(2, Etcd.revision(etcd.call("kv/range", key("b"))));
                server.wipe();
                follower.awaitLast("{a/1=-}");
            }
        });
    }

    @Test
    void a_member_reports_its_role_and_its_alarm() throws Exception {
        run((etcd, server) -> {
            Address member = etcd.members().getFirst();
            ObjectNode lease = lease(etcd, "a", 60);
            JsonNode status = etcd.status(member);
            JsonNode listed =
                    etcd.call(member, "cluster/member/list", Json.object()).at("/members/0");
            assertEquals(listed.path("ID"), status.path("leader"));
            assertEquals(listed.path("ID"), status.at("/header/member_id"));
            assertTrue(listed.at("/clientURLs/0").asString().endsWith("://" + member));
            assertFalse(status.has("errors"));
            assertTrue(etcd.metrics(member).contains("etcd_server_has_leader 1\n"));

            server.fill();
            assertTrue(etcd.status(member).path("errors").toString().contains("alarm:NOSPACE"));
            JsonNode alarms =
                    etcd.call(member, "maintenance/alarm", Json.object().put("action", "GET"));
            assertEquals("NOSPACE", alarms.at("/alarms/0/alarm").asString());
            assertRejected("database space exceeded", () -> put(etcd, "b", "x"));
            assertRejected("database space exceeded", () -> etcd.call("kv/txn", putAll(entry("b", "x"))));
            assertRejected("database space exceeded", () -> lease(etcd, "b", 60));
            assertEquals(
                    60, etcd.call("lease/keepalive", lease).at("/result/TTL").asLong());
            assertEquals("x", get(etcd, "a"));
            assertEquals(
                    1, etcd.call("kv/deleterange", key("a")).path("deleted").asInt());
        });
    }
}
