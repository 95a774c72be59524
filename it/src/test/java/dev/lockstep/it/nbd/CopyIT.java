package dev.lockstep.it.nbd;

import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.NeedsPeers;
import dev.lockstep.block.NeedsRoot;
import dev.lockstep.it.Lockstep;
import dev.lockstep.it.Peer;
import dev.lockstep.it.PeerServer;
import dev.lockstep.it.Tool;
import java.io.IOException;
import java.io.RandomAccessFile;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Random;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

/// Compares `lockstep copy` with nbdcopy and qemu-img, for every kind of source and destination.
@NeedsPeers
class CopyIT {
    private static final int SIZE = 32 << 20;
    private static final int DATA = 1 << 20;

    @TempDir
    Path directory;

    private Path source;

    /// Creates a sparse file with two data ranges.
    @BeforeEach
    void makeSource() throws IOException {
        source = directory.resolve("source.raw");
        byte[] data = new byte[DATA];
        new Random(1).nextBytes(data);
        try (RandomAccessFile file = new RandomAccessFile(source.toFile(), "rw")) {
            file.setLength(SIZE);
            file.seek(4 << 20);
            file.write(data);
            file.seek(SIZE - DATA);
            file.write(data);
        }
    }

    @Test
    void between_servers_and_files_every_byte_arrives_and_holes_stay_holes() throws IOException {
        Path middle = directory.resolve("middle.qcow2");
        Path result = directory.resolve("result.raw");
        Path nbdcopys = directory.resolve("nbdcopy.raw");
        Peer.run("qemu-img", "create", "-q", "-f", "qcow2", middle.toString(), "32M")
                .expectSuccess();
        try (PeerServer from = serve(source);
                PeerServer to = qemuNbd(middle)) {
            copy("--flush", "--verify", from.uri(), to.uri());
            copy("--verify", to.uri(), result.toString());
            Peer.run("nbdcopy", to.uri(), nbdcopys.toString()).expectSuccess();
        }
        assertSame(source, middle, "qcow2");
        assertArrayEquals(Files.readAllBytes(source), Files.readAllBytes(result));
        assertTrue(kibibytes(result) <= kibibytes(nbdcopys), "more space than nbdcopy takes");
        assertTrue(kibibytes(middle) < 3 * DATA / 1024, "the image holds zeroes as data");
    }

    @Test
    void a_larger_destination_keeps_its_tail_unless_it_is_a_file() throws IOException {
        Path longer = directory.resolve("longer.raw");
        byte[] before = new byte[SIZE + DATA];
        new Random(2).nextBytes(before);
        Files.write(longer, before);
        try (PeerServer to = serve(longer)) {
            assertRefused("pass --force", source.toString(), to.uri());
            copy("--force", source.toString(), to.uri());
        }
        byte[] after = Files.readAllBytes(longer);
        System.arraycopy(Files.readAllBytes(source), 0, before, 0, SIZE);
        assertArrayEquals(before, after);
        copy("--force", source.toString(), longer.toString());
        assertArrayEquals(Files.readAllBytes(source), Files.readAllBytes(longer));
    }

    @Test
    void pipes_carry_every_byte_in_order() throws IOException {
        Path result = directory.resolve("result.raw");
        try (PeerServer from = serve(source)) {
            shell("$lockstep copy '%s' - | $lockstep copy - %s".formatted(from.uri(), result));
        }
        assertArrayEquals(Files.readAllBytes(source), Files.readAllBytes(result));
        assertTrue(kibibytes(result) < 3 * DATA / 1024, "zeroes take space");
        try (PeerServer to = qemuNbdRaw(result)) {
            shell("head -c 5000 %s | $lockstep copy --force - '%s'".formatted(source, to.uri()));
        }
        assertEquals(SIZE, Files.size(result));
    }

    @Test
    void the_allocated_option_allocates_the_whole_destination() throws IOException {
        Path result = directory.resolve("result.raw");
        copy("--allocated", source.toString(), result.toString());
        assertArrayEquals(Files.readAllBytes(source), Files.readAllBytes(result));
        assertTrue(kibibytes(result) >= SIZE / 1024);
    }

    @Test
    void progress_is_reported_in_machine_and_human_readable_form() throws IOException {
        Path progressFile = directory.resolve("told");
        Files.createFile(progressFile);
        shell("$lockstep copy --progress=3 %s null: 3>>%s".formatted(source, progressFile));
        List<String> lines = Files.readAllLines(progressFile);
        assertEquals("100/100", lines.getLast());
        Peer.Result bar = Lockstep.run("copy", "-p", source.toString(), "null:").expectSuccess();
        assertTrue(bar.errors().contains("100% ["), bar.errors());
    }

