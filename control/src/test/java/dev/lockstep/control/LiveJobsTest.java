package dev.lockstep.control;

import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.Slow;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.nbd.client.RemoteDevice;
import java.nio.ByteBuffer;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.atomic.AtomicInteger;
import org.junit.jupiter.api.Test;
import tools.jackson.databind.JsonNode;

/// Tests block jobs that copy a disk while a guest writes to it.
class LiveJobsTest extends WrittenDisk {
    @Slow
    @Test
    void overlays_are_committed_inside_a_chain_and_at_its_top() throws Exception {
        for (String[] step : new String[][] {{"source", "first"}, {"first", "second"}, {"second", "third"}}) {
            client.write(step[1].length() * 70_000L, text(step[1]), WriteFlag.NONE);
            byte[] bytes = step[1].getBytes(StandardCharsets.UTF_8);
            System.arraycopy(bytes, 0, expected, step[1].length() * 70_000, bytes.length);
            run(
                    "blockdev-snapshot-sync",
                    "{'node-name': '%s', 'snapshot-file': '%s', 'snapshot-node-name': '%s'}"
                            .formatted(step[0], file(step[1]), step[1]));
        }
        Guest guest = new Guest();
        run("block-commit", "{'job-id': 'inner', 'device': 'third', 'top-node': 'second', 'base-node': 'first'}");
        awaitDismissed();
        assertEquals("[first, source, third]", nodes());
        daemon.events().clear();
        run("block-commit", "{'job-id': 'active', 'device': 'third'}");
        awaitEvent("BLOCK_JOB_READY");
        run("job-complete", "{'id': 'active'}");
        awaitDismissed();
        guest.stop();
        assertArrayEquals(expected, seen());
        assertArrayEquals(expected, Files.readAllBytes(directory.resolve("source")));
        assertEquals("[source]", nodes());
    }

    private static ByteBuffer text(String text) {
        return ByteBuffer.wrap(text.getBytes(StandardCharsets.UTF_8));
    }

    /// Returns the images that make up the disk.
    private String nodes() throws Exception {
        List<String> names = new ArrayList<>();
        for (JsonNode node : daemon.run("query-named-block-nodes", "{'flat': true}")) {
            String name = node.get("node-name").asString();
            if (!name.startsWith("#") && !name.equals("target")) {
                names.add(name);
            }
        }
        return names.stream().sorted().toList().toString();
    }

    @Test
    void a_job_ends_without_affecting_the_guest_when_its_target_is_lost() throws Exception {
        Guest guest = new Guest();
        Path elsewhere = Files.createDirectory(directory.resolve("elsewhere"));
        try (Monitored other = new Monitored(elsewhere)) {
            JsonNode _ =
                    other.run("blockdev-add", "{'driver': 'null-co', 'node-name': 'far', 'size': %d}".formatted(SIZE));
            JsonNode _ = other.run("nbd-server-add", "{'device': 'far', 'writable': true}");
            run("blockdev-add", """
                {'driver': 'nbd', 'node-name': 'near', 'export': 'far',
                 'server': {'type': 'unix', 'path': '%s'}}\
                """.formatted(elsewhere.resolve("nbd.sock")));
            run("blockdev-mirror", """
                {'device': 'disk', 'target': 'near', 'sync': 'full',
                 'copy-mode': 'write-blocking'}\
                """);
            awaitEvent("BLOCK_JOB_READY");
        }
        awaitDismissed();
        guest.stop();
        assertTrue(daemon.events().stream()
                .anyMatch(event -> event.name().equals("BLOCK_JOB_COMPLETED")
                        && event.data().has("error")));
        assertArrayEquals(expected, seen());
        run("blockdev-del", "{'node-name': 'near'}");
    }

    @Slow
    @Test
    void a_backup_ends_without_affecting_the_guest_when_its_target_is_full() throws Exception {
        run("blockdev-add", """
            {'driver': 'blkdebug', 'node-name': 'full', 'image': 'target',
             'inject-error': [{'event': 'none', 'iotype': 'write', 'errno': 28}]}\
            """);
        Guest guest = new Guest();
        run("blockdev-backup", "{'device': 'disk', 'target': 'full', 'sync': 'none'}");
        awaitDismissed();
        guest.stop();
        assertArrayEquals(expected, seen());
        assertTrue(statuses().contains("aborting"));
        assertTrue(daemon.events().toString().contains("No space left on device"));
    }

