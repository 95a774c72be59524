package dev.lockstep.it.member;

import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.NeedsPeers;
import dev.lockstep.colo.arbiter.Arbiter;
import dev.lockstep.colo.arbiter.ArbiterClient;
import dev.lockstep.colo.arbiter.EtcdArbiter;
import dev.lockstep.colo.arbiter.MembershipStore;
import dev.lockstep.colo.machine.Claim;
import dev.lockstep.colo.machine.Claim.Terms;
import dev.lockstep.colo.machine.Event.FailureSource;
import dev.lockstep.colo.machine.Identity;
import dev.lockstep.colo.machine.Membership;
import dev.lockstep.colo.machine.Nonce;
import dev.lockstep.colo.machine.Role;
import dev.lockstep.it.Etcd;
import dev.lockstep.qmp.Json;
import java.io.IOException;
import java.net.URI;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.net.http.HttpResponse.BodyHandlers;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Optional;
import java.util.concurrent.Callable;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

/// Tests the arbiters of two nodes against a real etcd that is restarted, restored, emptied or full.
@NeedsPeers
class EtcdFaultsIT {
    private static final Identity SHARED = Identity.first(new Nonce(1, 2)).at(3);
    private static final Nonce PAIR = SHARED.pair();
    private static final Claim PRIMARY = new Claim(SHARED, Role.PRIMARY, Terms.UNLESS_TAKEN, Optional.empty());
    private static final Claim SECONDARY = new Claim(SHARED, Role.SECONDARY, Terms.UNLESS_TAKEN, Optional.empty());

    @TempDir
    Path directory;

    private Etcd etcd;
    private ArbiterClient client;
    private Arbiter primary;
    private Arbiter secondary;

    Etcd.Release release() {
        return Etcd.Release.INSTALLED;
    }

    @BeforeEach
    void start() throws Exception {
        etcd = new Etcd(directory, release());
        client = new ArbiterClient(etcd.arbiterOptions());
        primary = new EtcdArbiter(client);
        secondary = arbiter();
        awaitEtcd();
        primary.renew(PAIR);
        assertTrue(secondary.watch(PAIR));
    }

    @AfterEach
    void stop() {
        primary.close();
        secondary.close();
        etcd.close();
    }

    @Test
    void an_idle_pair_creates_no_revisions_and_a_restart_of_etcd_is_not_a_loss() throws Exception {
        long before = revision();
        for (int round = 0; round < 20; round++) {
            primary.renew(PAIR);
            secondary.watch(PAIR);
        }
        assertEquals(before, revision());
        etcd.restart();
        awaitEtcd();
        secondary.grant(SECONDARY);
    }

    @Test
    void simultaneous_changes_of_many_records_share_revisions_and_each_has_one_winner() throws Exception {
        MembershipStore store = new MembershipStore(client);
        int volumes = 80;
        List<Callable<Optional<Membership>>> claims = new ArrayList<>();
        for (int volume = 0; volume < volumes; volume++) {
            Identity history = Identity.first(new Nonce(7, volume));
            assertEquals(Optional.of(record(1, "A")), store.replace(history, Optional.empty(), record(1, "A")));
            claims.add(() -> store.replace(history, Optional.of(record(1, "A")), record(2, "A")));
            claims.add(() -> store.replace(history, Optional.of(record(1, "A")), record(2, "B")));
        }
        long before = revision();
        try (ExecutorService threads = Executors.newVirtualThreadPerTaskExecutor()) {
            List<Future<Optional<Membership>>> outcomes = threads.invokeAll(claims);
            for (int volume = 0; volume < volumes; volume++) {
                Optional<Membership> stored = store.membership(new Nonce(7, volume));
                assertEquals(2, stored.orElseThrow().version());
                assertEquals(stored, outcomes.get(2 * volume).get());
                assertEquals(stored, outcomes.get(2 * volume + 1).get());
            }
        }
        assertTrue(revision() - before < volumes);
    }

    private static Membership record(int version, String primary) {
        return Membership.parse("1 %d %s in-sync=A,B newcomers= min=0 writers= members=A,a:1,a:2;B,b:1,b:2"
                .formatted(version, primary));
    }

    @Test
    void a_restored_etcd_does_not_promote_a_secondary_that_lacks_writes() throws Exception {
        Path snapshot = directory.resolve("snapshot");
        etcd.control("snapshot save " + snapshot);
        primary.grant(PRIMARY);
        etcd.restore(snapshot);
        awaitEtcd();

        Arbiter.Refusal refusal = assertThrows(Arbiter.Refusal.class, () -> secondary.grant(SECONDARY));
        assertEquals(FailureSource.ARBITER, refusal.source);
        assertTrue(refusal.toString().contains("etcd was restored"), refusal::getMessage);

        // The primary writes its grant back, which protects it from a peer that saw nothing.
        assertThrows(IOException.class, () -> primary.renew(PAIR));
        try (Arbiter restarted = arbiter()) {
            assertEquals(
                    FailureSource.PEER_PROMOTED,
                    assertThrows(Arbiter.Refusal.class, () -> restarted.grant(SECONDARY)).source);
        }
    }

    @Test
    void after_deleted_keys_a_claim_needs_force_or_a_pair_that_was_in_sync_again() throws Exception {
        etcd.control("del --prefix lockstep/");
        assertThrows(IOException.class, () -> secondary.watch(PAIR));
        secondary.peerInSync(System.nanoTime());
        assertThrows(Arbiter.Refusal.class, () -> secondary.check(SECONDARY));
        secondary.check(new Claim(SHARED, Role.SECONDARY, Terms.IN_ANY_CASE, Optional.empty()));
        secondary.peerInSync(System.nanoTime() + Duration.ofMinutes(1).toNanos());
        secondary.grant(SECONDARY);
    }

    @Test
    void an_alarm_is_reported_before_a_claim_needs_to_write() throws Exception {
        String member = Json.parse(etcd.control("get x -w json"))
                .path("header")
                .path("member_id")
                .asString();
        try (HttpClient http = HttpClient.newHttpClient()) {
            HttpRequest raise = HttpRequest.newBuilder(
                            URI.create("http://127.0.0.1:%d/v3/maintenance/alarm".formatted(etcd.port())))
                    .POST(HttpRequest.BodyPublishers.ofString(
                            "{\"action\":\"ACTIVATE\",\"alarm\":\"NOSPACE\",\"memberID\":\"%s\"}".formatted(member)))
                    .build();
            assertEquals(200, http.send(raise, BodyHandlers.discarding()).statusCode());
        }
        IOException failure = assertThrows(IOException.class, () -> primary.renew(PAIR));
        assertTrue(failure.toString().contains("alarm NOSPACE"), failure::getMessage);
        etcd.control("alarm disarm");
        primary.renew(PAIR);
    }

    private long revision() throws IOException {
        return Json.parse(etcd.control("get x -w json"))
                .path("header")
                .path("revision")
                .asLong();
    }

    private void awaitEtcd() {
        await().atMost(Duration.ofSeconds(30)).ignoreExceptions().until(() -> {
            primary.ping();
            secondary.ping();
            return true;
        });
    }

    private Arbiter arbiter() throws IOException {
        return new EtcdArbiter(new ArbiterClient(etcd.arbiterOptions()));
    }
}
