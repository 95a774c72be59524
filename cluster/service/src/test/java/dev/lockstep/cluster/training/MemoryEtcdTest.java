package dev.lockstep.cluster.training;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.colo.arbiter.ArbiterOptions;
import dev.lockstep.colo.arbiter.Etcd;
import dev.lockstep.colo.arbiter.EtcdClient;
import dev.lockstep.qmp.Json;
import java.time.Duration;
import java.util.Comparator;
import java.util.List;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.Semaphore;
import org.junit.jupiter.api.Test;

final class MemoryEtcdTest {
    private static final Duration TIMEOUT = Duration.ofMinutes(1);

    @Test
    void a_mirror_that_has_fallen_behind_reports_every_change_of_a_key() throws Exception {
        List<String> received = new CopyOnWriteArrayList<>();
        Semaphore calls = new Semaphore(1);
        try (MemoryEtcd server = new MemoryEtcd(null);
                Etcd etcd = Etcd.open(ArbiterOptions.parse(server.url(), null, null, null), TIMEOUT)) {
            long revision = put(etcd, "a0");
            try (EtcdClient.Mirror mirror = etcd.follow("keys/", changes -> {
                calls.acquireUninterruptibly();
                changes.values().forEach(it -> received.add(it.orElseThrow().value()));
            })) {
                assertTrue(mirror.awaitRevision(revision, TIMEOUT));
                for (String value : List.of("a1", "a2", "b1", "a3", "b2")) {
                    revision = put(etcd, value);
                }
                calls.release(Integer.MAX_VALUE);
                assertTrue(mirror.awaitRevision(revision, TIMEOUT));
            }
        }
        // One call may have several keys, so only the changes of each key have an order. The sort is stable.
        received.sort(Comparator.comparingInt(it -> it.charAt(0)));
        assertEquals(List.of("a0", "a1", "a2", "a3", "b1", "b2"), received);
    }

    /// Stores a value under its first letter, and returns the revision.
    private static long put(Etcd etcd, String value) throws Exception {
        return Etcd.revision(etcd.call(
                "kv/put",
                Json.object().put("key", Etcd.encode("keys/" + value.charAt(0))).put("value", Etcd.encode(value))));
    }
}
