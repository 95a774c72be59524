package dev.lockstep.it.program;

import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.NeedsPeers;
import dev.lockstep.it.Guest;
import dev.lockstep.it.Lockstep;
import dev.lockstep.it.Peer;
import java.io.IOException;
import java.io.RandomAccessFile;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.List;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

/// Tests the command line's exit statuses and its use of standard output and standard error.
@NeedsPeers
class CommandLineIT {
    private static final int SIZE = 1 << 20;

    @TempDir
    Path directory;

    private Path disk;

    @BeforeEach
    void makeDisk() throws IOException {
        disk = directory.resolve("d.raw");
        try (RandomAccessFile file = new RandomAccessFile(disk.toFile(), "rw")) {
            file.setLength(SIZE);
        }
    }

    @Test
    void help_and_version_go_to_standard_output() {
        for (String[] command : new String[][] {{"--help"}, {"nbd", "--help"}, {"colo", "failover", "-h"}, {}}) {
            Peer.Result help = Lockstep.run(command).expectSuccess();
            assertTrue(help.output().startsWith("Usage: lockstep"), help.output());
            assertEquals("", help.errors());
        }
        assertTrue(Lockstep.succeed("colo", "status", "--version").startsWith("lockstep "));
    }

    @Test
    void options_describe_their_values() {
        String places =
                Lockstep.run("daemon", "--chardev", "help").expectSuccess().output();
        assertEquals("Available chardev backend types:\n  socket\n  stdio\n", places);
        String objects =
                Lockstep.run("daemon", "--object", "help").expectSuccess().output();
        assertTrue(objects.contains("  throttle-group\n"), objects);
    }

    @Test
    void a_usage_error_is_one_line_that_refers_to_the_help() {
        assertRefused("unknown option '--persistant'", "nbd", "--persistant", "x");
        assertRefused("did you mean", "nbd", "--persistant", "x");
        assertRefused("lockstep nbd --help", "nbd", "--persistant", "x");
        assertRefused("FILE", "nbd");
        assertRefused("unknown command 'server'", "server");
        assertRefused("a command is required", "colo");
        assertRefused("--monitor", "colo", "status");
        assertRefused("unix:PATH", "colo", "status", "--monitor", "nonsense");
        assertRefused("unknown format 'bochs'", "nbd", "-f", "bochs", disk.toString());
        assertRefused("--cache", "nbd", "--cache=fast", disk.toString());
    }

    @Test
    void open_and_connection_failures_give_a_one_line_error() throws IOException {
        assertRefused(
                "No such file", "nbd", "-f", "raw", directory.resolve("none").toString());
        assertRefused("directory", "nbd", "-f", "raw", directory.toString());
        assertRefused("cannot connect to unix:", "colo", "status", "--monitor", "unix:" + directory.resolve("none"));
        Path image = directory.resolve("image");
        Files.writeString(image, "Bochs Virtual HD Image" + "\0".repeat(1002));
        assertRefused("is a bochs image", "nbd", image.toString());
    }

    @Test
    void a_file_name_that_is_not_utf_8_is_rejected_instead_of_changed() {
        String launcher = Lockstep.ROOT.resolve("lockstep").toString();
        String sentence = Peer.run(
                        "bash",
                        "-c",
                        "LOCKSTEP_NO_BUILD=1 \"$0\" img create \"$1\"/$'caf\\xe9' 1M",
                        launcher,
                        directory.toString())
                .expectErrorLine();
        assertTrue(sentence.contains("is not valid UTF-8"), sentence);
        assertTrue(Files.notExists(directory.resolve("caf\ufffd")));
    }

    @Test
    void a_remotely_reachable_monitor_requires_the_insecure_option() {
        assertRefused(
                "--insecure",
                "colo",
                "secondary",
                "--name",
                "vm1",
                "--disk",
                disk.toString(),
                "--buffers",
                "ram",
                "--listen",
                "127.0.0.1:0",
                "--export",
                "unix:" + directory.resolve("s"),
                "--monitor",
                "0.0.0.0:0");
    }

    @Test
    void nbd_prints_one_line_and_ends_with_its_last_client() {
        try (Lockstep server = Lockstep.start("nbd", "-f", "raw", "-k", socket(), disk.toString())) {
            Guest.run(server.uri(), "write -P 7 0 4k", "flush");
            assertEquals(0, server.await(), server::errors);
            assertEquals(List.of(), server.furtherOutput());
            assertEquals("", server.errors());
        }
        Guest.run(disk.toString(), "read -P 7 0 4k");
    }

    @Test
    void a_persistent_nbd_server_ends_with_sigterm_and_status_0() throws IOException {
        Path pidFile = directory.resolve("pid");
        try (Lockstep server = Lockstep.start(
                "nbd",
                "-f",
                "raw",
                "-t",
                "-x",
                "data",
                "-b",
                "127.0.0.1",
                "-p",
                "0",
                "--pid-file",
                pidFile.toString(),
                disk.toString())) {
            assertTrue(server.uri().matches("nbd://127\\.0\\.0\\.1:\\d+/data"), server.uri());
            assertEquals(server.pid(), Long.parseLong(Files.readString(pidFile).strip()));
            Guest.run(server.uri(), "write -P 1 0 4k");
            Guest.run(server.uri(), "read -P 1 0 4k");
            assertTrue(server.isAlive());
            assertEquals(0, server.terminate(), server::errors);
            assertEquals("", server.errors());
        }
        assertFalse(Files.exists(pidFile));
    }

    @Test
    void a_probed_format_causes_a_warning_and_protects_the_first_sector() throws IOException {
        Path mark = Files.write(directory.resolve("mark"), new byte[] {'Q', 'F', 'I', (byte) 0xfb});
        Path probed = Files.move(disk, directory.resolve("d.img"));
        try (Lockstep server = Lockstep.start("nbd", "-t", "-k", socket(), probed.toString())) {
            assertTrue(server.errors().contains("probing guessed raw"), server.errors());
            Guest.run(server.uri(), "write -P 1 0 4k");
            String output = Guest.runFailing(server.uri(), "write -s %s 0 512".formatted(mark));
            assertTrue(output.contains("write failed"), output);
            Guest.run(server.uri(), "read -P 1 0 4k");
        }
    }

    @Test
    void sigint_also_exits_with_status_0() {
        try (Lockstep server = Lockstep.start("nbd", "-f", "raw", "-t", "-k", socket(), disk.toString())) {
            server.signal("INT");
            assertEquals(0, server.await(), server::errors);
            await().atMost(Duration.ofMinutes(1)).until(() -> !Files.exists(directory.resolve("sock")));
        }
    }

    private String socket() {
        return directory.resolve("sock").toString();
    }

    private static void assertRefused(String reason, String... command) {
        Peer.Result result = Lockstep.run(command);
        String output = result.expectErrorLine();
        assertTrue(output.contains(reason), output);
        assertEquals("", result.output());
    }
}
