package dev.lockstep.it.pair;

import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.NeedsPeers;
import dev.lockstep.block.SoakSource;
import dev.lockstep.it.Fault;
import dev.lockstep.it.Guest;
import dev.lockstep.it.Lockstep;
import dev.lockstep.it.Monitor;
import dev.lockstep.it.Peer;
import dev.lockstep.it.RawNbd;
import dev.lockstep.it.Tool;
import dev.lockstep.nbd.NbdUri;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.concurrent.Semaphore;
import java.util.concurrent.atomic.AtomicBoolean;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.api.parallel.Execution;
import org.junit.jupiter.api.parallel.ExecutionMode;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;
import tools.jackson.databind.JsonNode;

/// Kills, suspends and disconnects the nodes of a pair at critical points, then checks their status and data.
@Execution(ExecutionMode.CONCURRENT)
@NeedsPeers
class PairFaultsIT {
    private static final long SIZE = 8 << 20;
    private static final Duration TIMEOUT = Duration.ofMinutes(1);

    /// A strace delay that is long enough for a test to act during the call.
    private static final String SLOW = "delay_enter=200000";

    @TempDir
    Path directory;

    private Pair pair;

    @BeforeEach
    void make() {
        pair = new Pair(directory, SIZE);
    }

    @AfterEach
    void end() {
        pair.close();
    }

    @Test
    void a_secondary_killed_during_a_full_sync_is_inconsistent_until_the_next_one() throws IOException {
        Guest.run(pair.primaryDisk.toString(), "write -P 1 0 8M");
        Lockstep secondary = pair.startSecondary();
        Lockstep primary;
        try (Fault _ = Fault.inject(secondary.pid(), pair.secondaryDisk, Fault.WRITES, SLOW)) {
            primary = startEndlessSync();
            secondary.kill9();
        }
        Pair.awaitState(pair.primaryMonitor(), "degraded");
        Lockstep again = pair.startSecondary();
        Pair.awaitState(pair.secondaryMonitor(), "inconsistent");
        assertErrorContains(pair.failover(), "is inconsistent");
        Guest.runFailing(again.uri(), "read 0 64k");
        Guest.run(primary.uri(), "write -P 2 1M 1M");
        pair.resync("--rate", "0").expectSuccess();
        Pair.awaitState(pair.primaryMonitor(), "running");
        assertDisksEqualAfterCheckpoint();
    }

    @Test
    void a_primary_killed_during_a_full_sync_copies_again() throws IOException {
        Guest.run(pair.primaryDisk.toString(), "write -P 1 0 8M");
        Lockstep secondary = pair.startSecondary();
        try (Fault _ = Fault.inject(secondary.pid(), pair.secondaryDisk, Fault.WRITES, SLOW)) {
            Lockstep primary = startEndlessSync();
            primary.kill9();
        }
        Pair.awaitState(pair.secondaryMonitor(), "inconsistent");
        assertErrorContains(pair.failover(), "is inconsistent");
        assertErrorContains(Lockstep.run(pair.primaryCommand()), "--sync full");
        pair.startPrimary("--sync", "full");
        Pair.awaitState(pair.primaryMonitor(), "running");
        assertDisksEqualAfterCheckpoint();
    }

    @Test
    void the_rate_of_a_resync_is_limited_and_can_be_raised_while_it_runs() throws IOException {
        Guest.run(pair.primaryDisk.toString(), "write -P 1 0 8M");
        pair.startSecondary();
        Lockstep _ = startEndlessSync();
        assertErrorContains(
                Tool.run("colo", "resync", "--rate", "0", "--monitor", pair.secondaryMonitor()),
                "set the rate on the primary");
        Tool.run("colo", "resync", "--rate", "0", "--wait", "--monitor", pair.primaryMonitor())
                .expectSuccess();
        Pair.awaitState(pair.primaryMonitor(), "running");
        assertDisksEqualAfterCheckpoint();
    }

