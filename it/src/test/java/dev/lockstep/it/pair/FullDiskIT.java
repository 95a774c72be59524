package dev.lockstep.it.pair;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.NeedsRoot;
import dev.lockstep.block.SoakOnly;
import dev.lockstep.it.Guest;
import dev.lockstep.it.Lockstep;
import dev.lockstep.it.Peer;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

/// Tests that a pair neither crashes nor reports a false state when one of its file systems is full.
@NeedsRoot
class FullDiskIT {
    private static final long SIZE = 8 << 20;

    @TempDir
    Path directory;

    private Path small;
    private Pair pair;

    @BeforeEach
    void mount() throws IOException {
        small = Files.createDirectory(directory.resolve("small"));
        Peer.run("mount", "-t", "tmpfs", "-o", "size=2m", "lockstep-test", small.toString())
                .expectSuccess();
        pair = new Pair(directory, SIZE);
    }

    @AfterEach
    void unmount() {
        pair.close();
        Peer.run("umount", small.toString()).expectSuccess();
    }

    @Test
    @SoakOnly
    void full_buffers_fail_the_secondary_but_not_the_guest() {
        Lockstep secondary = pair.startSecondary("--buffers", small.toString(), "--no-durable");
        Lockstep primary = pair.startPrimary("--sync", "none");
        Guest.run(primary.uri(), "write -P 1 0 4M", "flush", "read -P 1 0 4M");
        // Zeroes need no space, because no overwritten data had to be preserved.
        Guest.run(primary.uri(), "write -P 2 0 4M", "flush", "read -P 2 0 4M");
        assertTrue(secondary.isAlive() && primary.isAlive());
        String output = Guest.runFailing(secondary.uri(), "write -P 3 4M 4M");
        assertTrue(output.contains("failed"), output);
    }

    @Test
    void checkpoints_keep_the_buffers_from_filling_up() throws IOException {
        long size = 256 << 20;
        try (Pair large = new Pair(Files.createDirectory(directory.resolve("large")), size)) {
            Guest.run(large.primaryDisk.toString(), "write -P 1 0 256M");
            Peer.run("cp", large.primaryDisk.toString(), large.secondaryDisk.toString())
                    .expectSuccess();
            large.startSecondary("--mode", "checkpoint", "--buffer-limit", "128M");
            Lockstep primary = large.startPrimary("--sync", "none", "--on-full-buffers", "checkpoint");
            Guest.run(primary.uri(), "discard 0 256M", "write -P 2 0 16M");
            assertEquals("running", large.primaryStatus().get("state").asString());
            assertTrue(large.primaryStatus().get("epoch").asLong() > 1);
            large.checkpoint();
            assertEquals(-1, Files.mismatch(large.primaryDisk, large.secondaryDisk));
        }
    }

    @Test
    void a_resync_that_runs_out_of_space_aborts_with_an_error() throws IOException {
        Lockstep secondary = pair.startSecondary();
        Guest.run(pair.primaryDisk.toString(), "write -P 1 0 8M");
        pair.startPrimary("--sync", "full");
        Pair.awaitState(pair.primaryMonitor(), "running");
        secondary.kill9();
        Pair.awaitState(pair.primaryMonitor(), "degraded");
        Files.delete(pair.secondaryDisk);
        Files.createSymbolicLink(pair.secondaryDisk, small.resolve("S.raw"));
        Peer.run("truncate", "-s", "8M", small.resolve("S.raw").toString()).expectSuccess();
        fillSmall();
        pair.startSecondary("--state", directory.resolve("S.state").toString());
        String output = pair.resync("--wait").expectErrorLine();
        assertTrue(output.contains("No space left"), output);
    }

    @Test
    void a_full_primary_disk_is_reported_to_the_guest_and_the_disks_are_equal_after_a_checkpoint() throws IOException {
        moveToSmall(pair.primaryDisk);
        pair.startSecondary();
        Lockstep primary = pair.startPrimary(
                "--sync", "none", "--state", directory.resolve("P.st").toString());
        String output = Guest.runFailing(primary.uri(), "write -P 1 0 4M");
        assertTrue(output.contains("No space left on device"), output);
        assertEquals("running", pair.primaryStatus().get("state").asString());
        pair.checkpoint();
        assertEquals(-1, Files.mismatch(pair.primaryDisk, pair.secondaryDisk));
    }

    @Test
    void a_secondary_whose_durable_buffers_are_full_fails_over_and_commits() {
        Lockstep secondary = pair.startSecondary("--buffers", small.toString());
        Lockstep primary = pair.startPrimary("--sync", "none");
        Guest.run(primary.uri(), "write -P 1 0 1M");
        pair.checkpoint();
        Guest.run(primary.uri(), "write -P 2 0 512k");
        fillSmall();
        primary.kill9();
        pair.failover("--to", "checkpoint").expectSuccess();
        Guest.run(secondary.uri(), "write -P 3 64k 64k", "flush", "read -P 1 0 64k");
        Pair.awaitState(pair.secondaryMonitor(), "degraded");
        Guest.run(secondary.uri(), "read -P 3 64k 64k", "read -P 1 128k 896k");
    }

    @Test
    void a_secondary_with_full_durable_buffers_can_rejoin() {
        // Before-images of holes would take no space.
        Guest.run(pair.primaryDisk.toString(), "write -P 9 0 4M");
        Guest.run(pair.secondaryDisk.toString(), "write -P 9 0 4M");
        pair.startSecondary("--buffers", small.toString());
        Lockstep primary = pair.startPrimary("--sync", "none");
        Guest.run(primary.uri(), "write -P 1 0 4M");
        Pair.awaitState(pair.secondaryMonitor(), "stale");
        fillSmall();
        pair.resync().expectSuccess();
        Pair.awaitState(pair.primaryMonitor(), "running");
    }

    @Test
    @SoakOnly
    void a_primary_on_a_full_file_system_continues_degraded_after_losing_its_secondary() {
        pair.startSecondary();
        Lockstep primary = pair.startPrimary(
                "--sync", "none", "--state", small.resolve("P.st").toString());
        fillSmall();
        pair.targetLink.sever();
        Guest.run(primary.uri(), "write -P 2 0 64k", "flush");
        Pair.awaitState(pair.primaryMonitor(), "degraded");
    }

    @Test
    void a_failure_to_store_the_state_fails_the_node_and_acknowledges_nothing() throws Exception {
        pair.startSecondary();
        Lockstep primary = pair.startPrimary(
                "--sync", "none", "--state", small.resolve("P.st").toString());
        Guest.run(primary.uri(), "write -P 1 0 64k");
        for (int slot = 0; slot < 2; slot++) {
            Path next = small.resolve("P.st." + slot);
            Files.delete(next);
            Files.createDirectory(next);
        }
        pair.targetLink.sever();
        String output = Guest.runFailing(primary.uri(), "write -P 2 0 64k");
        assertTrue(output.contains("failed"), output);
        Pair.awaitState(pair.primaryMonitor(), "failed");
        String error = pair.primaryStatus().get("error").asString();
        assertTrue(error.contains("P.st"), error);
        assertFalse(pair.primaryStatus().get("inSync").asBoolean());
    }

    private void fillSmall() {
        Peer.run("dd", "if=/dev/zero", "of=" + small.resolve("rest"), "bs=4k");
    }

    private void moveToSmall(Path disk) throws IOException {
        Path target = small.resolve(disk.getFileName());
        Peer.run("cp", "--sparse=always", disk.toString(), target.toString()).expectSuccess();
        Files.delete(disk);
        Files.createSymbolicLink(disk, target);
    }
}
