package dev.lockstep.it.cluster;

import static dev.lockstep.it.cluster.TestCluster.assertRejected;
import static org.junit.jupiter.api.Assertions.assertDoesNotThrow;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.NeedsPeers;
import dev.lockstep.cluster.catalog.Catalog;
import dev.lockstep.cluster.catalog.CatalogEdit;
import dev.lockstep.cluster.catalog.CatalogStore;
import dev.lockstep.cluster.catalog.ClusterSettings;
import dev.lockstep.cluster.catalog.ClusterView;
import dev.lockstep.cluster.catalog.Presence;
import dev.lockstep.cluster.host.HostLease;
import dev.lockstep.colo.arbiter.ArbiterOptions;
import dev.lockstep.it.Etcd;
import dev.lockstep.it.Link;
import java.nio.charset.StandardCharsets;
import java.nio.file.Path;
import java.time.Duration;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.stream.IntStream;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

/// The catalog's transactions and its watch, against etcd and a faulty network.
@NeedsPeers
class CatalogStoreIT {
    private static final Duration TIMEOUT = Duration.ofMinutes(1);
    private static final CatalogEdit FIRST =
            new CatalogEdit().put(new ClusterSettings("test", 600, 2)).put("count", "0");

    @TempDir
    Path directory;

    private static CatalogStore open(ArbiterOptions etcd, String host) throws Exception {
        CatalogStore store = new CatalogStore(CatalogStore.connect(etcd), host);
        assertTrue(
                store.await(_ -> store.isConnected(), TIMEOUT),
                () -> store.view().fault());
        return store;
    }

    private static ArbiterOptions through(Link link) {
        return ArbiterOptions.parse("etcd://127.0.0.1:" + link.port(), null, null, null);
    }

    private static int count(ClusterView view) {
        return Integer.parseInt(view.catalog().get("count").orElse("-1"));
    }

    private static CatalogEdit increment(ClusterView view) {
        return new CatalogEdit().put("count", String.valueOf(count(view) + 1));
    }

    @Test
    void a_change_is_decided_again_if_another_host_was_faster() throws Exception {
        List<Etcd> secured = Etcd.secured(directory, Etcd.Release.INSTALLED, 1);
        try (Etcd etcd = secured.getFirst();
                CatalogStore one = open(etcd.arbiterOptions(), "a");
                CatalogStore other = open(etcd.arbiterOptions(), "b")) {
            assertTrue(one.create(FIRST));
            assertFalse(other.create(FIRST));
            AtomicInteger decisions = new AtomicInteger();
            ClusterView after = one.update(view -> {
                if (decisions.incrementAndGet() == 1) {
                    assertDoesNotThrow(() -> other.update(CatalogStoreIT::increment));
                }
                return increment(view);
            });
            assertEquals(2, decisions.get());
            assertEquals(2, count(after));

            HostLease lease = new HostLease(one, "a", TIMEOUT);
            lease.renew(new Presence(1, null, Set.of(), 0));
            lease.renew(new Presence(2, null, Set.of(), 0));
            assertTrue(other.await(
                    view -> view.online().equals(Map.of("a", new Presence(2, null, Set.of(), 0))), TIMEOUT));
            lease.revoke();
            assertTrue(other.await(view -> view.online().isEmpty(), TIMEOUT));
        }
    }

    @Test
    void a_change_whose_reply_is_lost_takes_effect_once() throws Exception {
        AtomicBoolean loses = new AtomicBoolean();
        Link.Tap tap = (toTarget, data) -> {
            boolean reply = !toTarget && new String(data, StandardCharsets.UTF_8).contains("\"succeeded\"");
            return reply && loses.getAndSet(false) ? "garbage\r\n\r\n".getBytes(StandardCharsets.UTF_8) : data;
        };
        try (Etcd etcd = new Etcd(directory);
                Link link = new Link(etcd.port(), () -> tap);
                CatalogStore store = open(through(link), "a")) {
            assertTrue(store.create(FIRST));
            loses.set(true);
            assertEquals(1, count(store.update(CatalogStoreIT::increment)));
            assertFalse(loses.get());
        }
    }

    @Test
    void a_watch_that_falls_silent_is_replaced() throws Exception {
        Link.Tap tap = (toTarget, data) ->
                new String(data, StandardCharsets.UTF_8).contains("\"events\"") ? new byte[0] : data;
        try (Etcd etcd = new Etcd(directory);
                Link link = new Link(etcd.port(), () -> tap);
                CatalogStore deaf = open(through(link), "a");
                CatalogStore writer = open(etcd.arbiterOptions(), "b")) {
            assertTrue(writer.create(FIRST));
            assertTrue(deaf.await(view -> count(view) == 0, TIMEOUT));
        }
    }

    @Test
    void a_catalog_of_many_transactions_and_pages_is_restored() throws Exception {
        Map<String, String> entries = new HashMap<>(Catalog.EMPTY.with(FIRST).entries(""));
        entries.put("head", "7 nonce");
        IntStream.range(0, 1100).forEach(index -> entries.put("guests/g" + index, "é" + index));
        IntStream.range(0, 8).forEach(index -> entries.put("guests/a" + index, "x".repeat(300_000)));
        Catalog saved = Catalog.of(entries);
        try (Etcd etcd = new Etcd(directory);
                CatalogStore newcomer = open(etcd.arbiterOptions(), "b");
                CatalogStore store = open(etcd.arbiterOptions(), "a")) {
            store.remember(saved);
            assertTrue(newcomer.create(new CatalogEdit().put(saved.settings()).put("guests/new", "")));
            assertRejected("etcd has lost data", () -> store.update(CatalogStoreIT::increment));
            assertEquals(saved, store.view().catalog());

            store.restore(saved);

            assertEquals(1, count(store.update(CatalogStoreIT::increment)));
            try (CatalogStore reader = open(etcd.arbiterOptions(), "c")) {
                assertEquals(saved.entries("guests/"), reader.view().catalog().entries("guests/"));
            }
        }
    }
}