    @Test
    void a_primary_killed_during_a_checkpoint_leaves_a_valid_checkpoint() throws Exception {
        Lockstep secondary = pair.startSecondary();
        Lockstep primary = pair.startPrimary("--sync", "none");
        Guest.run(primary.uri(), "write -P 1 0 1M");
        pair.checkpoint();
        Guest.run(primary.uri(), "write -P 2 0 1M");
        long epoch = pair.secondaryStatus().get("epoch").asLong();
        Thread checkpoint;
        try (Fault slow = Fault.inject(secondary.pid(), pair.secondaryDisk, Fault.SYNCS, SLOW)) {
            checkpoint = Thread.ofVirtual().start(this::checkpointThatMayFail);
            slow.awaitHit();
            primary.kill9();
        }
        checkpoint.join();
        Pair.awaitState(pair.secondaryMonitor(), "degraded");
        boolean happened = pair.secondaryStatus().get("epoch").asLong() > epoch;
        Guest.run(secondary.uri(), "read -P " + (happened ? 2 : 1) + " 0 1M");
        assertErrorContains(Lockstep.run(pair.primaryCommand()), "--sync full");
        Lockstep restarted = pair.startPrimary("--sync", "full");
        Guest.run(restarted.uri(), "read -P 2 0 1M");
        Pair.awaitState(pair.primaryMonitor(), "running");
        assertDisksEqualAfterCheckpoint();
    }

    /// Starts the primary with a full sync that takes hours, and returns it once the secondary is syncing.
    private Lockstep startEndlessSync() {
        Lockstep primary = pair.startPrimary("--sync", "full", "--resync-rate", "1k");
        Pair.awaitState(pair.secondaryMonitor(), "syncing");
        return primary;
    }

    private void checkpointThatMayFail() {
        Tool.run("colo", "checkpoint", "--monitor", pair.primaryMonitor());
    }

    @ParameterizedTest
    @ValueSource(strings = {"folder"})
    @SoakSource({"ram"})
    void a_failover_killed_while_it_commits_is_refused_on_restart_and_can_be_overwritten(String place)
            throws IOException {
        String buffers = place.equals("ram") ? place : directory.resolve(place).toString();
        Lockstep secondary = pair.startSecondary("--buffers", buffers, "--no-durable");
        Lockstep primary = pair.startPrimary("--sync", "none");
        Guest.run(primary.uri(), "write -P 1 0 1M");
        pair.checkpoint();
        Guest.run(primary.uri(), "write -P 2 0 1M");
        primary.kill9();
        try (Fault _ = Fault.inject(secondary.pid(), pair.secondaryDisk, Fault.WRITES, "error=EIO")) {
            assertErrorContains(pair.failover("--to", "checkpoint"), "cannot commit");
            assertEquals("failing-over", pair.secondaryStatus().get("state").asString());
            Guest.run(secondary.uri(), "read -P 1 0 1M");
            secondary.kill9();
        }
        String[] again = pair.secondaryCommand("--buffers", buffers, "--no-durable");
        assertErrorContains(Lockstep.run(again), "failover was interrupted");
        pair.startSecondary("--buffers", buffers, "--force");
        Pair.awaitState(pair.secondaryMonitor(), "inconsistent");
        Lockstep restarted = pair.startPrimary("--sync", "full");
        Guest.run(restarted.uri(), "read -P 2 0 1M");
        Pair.awaitState(pair.primaryMonitor(), "running");
        assertDisksEqualAfterCheckpoint();
    }

    @Test
    void a_short_link_outage_is_tolerated_and_a_longer_one_loses_the_peer() throws IOException {
        pair.useShortHeartbeatTimeout();
        pair.startSecondary();
        Lockstep primary = pair.startPrimary("--sync", "none");
        Guest.run(primary.uri(), "write -P 1 0 1M");
        pair.cutLink();
        awaitSilence(300);
        pair.joinLink();
        await().atMost(TIMEOUT).until(() -> silence() < 300);
        assertEquals("running", pair.primaryStatus().get("state").asString());
        Guest.run(primary.uri(), "write -P 2 1M 1M");
        assertDisksEqualAfterCheckpoint();
        pair.cutLink();
        Pair.awaitState(pair.primaryMonitor(), "degraded");
        Guest.run(primary.uri(), "write -P 3 2M 1M", "flush");
        String advice = pair.primaryStatus().get("advice").asString();
        assertTrue(advice.contains("`lockstep colo resync`"), advice);
        pair.joinLink();
        Pair.awaitState(pair.secondaryMonitor(), "stale");
        assertFalse(pair.primaryStatus().get("inSync").asBoolean());
        assertFalse(pair.secondaryStatus().get("inSync").asBoolean());
        assertErrorContains(pair.failover(), "is outdated");
    }

