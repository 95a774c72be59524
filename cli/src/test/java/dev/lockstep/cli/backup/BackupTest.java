package dev.lockstep.cli.backup;

import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.backup.Repository;
import dev.lockstep.backup.RepositoryFiles;
import dev.lockstep.block.Host;
import dev.lockstep.block.NeedsRoot;
import dev.lockstep.block.Slow;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.attribute.FileTime;
import java.time.Instant;
import java.util.List;
import java.util.concurrent.Callable;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.FutureTask;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

/// Backups of a storage daemon's disks, and the commands that work on a repository.
class BackupTest {
    private static final int CLUSTER = 64 << 10;
    private static final int SIZE = 16 * CLUSTER;

    @TempDir
    Path tempDir;

    private Backups repository() throws IOException {
        Files.write(tempDir.resolve("a.raw"), new byte[SIZE]);
        return new Backups(tempDir.resolve("repo"));
    }

    @Test
    void increments_hold_only_the_changes_and_continue_after_a_restart() throws Exception {
        Backups backups = repository();
        // A size that qcow2 cannot represent exactly.
        Files.write(tempDir.resolve("b.raw"), new byte[CLUSTER + 100]);
        try (ServedDisks disks = new ServedDisks(tempDir, "a.raw", "b.raw")) {
            Backups.write(disks.uri("a"), 0, SIZE, 1);
            assertEquals("full", backups.run(disks.address, disks.uri("a"), disks.uri("b")));
            backups.assertReported("first backup of a");
            Backups.write(disks.uri("a"), CLUSTER + 10, 10, 2);
            Backups.write(disks.uri("a"), 4L * CLUSTER, 2 * CLUSTER, 0);
            Backups.write(disks.uri("b"), CLUSTER, 100, 3);
        }
        try (ServedDisks disks = new ServedDisks(tempDir, "a.raw", "b.raw")) {
            assertEquals("incremental", backups.run(disks.address, disks.uri("a"), disks.uri("b")));
            backups.assertReported("100 %");
            assertEquals("incremental", backups.run(disks.address, disks.uri("a"), disks.uri("b")));
        }
        // The last cluster is always copied.
        assertEquals(4 * CLUSTER, backups.ownBytes(2, "a"));
        assertEquals(CLUSTER, backups.ownBytes(3, "a"));
        assertEquals(List.of(1, 2, 3), backups.assertRestorable());
        backups.prune(new RepositoryFiles(), 3);
        assertEquals(List.of(3), backups.assertRestorable());
    }

    @Slow
    @Test
    void writes_during_a_run_belong_to_the_next_backup() throws Exception {
        Backups backups = repository();
        try (ServedDisks disks = new ServedDisks(tempDir, "a.raw");
                Server server = Backups.connect(disks.address)) {
            Backups.write(disks.uri("a"), 0, SIZE, 1);
            for (int value : List.of(2, 3)) {
                FutureTask<String> run = startSlowRun(backups, disks, server);
                Backups.write(disks.uri("a"), SIZE / 2, SIZE / 2, value);
                disks.execute("block-job-set-speed", "{'device': '%s', 'speed': 0}".formatted(jobId(disks)));
                assertEquals(value == 2 ? "full" : "incremental", run.get());
                Backups.write(disks.uri("a"), 0, SIZE / 4, value);
            }
            FutureTask<String> cancelled = startSlowRun(backups, disks, server);
            disks.execute("job-cancel", "{'id': '%s'}".formatted(jobId(disks)));
            assertTrue(assertThrows(ExecutionException.class, cancelled::get)
                    .toString()
                    .contains("the backup failed"));
            assertEquals("incremental", backups.run(disks.address, disks.uri("a")));
        }
        assertEquals(List.of(1, 2, 3), backups.assertRestorable());
    }

