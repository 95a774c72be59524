package dev.lockstep.control;

import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.Host;
import dev.lockstep.block.NeedsPeers;
import dev.lockstep.block.Slow;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.nbd.client.RemoteDevice;
import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.util.Arrays;
import java.util.List;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;
import org.junit.jupiter.params.provider.ValueSource;

/// Tests mirror jobs, whose target replaces a disk that is in use.
class MirrorTest extends WrittenDisk {
    @ParameterizedTest
    @ValueSource(strings = {"background", "write-blocking"})
    void a_mirror_replaces_a_disk_under_continuous_writes(String mode) throws Exception {
        Guest guest = new Guest();
        run(
                "blockdev-mirror",
                "{'device': 'disk', 'target': 'target', 'sync': 'full', 'copy-mode': '%s'}".formatted(mode));
        awaitEvent("BLOCK_JOB_READY");
        run("job-complete", "{'id': 'disk'}");
        awaitDismissed();
        byte[] before = Files.readAllBytes(directory.resolve("source"));
        guest.stop();
        assertArrayEquals(expected, seen());
        assertArrayEquals(expected, Files.readAllBytes(directory.resolve("target")));
        assertArrayEquals(before, Files.readAllBytes(directory.resolve("source")));
        assertEquals(List.of("created", "running", "ready", "waiting", "pending", "concluded", "null"), statuses());
        run("blockdev-del", "{'node-name': 'source'}");
        assertEquals(
                "target",
                daemon.run("query-block-exports", "{}").at("/0/node-name").asString());
    }

    @ParameterizedTest
    @ValueSource(strings = {"", ", 'replaces': 'source'"})
    void a_mirror_completes_after_its_source_was_reopened(String replaces) throws Exception {
        Guest guest = new Guest();
        run("blockdev-mirror", "{'device': 'disk', 'target': 'target', 'sync': 'full'%s}".formatted(replaces));
        awaitEvent("BLOCK_JOB_READY");
        run(
                "blockdev-reopen",
                "{'options': [{'driver': 'file', 'node-name': 'source', 'filename': '%s', 'discard': 'unmap'}]}"
                        .formatted(file("source")));
        run("job-complete", "{'id': 'disk'}");
        awaitDismissed();
        guest.stop();
        assertEquals(
                "target",
                daemon.run("query-block-exports", "{}").at("/0/node-name").asString());
        assertArrayEquals(expected, Files.readAllBytes(directory.resolve("target")));
    }

    /// Once the job is paused, only the guest's own writes can have reached the target.
    @Test
    void a_lagging_mirror_can_be_switched_to_write_blocking_mode() throws Exception {
        Guest guest = new Guest();
        run("blockdev-mirror", "{'device': 'disk', 'target': 'target', 'sync': 'full', 'speed': 1}");
        String change = "{'id': 'disk', 'type': 'mirror', 'copy-mode': '%s'}";
        run("block-job-change", change.formatted("background"));
        run("block-job-change", change.formatted("write-blocking"));
        assertTrue(daemon.refusal("block-job-change", change.formatted("background"))
                .contains("cannot go back"));
        run("block-job-set-speed", "{'device': 'disk', 'speed': 0}");
        await().atMost(TIMEOUT)
                .until(() -> daemon.run("query-block-jobs", "{}")
                        .at("/0/actively-synced")
                        .asBoolean());
        guest.stop();
        awaitJobs("ready");
        await().atMost(TIMEOUT)
                .untilAsserted(() -> assertArrayEquals(expected, Files.readAllBytes(directory.resolve("target"))));
        run("job-pause", "{'id': 'disk'}");
        awaitJobs("standby");
        write(0);
        assertArrayEquals(expected, Files.readAllBytes(directory.resolve("target")));
    }

    @Test
    void a_mirror_whose_target_cannot_be_flushed_pauses_on_request() throws Exception {
        run("blockdev-add", """
            {'driver': 'blkdebug', 'node-name': 'full', 'image': 'target',
             'inject-error': [{'event': 'none', 'iotype': 'flush', 'errno': 28, 'once': true}]}\
            """);
        run("blockdev-mirror", "{'device': 'disk', 'target': 'full', 'sync': 'full', 'on-target-error': 'enospc'}");
        awaitJobs("paused");
        assertEquals(
                "nospace",
                daemon.run("query-block-jobs", "{}").at("/0/io-status").asString());
        run("job-resume", "{'id': 'disk'}");
        awaitJobs("ready");
        assertArrayEquals(expected, Files.readAllBytes(directory.resolve("target")));
    }