    @Test
    void with_on_peer_loss_stop_a_write_waits_until_a_resync_releases_it() throws Exception {
        pair.useShortHeartbeatTimeout();
        pair.startSecondary();
        Lockstep primary = pair.startPrimary("--sync", "none", "--on-peer-loss", "stop");
        Guest.run(primary.uri(), "write -P 1 0 1M");
        pair.cutLink();
        AtomicBoolean acknowledged = new AtomicBoolean();
        Thread writer = Thread.ofVirtual().start(() -> {
            Guest.run(primary.uri(), "write -P 2 0 1M");
            acknowledged.set(true);
        });
        Pair.awaitState(pair.primaryMonitor(), "degraded");
        assertFalse(acknowledged.get(), "acknowledged although the peer is lost");
        pair.joinLink();
        assertEquals("degraded", pair.primaryStatus().get("state").asString());
        assertFalse(acknowledged.get(), "acknowledged although the peer is lost");
        assertTrue(pair.primaryStatus().get("holdsWrites").asBoolean());
        String reported = Tool.succeed("colo", "status", "--monitor", pair.primaryMonitor());
        assertTrue(reported.contains("is holding writes"), reported);
        pair.resync().expectSuccess();
        writer.join();
        assertTrue(acknowledged.get());
        Pair.awaitState(pair.primaryMonitor(), "running");
        assertDisksEqualAfterCheckpoint();
        Guest.run(primary.uri(), "read -P 2 0 1M");
    }

    @Test
    void a_suspended_secondary_is_marked_stale() {
        pair.useShortHeartbeatTimeout();
        Lockstep secondary = pair.startSecondary();
        Lockstep primary = pair.startPrimary("--sync", "none");
        secondary.signal("STOP");
        try {
            Guest.run(primary.uri(), "write -P 1 0 1M", "flush");
            Pair.awaitState(pair.primaryMonitor(), "degraded");
        } finally {
            secondary.signal("CONT");
        }
        Pair.awaitState(pair.secondaryMonitor(), "stale");
        assertErrorContains(pair.failover(), "is outdated");
        assertEquals("degraded", pair.primaryStatus().get("state").asString());
    }

    @Test
    void a_suspended_primary_detects_that_its_peer_was_promoted() {
        pair.useShortHeartbeatTimeout();
        Lockstep secondary = pair.startSecondary();
        Lockstep primary = pair.startPrimary("--sync", "none", "--io-timeout", "5");
        Guest.run(primary.uri(), "write -P 1 0 1M");
        pair.checkpoint();
        primary.signal("STOP");
        try {
            Pair.awaitState(pair.secondaryMonitor(), "degraded");
            pair.failover().expectSuccess();
            Guest.run(secondary.uri(), "write -P 7 0 1M");
        } finally {
            primary.signal("CONT");
        }
        Guest.run(primary.uri(), "write -P 2 0 2M", "flush");
        Pair.awaitState(pair.primaryMonitor(), "degraded");
        Guest.run(secondary.uri(), "flush", "read -P 7 0 1M", "read -P 0 1M 1M");
        assertErrorContains(pair.resync(), "the other side is a primary itself");
        Guest.run(secondary.uri(), "read -P 7 0 1M", "read -P 0 1M 1M");
        assertEquals("primary", pair.secondaryStatus().get("role").asString());
        await().atMost(TIMEOUT).untilAsserted(() -> {
            String error = pair.primaryStatus().get("error").asString();
            assertTrue(error.contains("the other side is a primary itself"), error);
            String status = pair.primaryStatus().toString();
            assertTrue(status.contains("lockstep colo secondary --force"), status);
        });
        assertEquals(0, secondary.terminate(), secondary::errors);
        Guest.run(pair.secondaryDisk.toString(), "read -P 7 0 1M", "read -P 0 1M 1M");
    }

    @Test
    void stopping_a_node_disconnects_its_guest_without_an_io_error() throws Exception {
        Lockstep secondary = pair.startSecondary();
        Lockstep primary = pair.startPrimary("--sync", "none");
        assertDisconnected(primary);
        assertDisconnected(secondary);
    }

