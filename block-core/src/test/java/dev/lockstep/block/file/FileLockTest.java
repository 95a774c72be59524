package dev.lockstep.block.file;

import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertNotEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.Host;
import dev.lockstep.block.NeedsPeers;
import dev.lockstep.block.file.FileOptions.Locking;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.concurrent.FutureTask;
import java.util.concurrent.atomic.AtomicBoolean;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

/// Tests that image locking interoperates with QEMU's tools.
class FileLockTest {
    @TempDir
    Path directory;

    private Path disk = Path.of("");
    private FileOptions options = FileOptions.of(disk);

    @BeforeEach
    void makeDisk() throws IOException {
        disk = directory.resolve("disk.raw");
        FileOpener.create(disk, 1 << 20);
        options = FileOptions.of(disk);
    }

    @Test
    @NeedsPeers
    void qemu_refuses_a_disk_that_we_hold_for_writing() throws Exception {
        try (FileDevice device = FileDevice.open(options)) {
            assertEquals(1 << 20, device.size());
            String other = directory.resolve("other.raw").toString();
            FileOpener.create(Path.of(other), 1 << 20);
            assertQemuRefuses("qemu-img", "convert", "-n", "-f", "raw", "-O", "raw", other, disk.toString());
            assertQemuRefuses("qemu-io", "-f", "raw", "-c", "write 0 512", disk.toString());
            Host.run("qemu-img", "info", "-U", disk.toString());
        }
        Host.run("qemu-img", "info", disk.toString());
        Host.run("qemu-io", "-f", "raw", "-c", "write 0 512", disk.toString());
    }

    /// A child process briefly holds copies of all file descriptors while it starts.
    @Test
    void a_closed_disk_can_be_opened_again_while_processes_are_started() throws Exception {
        AtomicBoolean done = new AtomicBoolean();
        FutureTask<Integer> starting = new FutureTask<>(() -> {
            int started = 0;
            for (; !done.get(); started++) {
                new ProcessBuilder("true").start().waitFor();
            }
            return started;
        });
        Thread.ofPlatform().start(starting);
        try {
            for (int i = 0; i < 2000; i++) {
                FileDevice.open(options).close();
            }
        } finally {
            done.set(true);
        }
        assertNotEquals(0, starting.get());
    }

    @Test
    @NeedsPeers
    void qemu_can_read_but_not_write_a_disk_that_we_hold_for_reading() throws Exception {
        try (FileDevice device = FileDevice.open(options.asReadOnly())) {
            assertEquals(1 << 20, device.size());
            Host.run("qemu-img", "info", disk.toString());
            assertQemuRefuses("qemu-io", "-f", "raw", "-c", "write 0 512", disk.toString());
        }
    }

    @Test
    @NeedsPeers
    void we_refuse_a_disk_that_qemu_io_has_open_unless_reading_may_share_it() throws Exception {
        Process holder = Host.interactive("qemu-io", "-f", "raw", disk.toString());
        try {
            Host.say(holder, "write 0 512");
            Host.awaitText(holder, "ops/sec");
            BlockException thrown = assertRefused(options);
            assertTrue(thrown.toString().contains("Failed to get"), thrown.toString());
            assertTrue(thrown.toString().contains(disk.toString()), thrown.toString());
            assertRefused(options.asReadOnly());
            FileDevice.open(options.sharedWithWriters()).close();
            FileDevice.open(options.with(Locking.OFF)).close();
        } finally {
            Host.say(holder, "quit");
            holder.waitFor();
        }
        FileDevice.open(options).close();
    }

    @Test
    @NeedsPeers
    void we_refuse_a_disk_that_a_storage_daemon_exports_for_writing() throws Exception {
        Path socket = directory.resolve("nbd.sock");
        Process daemon = Host.start(
                directory.resolve("daemon.log"),
                "qemu-storage-daemon",
                "--blockdev",
                "driver=file,node-name=disk,filename=" + disk,
                "--nbd-server",
                "addr.type=unix,addr.path=" + socket,
                "--export",
                "type=nbd,id=export,node-name=disk,writable=on");
        try {
            await().untilAsserted(() -> assertRefused(options));
            assertRefused(options.asReadOnly());
            assertTrue(daemon.isAlive(), Files.readString(directory.resolve("daemon.log")));
        } finally {
            daemon.destroy();
            daemon.waitFor();
        }
        FileDevice.open(options).close();
    }

    @Test
    void readers_share_a_disk_but_exclude_a_writer() throws IOException {
        try (FileDevice first = FileDevice.open(options.asReadOnly());
                FileDevice second = FileDevice.open(options.asReadOnly())) {
            assertEquals(first.size(), second.size());
            assertRefused(options);
        }
        try (FileDevice writer = FileDevice.open(options)) {
            assertEquals(1 << 20, writer.size());
            assertRefused(options.asReadOnly());
            FileDevice.open(options.sharedWithWriters()).close();
        }
    }

    private static BlockException assertRefused(FileOptions options) {
        BlockException thrown = assertThrows(
                BlockException.class, () -> FileDevice.open(options).close());
        assertEquals(Kind.DENIED, thrown.kind());
        return thrown;
    }

    private static void assertQemuRefuses(String... command) throws Exception {
        Host.Outcome outcome = Host.outcome(command);
        assertNotEquals(0, outcome.status(), outcome.output());
        assertTrue(outcome.output().contains("lock"), outcome.output());
    }
}