    @Test
    void an_invalid_option_leaves_the_destination_unchanged() throws IOException {
        Path existing = Files.writeString(directory.resolve("precious.raw"), "precious");
        // A reused JVM may have this descriptor open.
        String refusal = Lockstep.run(command("--progress=99", source.toString(), existing.toString()))
                .expectErrorLine();
        assertTrue(refusal.contains("not an open file"), refusal);
        assertEquals("precious", Files.readString(existing));
    }

    @Test
    void the_connection_count_is_capped_at_the_maximum() throws IOException {
        Path result = directory.resolve("result.raw");
        try (PeerServer from = serve(source)) {
            copy("--conn=64", from.uri(), result.toString());
        }
        assertArrayEquals(Files.readAllBytes(source), Files.readAllBytes(result));
    }

    @Test
    void copy_failures_give_a_one_line_error() {
        try (PeerServer small = PeerServer.startIn(directory, "nbdkit", "-f", "-U", "SOCKET", "memory", "1M")) {
            assertRefused("must not be smaller", source.toString(), small.uri());
        }
        assertRefused("same file", source.toString(), source.toString());
        shell("! $lockstep copy - '%1$s' <'%1$s'; test -s '%1$s'".formatted(source));
        assertRefused("No such file", directory.resolve("none").toString(), "null:");
        assertRefused("the path is empty", "", "null:");
        assertRefused("null: can only be a destination", "null:", source.toString());
        assertRefused("No space left", source.toString(), "/dev/full");
        assertRefused("power of 2", "--request-size=5000", source.toString(), "null:");
        assertRefused("cannot read back", "--verify", source.toString(), "null:");
    }

    @Test
    void a_file_that_the_source_server_reads_is_not_overwritten() throws IOException {
        byte[] before = Files.readAllBytes(source);
        Path top = directory.resolve("top.qcow2");
        Peer.run("qemu-img", "create", "-q", "-f", "qcow2", "-F", "raw", "-b", source.toString(), top.toString())
                .expectSuccess();
        try (PeerServer from = qemuNbd(top)) {
            assertRefused("has it open", from.uri(), source.toString());
            assertNotConverted(from, source);
            Path other = Files.writeString(directory.resolve("other"), "old data");
            Lockstep.run("img", "convert", "--force", from.uri(), other.toString())
                    .expectSuccess();
            assertArrayEquals(before, Files.readAllBytes(other));
        }
        try (PeerServer from =
                PeerServer.startIn(directory, "nbdkit", "-f", "-U", "SOCKET", "file", source.toString())) {
            assertNotConverted(from, source);
            for (String same : List.of(from.uri(), from.uri().replace("socket=/", "socket=/./"))) {
                String error = Lockstep.run("img", "convert", from.uri(), same).expectErrorLine();
                assertTrue(error.contains("holds data of its source"), error);
            }
        }
        assertRefused("has it open", "[", "nbdkit", "file", source.toString(), "]", source.toString());
        assertArrayEquals(before, Files.readAllBytes(source));
        shell("$lockstep copy [ nbdkit file '%1$s' ] /dev/stdout >'%2$s'; cmp '%1$s' '%2$s'".formatted(source, top));
    }

    private static void assertNotConverted(PeerServer from, Path to) {
        String error = Lockstep.run("img", "convert", from.uri(), to.toString()).expectErrorLine();
        assertTrue(error.contains("has it open"), error);
    }

    @Test
    void verify_detects_a_server_that_drops_writes() {
        try (PeerServer forgetful = PeerServer.startIn(directory, "nbdkit", "-f", "-U", "SOCKET", "null", "32M")) {
            assertRefused(
                    "differs from %s at offset %d".formatted(source, 4 << 20),
                    "--verify",
                    source.toString(),
                    forgetful.uri());
        }
    }

    @Test
    void a_copy_fails_if_the_server_rejects_some_requests() {
        try (PeerServer from = PeerServer.startIn(
                directory,
                "nbdkit",
                "-f",
                "-U",
                "SOCKET",
                "--filter=error",
                "file",
                source.toString(),
                "error-pread=ENOSPC",
                "error-pread-rate=50%")) {
            // 128 reads, so that one fails.
            String result = directory.resolve("r").toString();
            assertRefused("the server returned ENOSPC", "--no-extents", from.uri(), result);
            assertFalse(Files.exists(Path.of(result)));
        }
    }

