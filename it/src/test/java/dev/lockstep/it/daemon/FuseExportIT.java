package dev.lockstep.it.daemon;

import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.NeedsRoot;
import dev.lockstep.it.Lockstep;
import dev.lockstep.it.Monitor;
import dev.lockstep.it.Peer;
import dev.lockstep.it.StorageDaemon;
import java.io.IOException;
import java.io.InputStream;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;

/// Tests the daemon's FUSE export with the host's kernel. `QemuBlockTestsIT` also runs QEMU's test of it.
@NeedsRoot
class FuseExportIT {
    private static final Duration TIMEOUT = Duration.ofMinutes(2);

    @TempDir
    Path directory;

    @AfterEach
    void unmount() {
        shell("umount -l mnt; [ ! -s loop ] || losetup -d $(cat loop); umount -l 'the file'; true");
    }

    /// Runs a script in the directory, and returns its output.
    private String shell(String script) {
        ProcessBuilder builder = new ProcessBuilder("bash", "-c", script).directory(directory.toFile());
        builder.environment().put("LC_ALL", "C");
        builder.environment().put("LOCKSTEP_NO_BUILD", "1");
        return Peer.run(builder, TIMEOUT).expectSuccess().output().strip();
    }

    private StorageDaemon start(String format, String more) throws IOException {
        shell("[ -e disk ] || { qemu-img create -f %s disk 64M && touch 'the file'; }".formatted(format));
        return StorageDaemon.start(
                directory,
                StorageDaemon.OURS,
                "--blockdev",
                format + ",node-name=d,discard=unmap,file.driver=file,file.filename=disk",
                "--export",
                "fuse,id=e,node-name=d,writable=on,mountpoint=the file" + more);
    }

    private long allocatedMebibytes() {
        return Long.parseLong(shell("stat -c %b disk")) >> 11;
    }

    @Test
    void ext4_on_a_loop_device_is_written_trimmed_and_checked() throws IOException, InterruptedException {
        try (StorageDaemon daemon = start("qcow2", "")) {
            shell("""
                set -e
                losetup --find --show --direct-io=on 'the file' >loop
                mkfs.ext4 -q -b 4096 $(cat loop); mkdir mnt; mount $(cat loop) mnt
                head -c 16M /dev/urandom >data; cp data mnt/kept; cp data mnt/removed; sync -f mnt""");
            long full = allocatedMebibytes();
            shell("rm mnt/removed && sync -f mnt && fstrim mnt && umount mnt && e2fsck -fn $(cat loop)");
            assertTrue(allocatedMebibytes() <= full - 15, () -> full + " MiB before, now " + allocatedMebibytes());
            shell("losetup -d $(cat loop) && rm loop");
            daemon.process().destroy();
            assertEquals(0, daemon.process().waitFor());
        }
        assertEquals("0", shell("stat -c %s 'the file'"));
        shell("qemu-img check disk && qemu-img convert disk raw && debugfs -R 'cat kept' raw | cmp - data");
    }

    @Test
    void the_file_has_holes_grows_and_is_mounted_again_after_a_kill() throws IOException {
        try (StorageDaemon daemon = start("raw", ",growable=on");
                Monitor monitor = daemon.monitor()) {
            shell("""
                set -e
                head -c 3M /dev/urandom >data; qemu-img create -f raw model 64M
                for file in 'the file' model; do
                  dd if=data of="$file" bs=1M seek=1 conv=notrunc oflag=dsync
                  fallocate --punch-hole -o 2M -l 1M "$file"
                  dd if=data of="$file" bs=1024 seek=65535 count=3 conv=notrunc
                done
                cmp 'the file' model""");
            assertEquals(
                    shell("qemu-img map -f raw model | cut -c1-32"),
                    shell("qemu-img map -f raw 'the file' | cut -c1-32"));
            shell("fallocate -l 8M 'the file' && cmp 'the file' model");
            assertEquals(8, allocatedMebibytes());
            // The second truncation ends in the same sector as the first.
            shell("""
                set -e
                for file in 'the file' model; do
                  dd if=data of="$file" bs=4k count=1 conv=notrunc
                  truncate -s 1000 "$file"; truncate -s 900 "$file"; truncate -s 64M "$file"
                done
                cmp 'the file' model""");

            String own = "{\"driver\": \"file\", \"node-name\": \"own\", \"filename\": \"the file\"}";
            assertTrue(monitor.executeFailing("blockdev-add", own).has("desc"));
            try (InputStream _ = Files.newInputStream(directory.resolve("the file"))) {
                String error = monitor.executeFailing("block-export-del", "{\"id\": \"e\"}")
                        .toString();
                assertTrue(error.contains("still in use"), error);
            }
        }
        assertTrue(shell("cat 'the file' 2>&1; true").contains("not connected"));
        try (StorageDaemon daemon = start("raw", "");
                Monitor monitor = daemon.monitor()) {
            // Opening with O_TRUNC does not empty a disk that could not grow again.
            shell("exec 3>'the file'; test $(stat -c %s 'the file') = $(stat -c %s model)");
            shell(": >'the file'; cmp 'the file' model && umount -l 'the file'");
            await().atMost(TIMEOUT)
                    .until(() -> monitor.execute("query-block-exports", "{}").isEmpty());
            assertEquals("0", shell("stat -c %s 'the file'"));
        }
    }