    private static FutureTask<String> startSlowRun(Backups backups, ServedDisks disks, Server server) {
        FutureTask<String> run = new FutureTask<>(() -> backups.run(server, new RepositoryFiles(), 1, disks.uri("a")));
        Thread.ofVirtual().start(run);
        await().until(() -> !jobId(disks).isEmpty());
        return run;
    }

    private static String jobId(ServedDisks disks) throws Exception {
        return disks.execute("query-jobs", "{}").path(0).path("id").asString();
    }

    @Slow
    @Test
    void a_full_backup_reports_why_the_bitmap_was_not_used() throws Exception {
        Backups backups = repository();
        Backups other = new Backups(tempDir.resolve("other"));
        try (ServedDisks disks = new ServedDisks(tempDir, "a.raw")) {
            backups.run(disks.address, disks.uri("a"));
        }
        Path disk = tempDir.resolve("a.raw");
        byte[] changed = new byte[SIZE];
        changed[5] = 1;
        Files.setLastModifiedTime(Files.write(disk, changed), FileTime.fromMillis(0));
        try (ServedDisks disks = new ServedDisks(tempDir, "a.raw")) {
            Callable<String> run =
                    () -> backups.run(disks.address, disks.uri("a")) + ": " + backups.reported.getFirst();
            assertTrue(run.call().matches("full: .*is inconsistent.*"));
            disks.execute("block-dirty-bitmap-disable", bitmap(backups));
            assertTrue(run.call().matches("full: .*is disabled"));
            disks.execute("block-dirty-bitmap-remove", bitmap(backups));
            assertTrue(run.call().matches("full: .*is missing"));
            assertEquals("full", other.run(disks.address, disks.uri("a")));
            other.assertReported("belongs to another repository");
            assertTrue(run.call().startsWith("incremental"));
            assertEquals("incremental", other.run(disks.address, disks.uri("a")));
            disks.execute("block_resize", "{'node-name': 'a-node', 'size': %d}".formatted(2 * SIZE));
            assertTrue(run.call().matches("full: .*size of a has changed"));
            backups.assertRestorable();
            Files.delete(backups.directory.resolve("000006-a.qcow2"));
            assertTrue(run.call().matches("full: .*000006-a.qcow2 is missing"));
            backups.prune(new RepositoryFiles(), 7);
            assertEquals(List.of(7), backups.assertRestorable());
        }
    }

    private static String bitmap(Backups backups) throws IOException {
        return "{'node': 'a-node', 'name': '%s'}"
                .formatted(backups.manifest()
                        .backups()
                        .getLast()
                        .disks()
                        .getFirst()
                        .bitmaps()
                        .getFirst());
    }

    @Slow
    @Test
    void damage_fails_verify_restore_and_prune() throws Exception {
        Backups backups = repository();
        try (ServedDisks disks = new ServedDisks(tempDir, "a.raw")) {
            Backups.write(disks.uri("a"), 0, CLUSTER, 1);
            backups.run(disks.address, disks.uri("a"));
            backups.run(disks.address, disks.uri("a"));
        }
        backups.assertSucceeds("verify");
        Path base = backups.directory.resolve("000001-a.qcow2");
        byte[] bytes = Files.readAllBytes(base);
        bytes[bytes.length - 1] ^= 1;
        Files.write(base, bytes);
        backups.assertFails("has damaged backups", "verify");
        backups.assertFails("000001-a.qcow2 does not match its checksum", "restore", tempDir + "/out");
        assertFalse(Files.exists(tempDir.resolve("out")));
        backups.assertFails("does not match its checksum", "prune", "--keep-last", "1");
        backups.assertFails("has damaged backups", "verify");

        Path manifest = backups.directory.resolve("manifest.json");
        String text = Files.readString(manifest);
        for (String damaged : List.of(
                "",
                "[]",
                text.substring(0, 80),
                text.replace("000001-a", "../x"),
                text.replace("\"sha256\"", "\"x\""),
                "{\"version\": 1}")) {
            Files.writeString(manifest, damaged);
            backups.assertFails("manifest.json is damaged", "list");
        }
        Files.delete(manifest);
        backups.assertFails("is not a backup repository", "list");
        assertThrows(IOException.class, () -> backups.open(Repository.Access.CREATE, new RepositoryFiles()));
        assertEquals(2, backups.imageFiles().size());
    }

