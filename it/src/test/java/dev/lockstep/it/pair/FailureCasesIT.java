package dev.lockstep.it.pair;

import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.NeedsPeers;
import dev.lockstep.it.Fault;
import dev.lockstep.it.Guest;
import dev.lockstep.it.Lockstep;
import dev.lockstep.it.Monitor;
import dev.lockstep.it.Peer;
import dev.lockstep.it.Tool;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.List;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import tools.jackson.databind.JsonNode;

/// Injects the seven failure cases of QEMU's block-replication.txt into a running pair. Cases 1 and 5 are reported
/// to the guest, and cases 2, 3, 4 and 6 to the management layer. Case 7 fails the promoted node's writes.
@NeedsPeers
class FailureCasesIT {
    private static final long SIZE = 16 << 20;
    private static final Duration TIMEOUT = Duration.ofMinutes(1);

    @TempDir
    Path directory;

    private Pair pair;
    private Lockstep secondary;
    private Lockstep primary;

    @BeforeEach
    void start() {
        pair = new Pair(directory, SIZE);
        Guest.run(pair.primaryDisk.toString(), "write -P 1 0 16M");
        Guest.run(pair.secondaryDisk.toString(), "write -P 1 0 16M");
        secondary =
                pair.startSecondary("--buffers", directory.resolve("buffers").toString(), "--no-durable");
        primary = pair.startPrimary("--sync", "none", "--io-timeout", "5");
    }

    @AfterEach
    void end() {
        pair.close();
    }

    @Test
    void case_1_an_error_on_the_primary_disk_goes_to_the_guest() {
        try (Fault _ = Fault.inject(primary.pid(), pair.primaryDisk, Fault.WRITES, "error=EIO")) {
            String output = Guest.runFailing(primary.uri(), "write -P 2 0 64k");
            assertTrue(output.contains("Input/output error"), output);
        }
        Guest.run(primary.uri(), "write -P 3 0 64k", "flush", "read -P 3 0 64k");
    }

    @Test
    void case_2_a_failed_forward_is_reported_and_the_guest_continues() {
        assertReported(pair.primaryMonitor(), false);
        pair.targetLink.sever();
        Guest.run(primary.uri(), "write -P 2 0 64k", "flush", "read -P 2 0 64k");
        assertReported(pair.primaryMonitor(), true);
        assertEquals("degraded", pair.primaryStatus().get("state").asString());
    }

    @Test
    void case_3_a_failed_backup_refuses_the_write_and_keeps_the_checkpoint() throws IOException {
        assertReported(pair.secondaryMonitor(), false);
        secondary.close();
        primary.close();
        secondary = pair.startSecondary("--buffer-limit", Integer.toString(128 << 10));
        primary = pair.startPrimary("--sync", "none");
        Guest.run(primary.uri(), "write -P 2 0 1M", "flush");
        assertReported(pair.secondaryMonitor(), true);
        assertEquals("degraded", pair.primaryStatus().get("state").asString());
        primary.kill9();
        // The secondary may have been marked stale, in which case promotion needs force.
        pair.failover("--to", "checkpoint", "--force").expectSuccess();
        Guest.run(secondary.uri(), "read -P 1 0 16M");
    }

    @Test
    void case_4_a_secondary_disk_error_is_reported_and_the_guest_continues() {
        try (Fault _ = Fault.inject(secondary.pid(), pair.secondaryDisk, Fault.WRITES, "error=EIO")) {
            Guest.run(primary.uri(), "write -P 2 0 64k", "flush", "read -P 2 0 64k");
            assertReported(pair.secondaryMonitor(), true);
        }
        assertReported(pair.primaryMonitor(), true);
    }

    @Test
    void case_5_an_error_on_the_active_disk_goes_to_the_guest_of_the_secondary() throws IOException {
        Path active = bufferFile("active");
        try (Fault _ = Fault.inject(secondary.pid(), active, Fault.WRITES, "error=EIO")) {
            String output = Guest.runFailing(secondary.uri(), "write -P 2 0 64k");
            assertTrue(output.contains("Input/output error"), output);
        }
        Guest.run(secondary.uri(), "read -P 1 0 64k");
        Guest.run(primary.uri(), "write -P 3 0 64k", "flush");
        pair.checkpoint();
    }

    @Test
    void case_6_buffers_that_cannot_be_renewed_are_reported() throws IOException {
        Guest.run(primary.uri(), "write -P 2 0 64k");
        long epoch = pair.secondaryStatus().get("epoch").asLong();
        Path buffers = directory.resolve("buffers");
        Path aside = directory.resolve("aside");
        Files.move(buffers, aside);
        Files.createFile(buffers);
        Peer.Result taken = askForCheckpoint();
        int pattern = 1;
        if (taken.exit() == 0) {
            // This uses the buffers that were prepared in advance. No more can be created.
            epoch++;
            pattern = 2;
            Guest.run(primary.uri(), "write -P 3 0 64k");
            taken = askForCheckpoint();
        }
        taken.expectErrorLine();
        assertReported(pair.secondaryMonitor(), true);
        assertEquals(epoch, pair.secondaryStatus().get("epoch").asLong());
        primary.kill9();
        pair.failover("--to", "checkpoint", "--force").expectSuccess();
        Guest.run(secondary.uri(), "read -P %d 0 64k".formatted(pattern));
    }