    @Test
    void a_server_crash_during_a_copy_gives_a_one_line_error() throws Exception {
        Path result = directory.resolve("result.raw");
        try (PeerServer from = PeerServer.startIn(
                directory, "nbdkit", "-f", "-U", "SOCKET", "--filter=delay", "file", source.toString(), "rdelay=1")) {
            Path logFile = directory.resolve("said");
            Process copying = Lockstep.launch(
                    logFile, "copy", "--no-extents", "--allocated", "-C1", "-R1", from.uri(), result.toString());
            await().atMost(Duration.ofMinutes(1)).until(() -> kibibytes(directory.resolve(".result.raw.partial")) > 0);
            from.process().destroyForcibly();
            assertEquals(1, copying.waitFor());
            List<String> lines = Files.readAllLines(logFile);
            assertEquals(1, lines.size(), lines.toString());
            assertTrue(lines.getFirst().contains(from.uri()), lines.getFirst());
            assertFalse(Files.exists(result));
        }
    }

    private PeerServer serve(Path disk) {
        return PeerServer.startIn(directory, "nbdkit", "-f", "-U", "SOCKET", "file", disk.toString());
    }

    @Test
    void a_started_server_that_fails_at_its_end_fails_the_copy() throws IOException {
        Path plugin = Files.writeString(directory.resolve("unload.sh"), "kill -KILL $1");
        assertRefused(
                "exited with status 137",
                "--force",
                source.toString(),
                "[",
                "nbdkit",
                "eval",
                "get_size=echo 32M",
                "pread=exit 1",
                "pwrite=cat >/dev/null",
                "zero=:",
                "unload=sh %s $(cat %s)".formatted(plugin, directory.resolve("pid")),
                "-P",
                directory.resolve("pid").toString(),
                "]");
    }

    @Test
    void verification_fails_if_the_destination_cannot_store_its_cache() {
        try (PeerServer to = PeerServer.startIn(
                directory,
                "nbdkit",
                "-f",
                "-U",
                "SOCKET",
                "--filter=cache",
                "--filter=error",
                "memory",
                "32M",
                "error-pwrite-rate=1")) {
            assertRefused("is incomplete", "--verify", source.toString(), to.uri());
        }
    }

    /// nbdkit's null plugin drops the writes, so only the loop device's page cache has the data.
    @NeedsRoot
    @Test
    void verification_reads_the_drive_instead_of_the_page_cache() {
        shell("""
                cd %s; touch drive
                nbdfuse -P ready drive --command nbdkit -s null 32M &
                trap 'umount -l drive' EXIT
                until [ -s ready ]; do kill -0 $!; sleep 0.05; done
                loop=$(losetup --find --show --direct-io=on drive)
                trap 'losetup --detach $loop; umount -l drive' EXIT
                if "$lockstep" copy --verify source.raw $loop 2>errors; then exit 1; fi
                cat errors >&2
                grep -q 4194304 errors
                """.formatted(directory));
    }

    private PeerServer qemuNbd(Path disk) {
        return qemuNbd("qcow2", disk);
    }

    private PeerServer qemuNbdRaw(Path disk) {
        return qemuNbd("raw", disk);
    }

    private PeerServer qemuNbd(String format, Path disk) {
        return PeerServer.startIn(
                directory,
                "qemu-nbd",
                "-f",
                format,
                "-t",
                "-e",
                "0",
                "--discard=unmap",
                "-k",
                "SOCKET",
                disk.toString());
    }

    private static void assertSame(Path raw, Path other, String format) {
        Peer.run("qemu-img", "compare", "-f", "raw", "-F", format, raw + "", other + "")
                .expectSuccess();
    }

    private static long kibibytes(Path file) {
        if (!Files.exists(file)) {
            return 0;
        }
        String logFile = Peer.run("du", "-k", file.toString()).expectSuccess().output();
        return Long.parseLong(logFile.substring(0, logFile.indexOf('\t')));
    }

    private static void copy(String... arguments) {
        Tool.succeed(command(arguments));
    }

    private static void assertRefused(String words, String... arguments) {
        String logFile = Tool.run(command(arguments)).expectErrorLine();
        assertTrue(logFile.contains(words), logFile);
    }

    private static void shell(String script) {
        ProcessBuilder builder = new ProcessBuilder("bash", "-euo", "pipefail", "-c", script);
        builder.environment().put("lockstep", Lockstep.ROOT.resolve("lockstep").toString());
        builder.environment().put("LOCKSTEP_NO_BUILD", "1");
        Peer.run(builder, Duration.ofMinutes(1)).expectSuccess();
    }

    private static String[] command(String... arguments) {
        List<String> command = new ArrayList<>(List.of("copy"));
        command.addAll(List.of(arguments));
        return command.toArray(String[]::new);
    }
}