    @ParameterizedTest
    @ValueSource(strings = {"parallels", "qcow", "vdi", "vhdx", "vmdk", "vpc", "file"})
    @NeedsPeers
    void a_mirror_creates_its_target_in_any_format(String format) throws Exception {
        run(
                "drive-mirror",
                "{'device': 'disk', 'target': '%s', 'format': '%s', 'sync': 'full'}".formatted(file("copy"), format));
        awaitJobs("ready");
        run("block-job-cancel", "{'device': 'disk'}");
        awaitDismissed();
        Host.run("qemu-img", "compare", "-U", "-f", "raw", "-F", format, file("source"), file("copy"));
    }

    @Test
    void a_mirror_accepts_a_target_with_format_nbd() throws Exception {
        run("block-export-add", "{'type': 'nbd', 'id': 'far', 'node-name': 'target', 'writable': true}");
        run("drive-mirror", """
            {'device': 'disk', 'target': 'nbd:unix:%s:exportname=target', 'format': 'nbd', 'mode': 'existing', 'sync': 'full'}\
            """.formatted(file("nbd.sock")));
        awaitJobs("ready");
        assertArrayEquals(expected, Files.readAllBytes(directory.resolve("target")));
    }

    @Test
    void a_backup_cannot_be_changed() throws Exception {
        run("blockdev-backup", "{'device': 'disk', 'target': 'target', 'sync': 'none'}");
        assertEquals(
                "this job has no copy mode: only mirrors can be changed",
                daemon.refusal("block-job-change", "{'id': 'disk', 'type': 'mirror', 'copy-mode': 'write-blocking'}"));
    }

    /// The target has 64 KiB clusters, and each write fills only part of one.
    @Slow
    @ParameterizedTest
    @ValueSource(strings = {"top", "none"})
    void a_shallow_mirror_shows_its_backing_image(String sync) throws Exception {
        run("blockdev-snapshot-sync", "{'device': 'disk', 'snapshot-file': '%s'}".formatted(file("top.qcow2")));
        run(
                "drive-mirror",
                "{'device': 'disk', 'target': '%s', 'format': 'qcow2', 'sync': '%s', 'copy-mode': 'write-blocking'}"
                        .formatted(file("copy.qcow2"), sync));
        write(100_000);
        awaitEvent("BLOCK_JOB_READY");
        write(5_000_000);
        run("job-complete", "{'id': 'disk'}");
        awaitDismissed();
        assertArrayEquals(expected, seen());
    }

    /// Neither image reports its zeroes as allocated while it has no backing image.
    @ParameterizedTest
    @CsvSource({"qed, cluster_size=65536", "qcow2, compat=0.10"})
    @NeedsPeers
    void a_shallow_mirror_hides_its_backing_image_with_zeroes(String format, String options) throws Exception {
        run("blockdev-snapshot-sync", "{'device': 'disk', 'snapshot-file': '%s'}".formatted(file("top.qcow2")));
        String copy = file("copy");
        Host.run("qemu-img create -u -f %s -o %s,backing_file=%s,backing_fmt=raw %s %d"
                .formatted(format, options, file("source"), copy, SIZE)
                .split(" "));
        zero(1 << 20);
        run(
                "drive-mirror",
                "{'device': 'disk', 'target': '%s', 'format': '%s', 'sync': 'top', 'mode': 'existing', 'copy-mode': 'write-blocking'}"
                        .formatted(copy, format));
        awaitEvent("BLOCK_JOB_READY");
        zero(5 << 20);
        run("job-complete", "{'id': 'disk'}");
        awaitDismissed();
        assertArrayEquals(expected, seen());
    }

    private void zero(int offset) throws BlockException {
        client.zero(offset, 1 << 20, WriteFlag.UNMAP);
        Arrays.fill(expected, offset, offset + (1 << 20), (byte) 0);
    }

    /// The target's backing data must not show through where the source has zeroes.
    @Test
    void a_mirror_to_an_existing_image_also_copies_zeroes() throws Exception {
        run("blockdev-snapshot-sync", "{'device': 'disk', 'snapshot-file': '%s'}".formatted(file("top.qcow2")));
        String mirror = "'device': 'disk', 'format': 'qcow2', 'target': '%s'".formatted(file("copy.qcow2"));
        run("drive-mirror", "{%s, 'sync': 'top'}".formatted(mirror));
        awaitJobs("ready");
        run("block-job-cancel", "{'device': 'disk'}");
        awaitJobs("");
        zero(1 << 20);
        run("drive-mirror", "{%s, 'sync': 'full', 'mode': 'existing'}".formatted(mirror));
        awaitJobs("ready");
        run("job-complete", "{'id': 'disk'}");
        awaitJobs("");
        assertArrayEquals(expected, seen());
    }

