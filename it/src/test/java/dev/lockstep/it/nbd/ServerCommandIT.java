package dev.lockstep.it.nbd;

import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.NeedsPeers;
import dev.lockstep.it.Lockstep;
import dev.lockstep.it.Peer;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Random;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

/// Tests the `[ COMMAND ]` syntax, with which Lockstep's tools start and stop a server as nbdinfo and nbdcopy do.
@NeedsPeers
class ServerCommandIT {
    private static final String LOCKSTEP = Lockstep.ROOT.resolve("lockstep").toString();
    private static final int SIZE = 3 << 20;

    @TempDir
    Path directory;

    private Path disk;

    @BeforeEach
    void makeDisk() throws IOException {
        byte[] bytes = new byte[SIZE];
        new Random(1).nextBytes(bytes);
        disk = Files.write(directory.resolve("d.raw"), bytes);
    }

    private static Peer.Result lockstep(String... arguments) {
        List<String> command = new ArrayList<>(List.of(LOCKSTEP));
        command.addAll(List.of(arguments));
        return Peer.run(command.toArray(String[]::new));
    }

    @Test
    void info_starts_nbdkit_and_matches_nbdinfo() {
        String ours = lockstep("info", "[", "nbdkit", "memory", "1M", "]")
                .expectSuccess()
                .output();
        String theirs = Peer.run("nbdinfo", "[", "nbdkit", "memory", "1M", "]").output();
        assertEquals(common(theirs), common(ours));
    }

    /// Removes the fields that nbdinfo 1.14 does not print, or prints only if `file` is installed.
    private static String common(String output) {
        return output.replaceAll("\t(content|can_block_status_payload|uri): .*\n", "");
    }

    @Test
    void a_single_client_server_is_queried_over_one_connection() throws IOException {
        Path image = directory.resolve("d.qcow2");
        Peer.run("qemu-img", "create", "-q", "-f", "qcow2", image.toString(), "1M")
                .expectSuccess();
        String output = lockstep("info", "[", "qemu-nbd", "-r", "-f", "raw", image.toString(), "]")
                .expectSuccess()
                .output();
        assertTrue(output.matches("(?s).*content: (QEMU QCOW|qcow2) .*"), output);
        assertEquals(
                "1048576\n",
                lockstep("info", "--size", "[", "qemu-nbd", "-r", "-f", "qcow2", "" + image, "]")
                        .expectSuccess()
                        .output());
    }

    @Test
    void copy_reads_from_one_server_and_writes_to_another() throws IOException {
        Path copy = directory.resolve("copy.raw");
        lockstep("copy", "[", "nbdkit", "file", "" + disk, "]", "" + copy).expectSuccess();
        assertEquals(-1, Files.mismatch(disk, copy));
        Path second = Files.write(directory.resolve("second.raw"), new byte[SIZE]);
        lockstep(
                        "copy",
                        "--verify",
                        "[",
                        "qemu-nbd",
                        "-r",
                        "-f",
                        "raw",
                        "" + disk,
                        "]",
                        "[",
                        LOCKSTEP,
                        "nbd",
                        "-f",
                        "raw",
                        "" + second,
                        "]")
                .expectSuccess();
        assertEquals(-1, Files.mismatch(disk, second));
    }

    @Test
    void a_missing_command_and_one_that_does_not_serve_give_different_errors() {
        assertTrue(lockstep("info", "[", "no-such-server", "]")
                .expectErrorLine()
                .contains("there is no command 'no-such-server'"));
        Peer.Result ended = lockstep("info", "[", "sh", "-c", "echo not today >&2; exit 3", "]");
        assertEquals(1, ended.exit());
        assertTrue(ended.errors().startsWith("not today\n"), ended.errors());
        assertTrue(ended.errors().contains("exited instead of serving"), ended.errors());
        assertTrue(lockstep("info", "[", "nbdkit", "null").expectErrorLine().contains("[ COMMAND ARGUMENT... ]"));
    }

    @Test
    void the_server_ends_with_its_client() throws Exception {
        Path pid = directory.resolve("pid");
        Process client = Peer.start(
                directory.resolve("log"),
                LOCKSTEP,
                "copy",
                "[",
                "nbdkit",
                "-f",
                "-P",
                pid.toString(),
                "--filter=delay",
                "pattern",
                "1G",
                "delay-read=1",
                "]",
                "null:");
        await().atMost(Duration.ofSeconds(60)).until(() -> Files.exists(pid));
        await().until(() -> !Files.readString(pid).isBlank());
        ProcessHandle server =
                ProcessHandle.of(Long.parseLong(Files.readString(pid).strip())).orElseThrow();
        Path socket = socketOf(server);
        assertTrue(Files.exists(socket), socket.toString());
        client.destroy();
        client.waitFor();
        await().atMost(Duration.ofMinutes(1)).until(() -> !server.isAlive());
        assertFalse(Files.exists(socket.getParent()), socket + " was not removed");
    }

    /// The file of the listening socket that was passed to a server.
    private static Path socketOf(ProcessHandle server) throws IOException {
        Path descriptor = Path.of("/proc/" + server.pid() + "/fd/3");
        String inode = Files.readSymbolicLink(descriptor).toString().replaceAll("\\D", "");
        return Files.readAllLines(Path.of("/proc/net/unix")).stream()
                .filter(line -> line.contains(" " + inode + " /"))
                .map(line -> Path.of(line.substring(line.indexOf('/'))))
                .findFirst()
                .orElseThrow();
    }

    @Test
    void output_to_a_full_device_is_an_error() {
        String server = " [ nbdkit memory 1M ] > /dev/full";
        for (String command : List.of(" info", " info --map", " info --json")) {
            Peer.run("sh", "-c", LOCKSTEP + command + server).expectErrorLine();
        }
    }
}