    private Peer.Result askForCheckpoint() {
        return Tool.run("colo", "checkpoint", "--monitor", pair.primaryMonitor());
    }

    @Test
    void case_7_a_failed_commit_is_reported_and_retried() {
        Guest.run(primary.uri(), "write -P 2 0 1M");
        pair.checkpoint();
        Guest.run(primary.uri(), "write -P 3 0 1M");
        Guest.run(secondary.uri(), "write -P 4 2M 1M");
        primary.kill9();
        try (Fault _ = Fault.inject(secondary.pid(), pair.secondaryDisk, Fault.WRITES, "error=EIO")) {
            assertTrue(pair.failover().expectErrorLine().contains("cannot commit"));
            assertReported(pair.secondaryMonitor(), true);
            assertEquals("failing-over", pair.secondaryStatus().get("state").asString());
            Guest.run(secondary.uri(), "read -P 2 0 1M", "read -P 4 2M 1M");
            String output = Guest.runFailing(secondary.uri(), "write -P 5 8M 64k");
            assertTrue(output.contains("Input/output error"), output);
        }
        await().atMost(TIMEOUT)
                .until(() -> pair.secondaryStatus().get("state").asString().equals("degraded"));
        Guest.run(secondary.uri(), "write -P 5 8M 64k", "flush");
        assertEquals(0, secondary.terminate(), secondary::errors);
        Guest.run(pair.secondaryDisk.toString(), "read -P 2 0 1M", "read -P 4 2M 1M", "read -P 5 8M 64k");
    }

    @Test
    void a_secondary_disk_that_failed_a_flush_still_has_its_checkpoint() {
        Guest.run(primary.uri(), "write -P 2 0 1M");
        pair.checkpoint();
        Guest.run(primary.uri(), "write -P 3 0 1M");
        primary.kill9();
        try (Fault _ = Fault.inject(secondary.pid(), pair.secondaryDisk, Fault.SYNCS, "error=EIO")) {
            assertTrue(pair.failover("--to", "checkpoint").expectErrorLine().contains("cannot commit"));
            Guest.run(secondary.uri(), "read -P 2 0 1M");
            assertReported(pair.secondaryMonitor(), true);
        }
        awaitCommitted();
        Guest.run(secondary.uri(), "write -P 5 0 64k", "flush", "read -P 2 64k 960k");
    }

    @Test
    void a_failover_completes_even_if_durable_buffers_cannot_be_flushed() throws IOException {
        secondary.close();
        primary.close();
        Path buffers = directory.resolve("durable");
        secondary = pair.startSecondary("--buffers", buffers.toString());
        primary = pair.startPrimary("--sync", "none");
        Guest.run(primary.uri(), "write -P 3 0 1M");
        primary.kill9();
        List<Path> files;
        try (var found = Files.list(buffers)) {
            files = found.toList();
        }
        try (Fault _ = Fault.inject(secondary.pid(), files, Fault.SYNCS, "error=EIO")) {
            pair.failover("--to", "checkpoint").expectSuccess();
            awaitCommitted();
            Guest.run(secondary.uri(), "write -P 5 0 64k", "flush", "read -P 1 64k 960k");
        }
    }

    private void awaitCommitted() {
        await().atMost(TIMEOUT).untilAsserted(() -> {
            JsonNode status = pair.secondaryStatus();
            assertEquals("primary", status.get("role").asString());
            assertEquals("degraded", status.get("state").asString(), status::toString);
        });
    }

    /// Finds a buffer file, which is unlinked, by its former name among the secondary's open files.
    private Path bufferFile(String kind) throws IOException {
        Path buffers = directory.resolve("buffers");
        try (var files = Files.list(Path.of("/proc/%d/fd".formatted(secondary.pid())))) {
            for (Path link : files.toList()) {
                String target = Files.readSymbolicLink(link).toString();
                if (target.startsWith(buffers + "/" + kind)) {
                    return Path.of(target.replace(" (deleted)", ""));
                }
            }
        }
        throw new IOException("the secondary has no %s buffer open".formatted(kind));
    }

    private static void assertReported(String address, boolean error) {
        try (Monitor monitor = new Monitor(address)) {
            await().atMost(TIMEOUT).untilAsserted(() -> {
                JsonNode status = monitor.execute("query-xen-replication-status", "{}");
                assertEquals(error, status.get("error").asBoolean(), status::toString);
            });
        }
    }
}
