package dev.lockstep.colo.junit;

import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.NeedsPeers;
import dev.lockstep.block.Rounds;
import dev.lockstep.block.Slow;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.filter.fault.FaultDevice;
import dev.lockstep.colo.Status;
import dev.lockstep.colo.machine.FailoverTo;
import dev.lockstep.colo.machine.Mode;
import dev.lockstep.colo.machine.OnPeerLoss;
import dev.lockstep.colo.machine.State;
import dev.lockstep.nbd.NbdUri;
import dev.lockstep.nbd.client.RemoteDevice;
import dev.lockstep.nbd.client.RemoteOptions;
import dev.lockstep.qmp.Json;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import org.junit.jupiter.api.Nested;
import org.junit.jupiter.api.Test;

/// Crashes, partitions and switchovers of the pair that [WithPair] provides.
@WithPair(size = 1 << 20)
@Slow
class WithPairTest {
    private static void write(TestNode node, long offset, int value) throws IOException {
        try (RemoteDevice disk = RemoteDevice.open(RemoteOptions.of(node.uri()))) {
            disk.write(offset, ByteBuffer.wrap(new byte[] {(byte) value}), WriteFlag.DURABLE);
        }
    }

    @Test
    void a_crashed_primary_rejoins_as_the_secondary_at_the_same_address(TestPair pair) throws Exception {
        NbdUri uri = pair.a().uri();
        write(pair.primary(), 0, 1);
        assertThrows(IllegalStateException.class, pair.a()::restart);
        pair.a().crash();
        assertThrows(IllegalStateException.class, pair.a()::status);
        assertThrows(IllegalStateException.class, pair::primary);
        pair.b().promote();
        write(pair.b(), 1, 2);

        pair.a().restart();
        pair.awaitInSync();
        assertEquals(pair.a(), pair.secondary());
        assertEquals(uri, pair.a().uri());
        assertArrayEquals(new byte[] {1, 2}, pair.a().bytes(0, 2));
    }

    @Test
    void a_partition_keeps_writes_from_the_secondary_until_it_heals(TestPair pair) throws Exception {
        pair.partition();
        write(pair.a(), 0, 1);
        assertEquals(State.DEGRADED, pair.a().status().state());
        pair.b().await(status -> status.state() != State.RUNNING);
        assertEquals(0, pair.b().bytes(0, 1)[0]);

        pair.heal();
        pair.awaitInSync();
        assertEquals(1, pair.b().bytes(0, 1)[0]);
    }

    @Test
    @WithPair(size = 1 << 20, onPeerLoss = OnPeerLoss.WAIT, heartbeatTimeoutMillis = 1000)
    void a_primary_holds_a_write_until_its_silent_peer_is_back_or_it_is_released(TestPair pair) throws Exception {
        try (ExecutorService threads = Executors.newSingleThreadExecutor()) {
            pair.partition();
            Future<?> held = writeUntilHeld(pair, threads, 1);
            pair.heal();
            held.get();
            pair.awaitInSync();
            assertEquals(1, pair.b().bytes(0, 1)[0]);
            assertFalse(releaseWrites(pair.a()));

            pair.b().crash();
            held = writeUntilHeld(pair, threads, 2);
            assertTrue(releaseWrites(pair.a()));
            held.get();
        }
    }

    @Test
    @WithPair(size = 1 << 20, onPeerLoss = OnPeerLoss.WAIT, heartbeatTimeoutMillis = 1000)
    void a_write_that_is_held_during_a_failover_completes_on_the_new_primary(TestPair pair) throws Exception {
        try (ExecutorService threads = Executors.newSingleThreadExecutor()) {
            pair.partition();
            Future<?> held = writeUntilHeld(pair, threads, 1);
            pair.b().promote();
            pair.heal();
            held.get();
        }
        pair.awaitInSync();
        assertEquals(pair.b(), pair.primary());
        assertEquals(1, pair.b().bytes(0, 1)[0]);
    }

    private static Future<?> writeUntilHeld(TestPair pair, ExecutorService threads, int value) throws Exception {
        Future<?> writing = threads.submit(() -> {
            write(pair.a(), 0, value);
            return null;
        });
        String advice = String.valueOf(pair.a().await(Status::holdsWrites).advice());
        assertTrue(advice.contains("`lockstep colo continue`"), advice);
        assertFalse(writing.isDone());
        return writing;
    }

    private static boolean releaseWrites(TestNode node) throws Exception {
        return node.node()
                .execute("colo-continue", Json.object())
                .path("released")
                .asBoolean();
    }

    @Test
    @WithPair(size = 1 << 20, onPeerLoss = OnPeerLoss.WAIT)
    void a_secondary_that_fails_or_stops_holds_no_write_and_knows_that_it_is_outdated(TestPair pair) throws Exception {
        FaultDevice.Rule fault = pair.b().inject("write,error=EIO");
        write(pair.a(), 0, 1);
        fault.remove();
        pair.awaitInSync();

        pair.b().stop();
        write(pair.a(), 0, 2);
        pair.a().stop();
        pair.a().restart();
        write(pair.a(), 0, 3);

        pair.a().crash();
        pair.b().restart();
        assertEquals(State.STALE, pair.b().status().state());
    }