    @Test
    void an_incremental_backup_contains_the_writes_since_the_previous_backup() throws Exception {
        run(
                "blockdev-snapshot-sync",
                "{'node-name': 'source', 'snapshot-file': '%s', 'snapshot-node-name': 'overlay'}"
                        .formatted(file("overlay")));
        String full = "{'device': 'disk', 'target': 'target', 'sync': 'full'}";
        run("transaction", """
            {'actions': [
              {'type': 'block-dirty-bitmap-add', 'data': {'node': 'overlay', 'name': 'b'}},
              {'type': 'blockdev-backup', 'data': %s}]}\
            """.formatted(full));
        awaitDismissed();
        byte[] copy = Files.readAllBytes(directory.resolve("target"));
        assertArrayEquals(expected, copy);
        Guest guest = new Guest();
        for (int round = 0; round < 3; round++) {
            daemon.events().clear();
            int before = guest.writes();
            await().atMost(TIMEOUT).until(() -> guest.writes() > before + 20);
            run("blockdev-backup", """
                {'device': 'disk', 'target': 'target', 'sync': 'incremental', 'bitmap': 'b'}\
                """);
            awaitDismissed();
        }
        guest.stop();
        daemon.events().clear();
        run("blockdev-backup", """
            {'device': 'disk', 'target': 'target', 'sync': 'incremental', 'bitmap': 'b'}\
            """);
        awaitDismissed();
        assertArrayEquals(expected, Files.readAllBytes(directory.resolve("target")));
        run("block-dirty-bitmap-remove", "{'node': 'overlay', 'name': 'b'}");
        assertEquals(
                "Dirty bitmap 'b' not found",
                daemon.refusal("block-dirty-bitmap-clear", "{'node': 'overlay', 'name': 'b'}"));
    }

    /// The guest writes a counter to the first disk and then to the second, so the first is never behind.
    @Slow
    @Test
    void several_disks_are_backed_up_at_one_point_in_time() throws Exception {
        for (String name : List.of("second", "copy")) {
            Files.write(directory.resolve(name), new byte[SIZE]);
            run("blockdev-add", "{'driver': 'file', 'node-name': '%s', 'filename': '%s'}".formatted(name, file(name)));
        }
        run("block-export-add", "{'type': 'nbd', 'id': 'other', 'node-name': 'second', 'writable': true}");
        AtomicInteger count = new AtomicInteger();
        client.write(0, ByteBuffer.allocate(4), WriteFlag.NONE);
        try (RemoteDevice other = daemon.connect("second")) {
            Thread guest = Thread.startVirtualThread(() -> {
                while (count.get() >= 0) {
                    int next = count.incrementAndGet();
                    try {
                        client.write(0, number(next), WriteFlag.NONE);
                        other.write(0, number(next), WriteFlag.NONE);
                    } catch (BlockException e) {
                        throw new AssertionError(e);
                    }
                }
            });
            await().atMost(TIMEOUT).until(() -> count.get() > 100);
            run("transaction", """
                {'actions': [
                  {'type': 'blockdev-backup',
                   'data': {'device': 'disk', 'target': 'target', 'sync': 'full'}},
                  {'type': 'blockdev-backup',
                   'data': {'device': 'other', 'target': 'copy', 'sync': 'full'}}],
                 'properties': {'completion-mode': 'grouped'}}\
                """);
            await().atMost(TIMEOUT)
                    .until(() -> statuses().stream().filter("null"::equals).count() == 2);
            count.set(Integer.MIN_VALUE);
            guest.join();
        }
        int first =
                ByteBuffer.wrap(Files.readAllBytes(directory.resolve("target"))).getInt();
        int second =
                ByteBuffer.wrap(Files.readAllBytes(directory.resolve("copy"))).getInt();
        assertTrue(first >= 100, "%d at the point in time".formatted(first));
        assertTrue(first == second || first == second + 1, first + " and " + second);
    }