    /// @param status the status of the only job, or empty for no job
    private void awaitJobs(String status) {
        await().atMost(TIMEOUT)
                .until(() -> daemon.run("query-jobs", "{}")
                        .at("/0/status")
                        .asString()
                        .equals(status));
    }

    private void write(int offset) throws BlockException {
        Arrays.fill(expected, offset, offset + 4096, (byte) 9);
        client.write(offset, ByteBuffer.wrap(expected, offset, 4096).slice(), WriteFlag.NONE);
    }

    @Test
    void a_user_that_connects_during_a_mirror_also_switches_to_the_target() throws Exception {
        run("blockdev-mirror", "{'job-id': 'm', 'device': 'source', 'target': 'target', 'sync': 'full'}");
        awaitEvent("BLOCK_JOB_READY");
        run("block-export-add", "{'type': 'nbd', 'id': 'late', 'node-name': 'source', 'name': 'late'}");
        run("job-complete", "{'id': 'm'}");
        awaitDismissed();
        client.write(100, ByteBuffer.wrap(new byte[] {1, 2, 3}), WriteFlag.NONE);
        ByteBuffer found = ByteBuffer.allocate(3);
        try (RemoteDevice late = daemon.connect("late")) {
            late.read(100, found);
        }
        assertArrayEquals(new byte[] {1, 2, 3}, found.array());
    }

    @Test
    void a_mirror_that_is_cancelled_when_ready_leaves_a_copy_and_the_disk() throws Exception {
        run("blockdev-mirror", "{'job-id': 'm', 'device': 'source', 'target': 'target', 'sync': 'full'}");
        awaitEvent("BLOCK_JOB_READY");
        client.write(100, ByteBuffer.wrap(new byte[] {1, 2, 3}), WriteFlag.NONE);
        run("block-job-cancel", "{'device': 'm'}");
        awaitDismissed();
        awaitEvent("BLOCK_JOB_COMPLETED");
        byte[] copy = seen();
        assertArrayEquals(copy, Files.readAllBytes(directory.resolve("target")));
        client.write(0, ByteBuffer.wrap(new byte[] {7}), WriteFlag.NONE);
        assertArrayEquals(copy, Files.readAllBytes(directory.resolve("target")));
        assertArrayEquals(seen(), Files.readAllBytes(directory.resolve("source")));
    }

    @ParameterizedTest
    @CsvSource({"mirror, ready", "backup, running"})
    @NeedsPeers
    void no_writer_bypasses_a_job_on_a_disk_that_had_only_readers(String job, String status) throws Exception {
        run("block-export-add", "{'type': 'nbd', 'id': 'reader', 'node-name': 'target'}");
        run(
                "drive-" + job,
                "{'job-id': 'j', 'device': 'target', 'target': '%s', 'format': 'qcow2', 'sync': 'none'}"
                        .formatted(file("copy")));
        awaitJobs(status);
        run("blockdev-add", "{'driver': 'raw', 'node-name': 'beside', 'file': 'target'}");
        String writer = "{'type': 'nbd', 'id': '%1$s', 'node-name': '%1$s', 'name': 'to-%1$s', 'writable': true}";
        assertTrue(
                daemon.refusal("block-export-add", writer.formatted("beside")).contains("Permission conflict"));
        run("block-export-add", writer.formatted("target"));
        try (RemoteDevice late = daemon.connect("to-target")) {
            late.write(0, ByteBuffer.wrap(new byte[] {1}), WriteFlag.NONE);
            run("block-job-cancel", "{'device': 'j'}");
            awaitDismissed();
            late.write(0, ByteBuffer.wrap(new byte[] {2}), WriteFlag.NONE);
        }
        Host.run("qemu-io", "-rU", "-c", "read -P %d 0 1".formatted(job.equals("mirror") ? 1 : 0), file("copy"));
        run("block-export-add", writer.formatted("beside"));
    }

    @Test
    void a_mirror_that_is_completed_while_paused_ends_when_it_resumes() throws Exception {
        run("blockdev-mirror", "{'device': 'disk', 'target': 'target', 'sync': 'full'}");
        awaitJobs("ready");
        run("job-pause", "{'id': 'disk'}");
        awaitJobs("standby");
        run("job-complete", "{'id': 'disk'}");
        write(0);
        run("job-resume", "{'id': 'disk'}");
        awaitDismissed();
        assertArrayEquals(expected, Files.readAllBytes(directory.resolve("target")));
    }
}