    @Test
    @NeedsRoot
    void a_device_that_is_too_small_for_a_qcow2_image_keeps_its_data() throws Exception {
        Backups backups = repository();
        try (ServedDisks disks = new ServedDisks(tempDir, "a.raw")) {
            Backups.write(disks.uri("a"), 0, 4 * CLUSTER, 1);
            backups.run(disks.address, disks.uri("a"));
        }
        Path volume = Files.writeString(tempDir.resolve("volume"), "x".repeat(6 * CLUSTER));
        String loop = Host.run("losetup", "--find", "--show", volume.toString()).strip();
        try {
            backups.assertFails("there is room for", "restore", "--force", "-O", "QCOW2", loop);
            assertEquals("x".repeat(6 * CLUSTER), Files.readString(Path.of(loop)));
        } finally {
            Host.run("losetup", "--detach", loop);
        }
    }

    @Test
    void restore_selects_a_backup_and_protects_its_target() throws Exception {
        Backups backups = repository();
        Files.write(tempDir.resolve("b.raw"), new byte[CLUSTER]);
        String out = tempDir + "/out";
        try (ServedDisks disks = new ServedDisks(tempDir, "a.raw", "b.raw")) {
            String monitor = "--monitor=" + disks.address;
            Backups.write(disks.uri("a"), 0, 512, 1);
            backups.assertSucceeds("run", monitor);
            Backups.write(disks.uri("a"), 0, 512, 2);
            backups.assertSucceeds("run", monitor, "--disk=a", "--listen=unix:" + tempDir + "/target");
            backups.assertFails("no export or node 'c'", "run", monitor, "--disk=c");
            backups.assertFails("has this image open", "restore", "--force", tempDir + "/a.raw");
            assertEquals(2, Backups.read(disks.uri("a"))[0]);
        }
        backups.assertFails("choose one with --disk", "restore", "--at=1", out);
        backups.assertFails("there is no backup", "restore", "--at=2001-01-01", out);
        backups.assertFails("there is no backup", "restore", "--at=2", "--disk=b", out);
        backups.assertFails("is neither", "restore", "--at=yesterday", out);
        backups.assertFails("inside the repository", "restore", "--force", backups.directory + "/000001-a.qcow2");
        backups.assertFails("needs an NBD URI", "restore", "nbd:unix:" + tempDir + "/nbd");
        assertThrows(IOException.class, () -> RestoreCommand.checkNewFile("/dev/mapper/misspelt"));
        RestoreCommand.checkNewFile("vm1-2026-03-01T14:30.raw");
        backups.assertSucceeds("restore", "--at=1", "--disk=a", out);
        assertEquals(1, Files.readAllBytes(Path.of(out))[0]);
        backups.assertFails("pass --force", "restore", out);
        backups.assertSucceeds("restore", "--force", "--at=" + Instant.now(), out);
        assertEquals(2, Files.readAllBytes(Path.of(out))[0]);
        backups.assertSucceeds("restore", out + ".qcow2");
        try (ServedDisks restored = new ServedDisks(tempDir, "out.qcow2")) {
            assertArrayEquals(Files.readAllBytes(tempDir.resolve("a.raw")), Backups.read(restored.uri("out")));
        }
        backups.assertFails("would remove every backup", "prune");
        try (Repository _ = backups.open(Repository.Access.CREATE, new RepositoryFiles())) {
            backups.assertFails("in use by another backup command", "prune", "--keep-last=1");
            backups.assertSucceeds("verify");
        }
    }
}