    @Test
    void two_jobs_in_one_transaction_cannot_share_an_id() throws Exception {
        run("blockdev-add", "{'driver': 'null-co', 'node-name': 'copy', 'size': %d}".formatted(SIZE));
        String backup = "{'type': 'blockdev-backup', 'data': {'device': 'disk', 'target': '%s', 'sync': 'full'}}";
        String both = backup.formatted("target") + ", " + backup.formatted("copy");
        assertEquals(
                "Job ID 'disk' already in use", daemon.refusal("transaction", "{'actions': [%s]}".formatted(both)));
        run("transaction", "{'actions': [%s]}".formatted(backup.formatted("target")));
        awaitDismissed();
        assertArrayEquals(expected, Files.readAllBytes(directory.resolve("target")));
    }

    private static ByteBuffer number(int number) {
        return ByteBuffer.allocate(4).putInt(number).flip();
    }

    @Test
    void common_options_around_a_filter_do_not_let_its_disk_grow() throws Exception {
        run("blockdev-add", "{'driver': 'null-co', 'node-name': 'below'}");
        run("blockdev-add", """
            {'driver': 'copy-before-write', 'node-name': 'filter', 'file': 'below', 'detect-zeroes': 'on',
             'target': {'driver': 'null-co'}}""");
        assertEquals(
                "cannot resize node 'below' while a 'copy-before-write' filter is above it",
                daemon.refusal("block_resize", "{'node-name': 'below', 'size': 4294967296}"));
    }

    @Test
    void a_job_is_idle_when_paused_and_leaves_nothing_when_cancelled() throws Exception {
        String named = "{'device': 'disk', 'target': 'target', 'sync': 'full', 'filter-node-name': '1234'}";
        assertTrue(daemon.refusal("blockdev-backup", named).startsWith("Invalid node-name: '1234'"));
        run("blockdev-backup", "{'device': 'disk', 'target': 'target', 'sync': 'full', 'speed': 65536}");
        run("block-job-pause", "{'device': 'disk'}");
        await().atMost(TIMEOUT).until(() -> statuses().contains("paused"));
        assertEquals("Job is already paused", daemon.refusal("job-pause", "{'id': 'disk'}"));
        assertEquals(
                "Job 'disk' in state 'paused' cannot accept command verb 'complete'",
                daemon.refusal("job-complete", "{'id': 'disk'}"));
        assertEquals(
                "Job ID 'disk' already in use",
                daemon.refusal("blockdev-backup", "{'device': 'disk', 'target': 'target', 'sync': 'full'}"));
        assertEquals(
                "cannot resize node 'source' while a 'copy-before-write' filter is above it",
                daemon.refusal("block_resize", "{'node-name': 'source', 'size': 16777216}"));
        assertEquals("Job not found", daemon.refusal("job-pause", "{'id': 'other'}"));
        run("job-cancel", "{'id': 'disk'}");
        awaitDismissed();
        awaitEvent("BLOCK_JOB_CANCELLED");
        assertTrue(statuses().contains("aborting"));
        run("blockdev-del", "{'node-name': 'target'}");
        assertArrayEquals(expected, seen());
    }

    @Test
    void a_job_can_wait_for_manual_finalize_and_dismiss() throws Exception {
        run("blockdev-backup", """
            {'job-id': 'b', 'device': 'disk', 'target': 'target', 'sync': 'full',
             'auto-finalize': false, 'auto-dismiss': false}\
            """);
        awaitEvent("BLOCK_JOB_PENDING");
        run("job-finalize", "{'id': 'b'}");
        await().atMost(TIMEOUT).until(() -> statuses().contains("concluded"));
        assertEquals("b", daemon.run("query-block-jobs", "{}").at("/0/device").asString());
        run("job-dismiss", "{'id': 'b'}");
        assertTrue(daemon.run("query-jobs", "{}").isEmpty());
        assertArrayEquals(expected, Files.readAllBytes(directory.resolve("target")));
    }
}
