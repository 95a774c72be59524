package dev.lockstep.it.pair;

import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertNotEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.NeedsPeers;
import dev.lockstep.it.Guest;
import dev.lockstep.it.Lockstep;
import dev.lockstep.it.Tool;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.List;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

/// Tests replication, resync and failover through the operator's commands.
@NeedsPeers
class PairIT {
    private static final long SIZE = 16 << 20;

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
    void failover_to_the_checkpoint_drops_what_the_primary_wrote_since() throws Exception {
        Lockstep secondary = pair.startSecondary();
        Lockstep primary = pair.startPrimary("--sync", "none");
        Guest.run(primary.uri(), "write -P 1 0 1M", "write -P 2 4M 64k");
        pair.checkpoint();
        assertEquals(
                pair.primaryStatus().get("epoch").asLong(),
                pair.secondaryStatus().get("epoch").asLong());
        Guest.run(primary.uri(), "write -P 9 0 512k", "write -P 9 8M 4k", "flush");
        Guest.run(secondary.uri(), "read -P 1 0 1M", "write -P 3 12M 8k", "read -P 0 8M 4k");
        String generation = pair.secondaryStatus().get("generation").asString();
        String refusal = pair.failover().expectErrorLine();
        assertTrue(refusal.endsWith("pass --force to promote it anyway"), refusal);
        primary.kill9();
        String output = pair.failover().expectSuccess().output();
        assertNotEquals(generation, pair.secondaryStatus().get("generation").asString());
        pair.failover().expectErrorLine();
        assertTrue(output.contains(Long.toString((512 << 10) + (4 << 10))), output);
        Guest.run(
                secondary.uri(),
                "read -P 1 0 1M",
                "read -P 2 4M 64k",
                "read -P 0 8M 4k",
                "read -P 3 12M 8k",
                "write -P 4 1M 4k",
                "flush");
        await().atMost(Duration.ofMinutes(1))
                .until(() -> pair.secondaryStatus().get("state").asString().equals("degraded"));
        assertEquals("primary", pair.secondaryStatus().get("role").asString());
        assertEquals(0, secondary.terminate(), secondary::errors);
        assertEquals(2, secondary.warnings().size(), secondary::errors);
        assertTrue(secondary.errors().contains("running -> degraded"), secondary::errors);
        Guest.run(
                pair.secondaryDisk.toString(),
                "read -P 1 0 1M",
                "read -P 4 1M 4k",
                "read -P 0 8M 4k",
                "read -P 3 12M 8k");
    }

    @Test
    void the_guest_runs_through_a_full_sync_and_the_loss_of_the_secondary() {
        Guest.run(pair.primaryDisk.toString(), "write -P 5 0 16M", "discard 3M 1M");
        Guest.run(pair.secondaryDisk.toString(), "write -P 7 0 16M");
        Lockstep secondary = pair.startSecondary();
        Lockstep primary = pair.startPrimary("--sync", "full", "--force");
        Guest.run(primary.uri(), "write -P 6 1M 64k");
        await().atMost(Duration.ofMinutes(1))
                .until(() -> pair.primaryStatus().get("state").asString().equals("running"));
        pair.checkpoint();
        assertDisksEqual();
        assertTrue(pair.primaryStatus().get("inSync").asBoolean());

        secondary.kill9();
        Guest.run(primary.uri(), "write -P 2 0 1M", "flush", "read -P 2 0 1M");
        assertEquals("degraded", pair.primaryStatus().get("state").asString());
        assertFalse(pair.primaryStatus().get("inSync").asBoolean());
    }

    @Test
    void a_pair_stopped_cleanly_in_any_order_resumes_without_a_sync() {
        Lockstep secondary = pair.startSecondary();
        Lockstep primary = pair.startPrimary("--sync", "none");
        Guest.run(primary.uri(), "write -P 1 0 1M");
        assertEquals(0, primary.terminate(), primary::errors);
        assertEquals(List.of(), primary.warnings());
        assertEquals(0, secondary.terminate(), secondary::errors);
        assertEquals(List.of(), secondary.warnings());
        assertDisksEqual();
        secondary = pair.startSecondary();
        primary = pair.startPrimary();
        Guest.run(primary.uri(), "read -P 1 0 1M", "write -P 2 1M 4k");
        pair.checkpoint();
        assertDisksEqual();
        secondary.signal("TERM");
        Guest.run(primary.uri(), "write -P 3 2M 1M");
        assertEquals(0, primary.terminate(), primary::errors);
        assertEquals(0, secondary.await(), secondary::errors);
        assertTrue(secondary.errors().contains("for the primary to stop too"), secondary::errors);
        assertDisksEqual();
        pair.startSecondary();
        primary = pair.startPrimary();
        Guest.run(primary.uri(), "read -P 3 2M 1M");
    }

    @Test
    void after_a_crash_the_pair_is_not_resumed_without_a_sync() {
        pair.startSecondary();
        Lockstep primary = pair.startPrimary("--sync", "none");
        Guest.run(primary.uri(), "write -P 1 0 1M");
        primary.kill9();
        String refusal = Lockstep.run(pair.primaryCommand()).expectErrorLine();
        assertTrue(refusal.contains("--sync"), refusal);
        pair.startPrimary("--sync", "full");
        await().atMost(Duration.ofMinutes(1))
                .until(() -> pair.primaryStatus().get("state").asString().equals("running"));
        assertDisksEqual();
    }

    @Test
    void a_promoted_node_pairs_with_a_new_secondary_while_its_guest_runs() throws Exception {
        Lockstep secondary = pair.startSecondary();
        Lockstep primary = pair.startPrimary("--sync", "none");
        Guest.run(primary.uri(), "write -P 1 0 1M");
        pair.checkpoint();
        primary.kill9();
        pair.failover().expectSuccess();
        Path other = Files.createDirectory(directory.resolve("other"));
        try (Pair next = new Pair(other, SIZE)) {
            next.startSecondary();
            Tool.succeed(
                    "colo",
                    "resync",
                    "--secondary",
                    next.secondaryUri(),
                    "--secondary-monitor",
                    "127.0.0.1:" + next.monitorLink.port(),
                    "--monitor",
                    pair.secondaryMonitor());
            Guest.run(secondary.uri(), "write -P 8 2M 1M", "read -P 1 0 1M");
            await().atMost(Duration.ofMinutes(1))
                    .until(() -> pair.secondaryStatus().get("state").asString().equals("running"));
            Tool.succeed("colo", "checkpoint", "--monitor", pair.secondaryMonitor());
            assertEquals(-1, Files.mismatch(pair.secondaryDisk, next.secondaryDisk));
            // The host reboots and runs its usual command.
            assertEquals(0, secondary.terminate(), secondary::errors);
            Lockstep rebooted = pair.startSecondary();
            String output = pair.secondaryStatus().get("advice").asString();
            assertTrue(output.contains("`lockstep colo primary`"), output);
            await().until(() -> rebooted.errors().contains(output));
        }
    }

    private void assertDisksEqual() {
        try {
            assertEquals(-1, Files.mismatch(pair.primaryDisk, pair.secondaryDisk));
        } catch (java.io.IOException e) {
            throw new java.io.UncheckedIOException(e);
        }
    }
}