    /// Asserts that the guest is disconnected, with the maximum number of writes in flight.
    private static void assertDisconnected(Lockstep node) throws Exception {
        ByteBuffer nothing = ByteBuffer.allocate(0);
        Semaphore depth = new Semaphore(64);
        try (RawNbd guest = RawNbd.connect(NbdUri.parse(node.uri()).address(), Pair.NAME)) {
            Thread writer = Thread.ofPlatform().start(() -> writeForever(guest, depth));
            for (int reply = 0; reply < 500; reply++) {
                guest.awaitReply(nothing);
                depth.release();
            }
            node.signal("TERM");
            IOException end = assertThrows(IOException.class, () -> {
                while (true) {
                    guest.awaitReply(nothing);
                    depth.release();
                }
            });
            assertFalse(String.valueOf(end.getMessage()).contains("answered"), end::toString);
            assertEquals(0, node.await(), node::errors);
            writer.interrupt();
            writer.join();
        }
    }

    private static void writeForever(RawNbd guest, Semaphore depth) {
        ByteBuffer page = ByteBuffer.allocateDirect(4096);
        try {
            for (int at = 0; true; at = (at + page.capacity()) % (1 << 20)) {
                depth.acquire();
                guest.send(RawNbd.request(RawNbd.WRITE, at, page.capacity()));
                guest.send(page.clear());
            }
        } catch (IOException | InterruptedException _) {
            // The server closed the connection.
        }
    }

    @Test
    void a_suspended_primary_continues_if_its_peer_was_not_promoted() throws IOException {
        pair.useShortHeartbeatTimeout();
        pair.startSecondary();
        Lockstep primary = pair.startPrimary("--sync", "none", "--io-timeout", "5");
        primary.signal("STOP");
        try {
            Pair.awaitState(pair.secondaryMonitor(), "degraded");
        } finally {
            primary.signal("CONT");
        }
        Guest.run(primary.uri(), "write -P 2 0 2M", "flush");
        Pair.awaitState(pair.primaryMonitor(), "running");
        Pair.awaitState(pair.secondaryMonitor(), "running");
        assertDisksEqualAfterCheckpoint();
    }

    @Test
    void a_failed_flush_on_the_primary_is_never_reported_as_successful_later() {
        pair.startSecondary();
        Lockstep primary = pair.startPrimary("--sync", "none");
        try (Fault _ = Fault.inject(primary.pid(), pair.primaryDisk, Fault.SYNCS, "error=EIO")) {
            assertFlushFails(primary);
        }
        assertFlushFails(primary);
        Tool.run("colo", "checkpoint", "--monitor", pair.primaryMonitor()).expectErrorLine();
        assertEquals(1, primary.terminate(), primary::errors);
        assertErrorContains(Lockstep.run(pair.primaryCommand()), "--sync full");
    }

    @Test
    void a_flush_that_failed_on_the_secondary_ends_replication_until_a_resync() throws IOException {
        Lockstep secondary = pair.startSecondary();
        Lockstep primary = pair.startPrimary("--sync", "none");
        try (Fault _ = Fault.inject(secondary.pid(), pair.secondaryDisk, Fault.SYNCS, "error=EIO")) {
            Guest.run(primary.uri(), "write -P 1 0 64k", "flush");
            Pair.awaitState(pair.primaryMonitor(), "degraded");
        }
        Guest.run(primary.uri(), "write -P 2 0 64k", "flush");
        Pair.awaitState(pair.secondaryMonitor(), "stale");
        // The secondary reopens its disk when it tests it, and then gets the writes that the flush may have lost.
        await().atMost(Duration.ofMinutes(1))
                .until(() -> !pair.secondaryStatus().get("disk").asString().equals("failed"));
        pair.resync("--wait").expectSuccess();
        assertDisksEqualAfterCheckpoint();
    }

    /// qemu-io requests durability for each write.
    private static void assertFlushFails(Lockstep node) {
        String output = Guest.runFailing(node.uri(), "write -P 1 0 64k");
        assertTrue(output.contains("Input/output error"), output);
    }

    private static void assertErrorContains(Peer.Result refused, String reason) {
        String output = refused.expectErrorLine();
        assertTrue(output.contains(reason), output);
    }

    private void awaitSilence(int millis) {
        await().atMost(TIMEOUT).pollInterval(Duration.ofMillis(10)).until(() -> silence() > millis);
    }

    private int silence() {
        try (Monitor monitor = new Monitor(pair.primaryMonitor())) {
            JsonNode peer = monitor.execute("colo-status", "{}").get("peer");
            return peer.get("lastHeardMs").asInt();
        }
    }

    private void assertDisksEqualAfterCheckpoint() throws IOException {
        pair.checkpoint();
        assertEquals(-1, Files.mismatch(pair.primaryDisk, pair.secondaryDisk));
    }
}