    @ParameterizedTest
    @ValueSource(strings = {"off", "on"})
    void a_program_that_truncates_the_file_finds_zeroes_in_what_it_skips(String growable) throws IOException {
        try (StorageDaemon _ = start("qcow2", ",growable=" + growable)) {
            shell("""
                set -e
                head -c 4M /dev/urandom >old
                truncate -s 4M sparse
                for block in 300 301 700; do dd if=old of=sparse bs=4k count=1 seek=$block conv=notrunc; done
                fill() { dd if=old of='the file' bs=1M conv=notrunc; }
                fill; cp sparse 'the file'; cmp sparse 'the file'
                fill; dd if=sparse of='the file' bs=1k count=2804 conv=sparse; cmp -n 2804k sparse 'the file'
                fill; dd if=sparse of='the file' bs=4k conv=sparse; cmp sparse 'the file'
                # The writes through another open file are kept.
                fill; exec 3>'the file'; fill
                dd if=old bs=4k skip=700 seek=700 count=1 conv=notrunc >&3; cmp old 'the file'""");
        }
    }

    @Test
    void a_smaller_image_does_not_shrink_a_file_that_is_not_growable() throws IOException {
        try (StorageDaemon _ = start("qcow2", "")) {
            shell("""
                set -e
                head -c $(stat -c %s 'the file') /dev/urandom >old
                head -c 8k /dev/urandom >small
                truncate -s 1000001 small
                for command in 'dd if=small of="$1" bs=4k conv=sparse' 'dd if=small of="$1"' 'cat small >"$1"'; do
                    dd if=old of='the file' bs=1M conv=notrunc
                    sh -c "$command" - 'the file'
                    cmp -n 1000001 small 'the file'
                    cmp -i 1000001 old 'the file'
                done""");
        }
    }

    @Test
    void cached_reads_follow_other_clients_and_a_write_beyond_the_end_finds_no_space() throws IOException {
        try (StorageDaemon daemon = start("qcow2", "")) {
            try (Monitor monitor = daemon.monitor()) {
                monitor.execute("nbd-server-start", """
                    {"addr": {"type": "unix", "data": {"path": "nbd.sock"}}}""");
                monitor.execute("block-export-add", """
                    {"type": "nbd", "id": "n", "node-name": "d", "writable": true}""");
            }
            String check = "'%s' 'the file' '%s' qmp.sock "
                    .formatted(Lockstep.ROOT.resolve("it/rigs/fuse-checks"), daemon.uri("d"));
            shell(check + "d");
            try (Monitor monitor = daemon.monitor()) {
                monitor.execute("blockdev-snapshot-sync", """
                    {"node-name": "d", "snapshot-file": "top", "snapshot-node-name": "top"}""");
            }
            shell(check + "top");
        }
    }

    @Test
    void appends_to_a_growable_file_leave_no_gaps() throws IOException {
        try (StorageDaemon _ = start("qcow2", ",growable=on")) {
            shell("""
                set -e
                head -c 5000 /dev/urandom >data
                for file in 'the file' model; do
                  head -c 700 data >"$file"
                  for bytes in 1 100 223 5000; do head -c $bytes data >>"$file"; done
                  truncate -s 5900 "$file"; truncate -s 5950 "$file"; head -c 3 data >>"$file"
                done
                cmp 'the file' model""");
        }
    }

    @Test
    void an_image_that_is_its_own_mountpoint_is_served_again_after_a_kill() throws IOException {
        shell("truncate -s 1M 'the file'");
        for (int start = 1; start <= 2; start++) {
            try (StorageDaemon _ = StorageDaemon.start(
                    directory,
                    StorageDaemon.OURS,
                    "--blockdev",
                    "file,node-name=d,filename=the file",
                    "--export",
                    "fuse,id=e,node-name=d,writable=on,mountpoint=the file")) {
                shell("printf x | dd of='the file' bs=1 seek=%d conv=notrunc".formatted(start));
                assertEquals("x".repeat(start), shell("tr -dc x <'the file'"));
            }
        }
    }

    /// In a mount namespace of its own, the user gets a `/dev/fuse` with the usual mode, and may read the build.
    @Test
    void an_ordinary_user_mounts_through_fusermount3() throws IOException {
        Files.writeString(directory.resolve("user.sh"), """
            set -e
            start() {
              rm -f pid
              "$1" daemon --blockdev file,node-name=d,filename=disk --pidfile pid \\
                --export fuse,id=e,node-name=d,writable=on,mountpoint=file &
              until [ -s pid ]; do kill -0 $!; sleep 0.1; done
            }
            trap 'kill -9 $! 2>/dev/null || true' EXIT
            truncate -s 1M disk; touch file
            start "$1"
            echo written | dd of=file conv=notrunc status=none
            kill -9 $!; wait $! || true
            start "$1"
            head -n 1 file
            kill $!; wait $!
            stat -c '%s %U' file
            """);
        assertEquals("written\n0 nobody", shell("""
            mkdir dev home; chown nobody home; chmod 755 .
            unshare --mount bash -ec '
              mount -t tmpfs tmpfs dev; mknod -m 666 dev/fuse c 10 229; mount --bind dev/fuse /dev/fuse; cd home
              setpriv --reuid nobody --regid nogroup --clear-groups --inh-caps +dac_read_search \\
                --ambient-caps +dac_read_search bash ../user.sh %s'""".formatted(Lockstep.ROOT.resolve("lockstep"))));
    }
}