    @Test
    void a_failover_needs_force_if_the_primary_may_have_continued(TestPair pair) throws Exception {
        pair.a().crash();
        String advice = String.valueOf(pair.b().awaitState(State.DEGRADED).advice());
        assertTrue(advice.contains("--force"), advice);
        IOException refusal =
                assertThrows(IOException.class, () -> pair.b().node().failover(FailoverTo.LATEST, false));
        assertTrue(refusal.toString().contains("cannot know"), refusal::toString);
    }

    @Test
    void the_pair_is_not_in_sync_before_it_notices_a_partition(TestPair pair) throws Exception {
        try (ExecutorService threads = Executors.newSingleThreadExecutor()) {
            pair.partition();
            Future<?> waiting = threads.submit(() -> {
                pair.awaitInSync();
                return null;
            });
            pair.a().awaitState(State.DEGRADED);
            assertFalse(waiting.isDone());
            pair.heal();
            waiting.get();
        }
    }

    @Test
    void a_write_is_replicated_after_a_partition_that_heals_at_once(TestPair pair) throws Exception {
        for (int value = 1; value <= Rounds.of(3); value++) {
            pair.partition();
            pair.heal();
            pair.awaitInSync();
            write(pair.a(), 0, value);
            assertEquals((byte) value, pair.b().bytes(0, 1)[0]);
        }
    }

    @Test
    void a_failing_disk_of_the_secondary_degrades_the_pair_until_it_is_repaired(TestPair pair) throws Exception {
        assertThrows(IllegalArgumentException.class, () -> pair.b().inject("write,drop"));
        FaultDevice.Rule fault = pair.b().inject("write,error=EIO");
        write(pair.a(), 0, 1);
        assertFalse(pair.a().status().inSync());
        assertEquals(0, pair.b().bytes(0, 1)[0]);

        pair.b().crash();
        long hits = fault.hits();
        pair.b().restart();
        pair.b().await(_ -> fault.hits() > hits);
        fault.remove();
        pair.b().stop();
        pair.b().restart();
        pair.awaitInSync();
        assertEquals(1, pair.b().bytes(0, 1)[0]);
    }

    @Test
    void a_fault_keeps_its_count_across_a_role_change(TestPair pair) throws Exception {
        FaultDevice.Rule fault = pair.a().inject("write@512k+1,nth=2,delay=1000s");
        write(pair.a(), 512 << 10, 1);
        pair.a().node().switchover();
        pair.awaitInSync();
        try (ExecutorService threads = Executors.newSingleThreadExecutor()) {
            Future<?> writing = threads.submit(() -> {
                write(pair.b(), 512 << 10, 2);
                return null;
            });
            pair.a().await(_ -> fault.hits() == 1);
            assertEquals(1, pair.a().bytes(512 << 10, 1)[0]);
            fault.remove();
            writing.get();
        }
        assertEquals(2, pair.a().bytes(512 << 10, 1)[0]);
    }

    @Test
    @NeedsPeers
    @WithPair(size = 1 << 20, members = 3)
    void three_members_fail_over_without_the_test(TestPair pair) throws Exception {
        write(pair.b(), 0, 1);
        pair.a().crash();
        write(pair.b(), 1, 2);
        assertArrayEquals(new byte[] {1, 2}, pair.c().bytes(0, 2));

        pair.a().restart();
        pair.awaitInSync();
        for (TestNode node : pair.nodes()) {
            assertArrayEquals(new byte[] {1, 2}, node.bytes(0, 2));
        }
    }

    @Nested
    class NestedTests {
        @Test
        void use_the_annotation_of_the_enclosing_class(TestPair pair) throws Exception {
            assertEquals(1 << 20, pair.a().status().disks().getFirst().sizeBytes());
            pair.a().node().switchover();
            pair.awaitInSync();
            assertEquals(pair.b(), pair.primary());
            pair.b().stop();
            assertFalse(pair.b().isRunning());
        }
    }

    @Test
    @WithPair(size = 2 << 20, mode = Mode.CHECKPOINT)
    void the_annotation_of_a_method_selects_another_mode(TestPair pair) throws Exception {
        write(pair.a(), 1 << 20, 1);
        pair.a().node().checkpoint();
        write(pair.a(), 1 << 20, 2);
        pair.a().crash();
        pair.b().awaitState(State.DEGRADED);
        pair.b().node().failover(FailoverTo.CHECKPOINT, false);
        pair.b().await(status -> status.state() != State.FAILING_OVER);
        assertEquals(1, pair.b().bytes(1 << 20, 1)[0]);
    }
}
