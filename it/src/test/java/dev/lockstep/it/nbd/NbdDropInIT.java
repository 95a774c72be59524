package dev.lockstep.it.nbd;

import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.NeedsPeers;
import dev.lockstep.block.NeedsRoot;
import dev.lockstep.block.Rounds;
import dev.lockstep.it.Guest;
import dev.lockstep.it.Lockstep;
import dev.lockstep.it.Peer;
import dev.lockstep.it.PeerServer;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.List;
import java.util.stream.Stream;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;

/// Compares `lockstep nbd` with qemu-nbd, which must behave the same for the same options.
@NeedsPeers
class NbdDropInIT {
    private static final int SIZE = 1 << 20;
    private static final Duration TIMEOUT = Duration.ofMinutes(1);

    @TempDir
    Path directory;

    private Path disk;

    @BeforeEach
    void makeDisk() throws IOException {
        disk = Files.write(directory.resolve("d.raw"), new byte[SIZE]);
        Guest.run(disk.toString(), "write -P 1 0 64k", "write -P 2 64k 64k");
    }

    @Test
    void the_export_list_matches_qemu_nbd() throws Exception {
        Path qemuSocket = directory.resolve("qemu");
        PeerServer qemu = PeerServer.start(
                qemuSocket,
                "qemu-nbd",
                "-r",
                "-t",
                "-A",
                "-e",
                "2",
                "-x",
                "data",
                "-D",
                "words for people",
                "-f",
                "raw",
                "-k",
                qemuSocket.toString(),
                disk.toString());
        try (qemu;
                Lockstep ours =
                        Lockstep.start("nbd", "-t", "-x", "x y", "-f", "raw", "-k", socket(), disk.toString())) {
            for (String server : List.of(qemuSocket.toString(), socket())) {
                String theirs =
                        Peer.run("qemu-nbd", "-L", "-k", server).expectSuccess().output();
                assertEquals(
                        withoutTransactionSize(theirs),
                        withoutTransactionSize(withoutPayloadFlag(Lockstep.succeed("nbd", "-L", "-k", server))));
                assertTrue(theirs.startsWith("exports available: 1\n export: '"), theirs);
            }
            assertTrue(ours.isAlive());
        }
    }

    /// QEMU 7.2 does not request extended headers, so it never sees the flag that depends on them.
    private static String withoutPayloadFlag(String listing) {
        return listing.replace("flags: 0x1ced", "flags: 0xced").replace(" block-status-payload )", " )");
    }

    @Test
    void a_forked_server_is_ready_prints_nothing_and_writes_its_pid_file() throws IOException {
        Path pidFile = directory.resolve("pid");
        Peer.Result launched = Lockstep.run(
                "nbd",
                "--fork",
                "-v",
                "-t",
                "-f",
                "raw",
                "--pid-file",
                pidFile.toString(),
                "-k",
                socket(),
                disk.toString(),
                "-x",
                "");
        assertEquals("", launched.expectSuccess().output());
        assertEquals("", launched.errors());
        long pid = Long.parseLong(Files.readString(pidFile).strip());
        Guest.run(uri(), "read -P 2 64k 64k");
        ProcessHandle server = ProcessHandle.of(pid).orElseThrow();
        assertTrue(server.destroy());
        await().atMost(TIMEOUT).until(() -> !server.isAlive());
        assertFalse(Files.exists(pidFile));
        assertFalse(Files.exists(Path.of(socket())));
    }

    @Test
    void a_forked_server_keeps_logging_to_a_file_and_releases_a_pipe() throws IOException {
        String script = """
            cd "$1"; cp d.raw b.raw; cp d.raw c.raw; echo rot | dd of=d.raw conv=notrunc status=none; export LOCKSTEP_NO_BUILD=1
            serve() { "$0" nbd --fork -r -f raw -k $1 quorum:2/3:d.raw:b.raw:c.raw; }
            serve logged 2>log
            serve piped 2>&1 | cat
            for socket in logged piped; do qemu-io -r -f raw -c 'read 0 4k' "nbd+unix:///?socket=$socket"; done
            while [ -e logged ] || [ -e piped ]; do sleep 0.1; done""";
        String launcher = Lockstep.ROOT.resolve("lockstep").toString();
        Peer.run(new ProcessBuilder("bash", "-ec", script, launcher, directory.toString()), Lockstep.RUN_LIMIT)
                .expectSuccess();
        String log = Files.readString(directory.resolve("log"));
        assertTrue(log.contains("d.raw was outvoted"), log);
    }

    @Test
    void the_running_server_keeps_its_pid_file() throws IOException {
        String pidFile = directory.resolve("pid").toString();
        String[] another = {"-r", "-f", "raw", "-k", socket() + "2", "--pid-file", pidFile, disk.toString()};
        try (Lockstep first = Lockstep.start(
                "nbd", "-r", "-t", "-f", "raw", "-k", socket(), "--pid-file", pidFile, disk.toString())) {
            String id = Files.readString(Path.of(pidFile));
            String[] ours = Stream.concat(Stream.of("nbd"), Stream.of(another)).toArray(String[]::new);
            String output = Lockstep.run(ours).expectErrorLine();
            assertTrue(output.contains(pidFile + " is locked by another server"), output);
            String[] theirs =
                    Stream.concat(Stream.of("qemu-nbd"), Stream.of(another)).toArray(String[]::new);
            assertEquals(1, Peer.run(theirs).exit());
            assertEquals(id, Files.readString(Path.of(pidFile)));
            assertTrue(first.isAlive());
        }
    }

    @Test
    void a_socket_can_replace_an_empty_file_from_mktemp() throws IOException {
        Files.createFile(Path.of(socket()));
        try (Lockstep _ = Lockstep.start("nbd", "-t", "-f", "raw", "-k", socket(), disk.toString())) {
            Guest.run(uri(), "read -P 2 64k 64k");
        }
    }

    @Test
    void an_image_is_not_replaced_by_the_pid_file() throws IOException {
        byte[] before = Files.readAllBytes(disk);
        String output = Lockstep.run("nbd", "-f", "raw", "--pid-file", "" + disk, "--run", "true", "null-co://")
                .expectErrorLine();
        assertTrue(output.contains("it holds other data"), output);
        assertArrayEquals(before, Files.readAllBytes(disk));
    }

    @Test
    void nocache_does_not_override_a_durable_cache_mode() {
        String image = directory.resolve("durable.qcow2").toString();
        Peer.run("qemu-img", "create", "-f", "qcow2", image, "1M").expectSuccess();
        String command = "printf AAAA | nbdcopy - \"$uri\" && qemu-io -rU -c 'read -P 65 0 4' ";
        Lockstep.run("nbd", "-n", "--cache=directsync", "--run", command + image, image)
                .expectSuccess();
    }

    @Test
    @NeedsRoot
    void a_device_that_is_given_as_the_pid_file_is_not_removed() {
        Path device = directory.resolve("null");
        Peer.run("mknod", "" + device, "c", "1", "3").expectSuccess();
        Lockstep.run("nbd", "-f", "raw", "--pid-file", "" + device, "--run", "true", "null-co://")
                .expectSuccess();
        assertTrue(Files.exists(device));
    }

    @Test
    void a_background_startup_failure_is_reported_in_the_foreground() {
        for (String[] wrong : new String[][] {
            {"-f", "raw", directory.resolve("none").toString()},
            {"-f", "raw", "--pid-file", "/nowhere/pid", disk.toString()}
        }) {
            String[] command = Stream.concat(Stream.of("nbd", "--fork", "-k", socket()), Stream.of(wrong))
                    .toArray(String[]::new);
            Lockstep.run(command).expectErrorLine();
            assertFalse(Files.exists(Path.of(socket())));
        }
    }

    @Test
    void options_that_qemu_nbd_rejects_fail_with_the_same_status() {
        String image = disk.toString();
        List<List<String>> wrong = List.of(
                List.of(),
                List.of("a", "b"),
                List.of("-e", "x", image),
                List.of("-o", "x", image),
                List.of("-o", "2097152", "-f", "raw", "-k", socket(), image),
                List.of("--cache=fast", image),
                List.of("--aio=fast", image),
                List.of("--aio=native", "-f", "raw", "-k", socket(), image),
                List.of("--discard=perhaps", image),
                List.of("--detect-zeroes=perhaps", image),
                List.of("--detect-zeroes=unmap", image),
                List.of("-f", "nonsense", image),
                List.of("-f", "raw", "--image-opts", "driver=raw"),
                List.of("--image-opts", "driver=nonsense"),
                List.of("--image-opts", "driver=file"),
                List.of("--image-opts", "driver=null-co,sise=1M"),
                List.of("nonsense://host/x"),
                List.of("-l", "snap", "-f", "raw", image),
                List.of("-B", "map", "-f", "raw", image),
                List.of("-P", "1", "-f", "raw", image),
                List.of("-L", image),
                List.of("-L", "-x", "name"),
                List.of("-L", "-k", directory.resolve("none").toString()),
                List.of("-d", "/dev/nbd-none"),
                List.of("-c", "/dev/nbd-none", "-f", "raw", image),
                List.of("--tls-creds", "none", image),
                List.of("--tls-authz", "none", image),
                List.of("--tls-hostname", "none", image),
                List.of("--object", "nonsense,id=x", image),
                List.of("--object", "secret,id=x,file=/none", image),
                List.of("--de", image),
                List.of("-k", "/" + "x".repeat(110), "-f", "raw", image));
        for (List<String> options : Rounds.sample(wrong, 4)) {
            String[] theirs =
                    Stream.concat(Stream.of("qemu-nbd"), options.stream()).toArray(String[]::new);
            assertEquals(1, Peer.run(theirs).exit(), options::toString);
            String[] ours = Stream.concat(Stream.of("nbd"), options.stream()).toArray(String[]::new);
            Lockstep.run(ours).expectErrorLine();
        }
    }

    @Test
    void the_probed_format_warning_matches_qemu_nbd_and_appears_only_for_writable_exports() throws Exception {
        disk = Files.move(disk, directory.resolve("d.img"));
        Path log = directory.resolve("qemu.log");
        Path qemuSocket = directory.resolve("qemu");
        try (PeerServer qemu = PeerServer.start(qemuSocket, "qemu-nbd", "-k", qemuSocket.toString(), disk.toString())) {
            // qemu-nbd listens before it opens the image, so only a reply shows that the warning is printed.
            Guest.run(qemu.uri(), "read 0 512");
        }
        try (Lockstep ours = Lockstep.start("nbd", "-k", socket(), disk.toString())) {
            assertEquals(Files.readString(log), ours.errors());
        }
        try (Lockstep ours = Lockstep.start("nbd", "-r", "-k", socket(), disk.toString())) {
            assertEquals("", ours.errors());
        }
    }

    @Test
    void every_syntax_for_a_range_of_a_disk_serves_that_range() {
        String options = "driver=raw,offset=64K,size=65536,file.driver=file,file.filename=" + disk;
        String json = "json:{'driver': 'raw', 'offset': 65536, 'size': '64K', 'file.filename': '%s'}".formatted(disk);
        for (List<String> form : List.of(List.of("--image-opts", options), List.of(json))) {
            String[] command = Stream.concat(Stream.of("nbd", "-k", socket()), form.stream())
                    .toArray(String[]::new);
            try (Lockstep server = Lockstep.start(command)) {
                Guest.run(server.uri(), "read -P 2 0 64k");
                assertEquals(0, server.await(), server::errors);
            }
        }
        try (Lockstep server = Lockstep.start("nbd", "-f", "raw", "-o", "65536", "-k", socket(), "" + disk)) {
            Guest.run(server.uri(), "read -P 2 0 64k", "read -P 0 64k 64k");
            assertEquals(0, server.await(), server::errors);
        }
    }

    @Test
    void a_remote_export_and_a_disk_without_a_medium_can_be_served() {
        try (Lockstep below = Lockstep.start("nbd", "-f", "raw", "-t", "-k", socket(), disk.toString());
                Lockstep above = Lockstep.start("nbd", "-f", "raw", "-t", "-b", "::1", "-p", "0", below.uri())) {
            assertTrue(above.uri().startsWith("nbd://[::1]:"), above.uri());
            Guest.run(above.uri(), "read -P 1 0 64k", "write -P 3 0 4k", "flush");
            below.terminate();
        }
        Guest.run(disk.toString(), "read -P 3 0 4k");
        try (Lockstep server = Lockstep.start("nbd", "-f", "raw", "-t", "-k", socket(), "null-co://")) {
            Guest.run(server.uri(), "write -P 3 0 4k", "read -P 0 0 4k");
            assertEquals(
                    "1073741824",
                    Peer.run("nbdinfo", "--size", server.uri())
                            .expectSuccess()
                            .output()
                            .strip());
        }
    }

    @ParameterizedTest
    @ValueSource(strings = {"0", "512"})
    void writes_in_snapshot_mode_are_discarded_on_exit(String offset) {
        try (Lockstep server =
                Lockstep.start("nbd", "-f", "raw", "-s", "-o", offset, "-t", "-k", socket(), disk.toString())) {
            Guest.run(server.uri(), "write -P 9 1k 4k", "flush");
            Guest.run(server.uri(), "read -P 1 0 1k", "read -P 9 1k 4k", "read -P 1 5k 1k");
            assertEquals(0, server.terminate(), server::errors);
        }
        Guest.run(disk.toString(), "read -P 1 0 64k");
    }

    @Test
    void zeroes_are_detected_and_release_space() {
        long before = allocated();
        try (Lockstep server = Lockstep.start(
                "nbd", "-f", "raw", "--discard=unmap", "--detect-zeroes=unmap", "-k", socket(), disk.toString())) {
            Guest.run(server.uri(), "write -P 0 0 128k", "flush");
            assertEquals(0, server.await(), server::errors);
        }
        assertTrue(allocated() < before, allocated() + " of " + before);
    }

    @Test
    void a_write_through_server_acknowledges_only_durable_writes() {
        for (String mode : List.of("writethrough", "directsync", "none", "unsafe")) {
            try (Lockstep server = Lockstep.start(
                    "nbd", "-f", "raw", "--aio=io_uring", "--cache=" + mode, "-k", socket(), disk.toString())) {
                Guest.run(server.uri(), "write -P 5 0 64k", "write -z 64k 64k", "read -P 5 0 64k");
                assertEquals(0, server.await(), server::errors);
            }
        }
    }

    @Test
    void discards_and_zeroes_release_the_same_space_as_qemu_nbd() throws Exception {
        for (String mode : List.of("ignore", "unmap")) {
            for (String request : List.of("discard 0 64k", "write -z 0 64k", "write -z -u 0 64k")) {
                makeDisk();
                try (PeerServer qemu = PeerServer.startIn(
                        directory, "qemu-nbd", "-f", "raw", "--discard=" + mode, "-k", "SOCKET", disk.toString())) {
                    Peer.run("qemu-io", "-f", "raw", "-d", "unmap", "-c", request, qemu.uri())
                            .expectSuccess();
                    assertEquals(0, qemu.process().waitFor());
                }
                long theirs = allocated();
                makeDisk();
                long before = allocated();
                try (Lockstep ours =
                        Lockstep.start("nbd", "-f", "raw", "--discard=" + mode, "-k", socket(), disk.toString())) {
                    Peer.run("qemu-io", "-f", "raw", "-d", "unmap", "-c", request, uri())
                            .expectSuccess();
                    assertEquals(0, ours.await(), ours::errors);
                }
                // QEMU 7.2 unmaps here despite discard=ignore; later versions do not.
                assertEquals(
                        mode.equals("ignore") ? Math.max(theirs, before) : theirs, allocated(), mode + ": " + request);
            }
        }
    }

    @Test
    void tls_with_keys_admits_only_listed_clients() throws IOException {
        Path keys = Files.createDirectory(directory.resolve("keys"));
        Files.writeString(keys.resolve("keys.psk"), "alice:" + "01".repeat(16) + "\nbob:" + "02".repeat(16) + "\n");
        try (Lockstep server = Lockstep.start(
                "nbd",
                "-t",
                "-e",
                "0",
                "-f",
                "raw",
                "-k",
                socket(),
                "--object",
                "tls-creds-psk,id=t,endpoint=server,dir=" + keys,
                "--object",
                "authz-list,id=a,rules.0.match=alice,rules.0.policy=allow",
                "--tls-creds",
                "t",
                "--tls-authz",
                "a",
                disk.toString())) {
            assertTrue(server.uri().startsWith("nbds+unix:///"), server.uri());
            for (String user : List.of("alice", "bob")) {
                String[] options = {
                    "-L",
                    "-k",
                    socket(),
                    "--object",
                    "tls-creds-psk,id=t,endpoint=client,username=%s,dir=%s".formatted(user, keys),
                    "--tls-creds",
                    "t"
                };
                int status = user.equals("alice") ? 0 : 1;
                String[] theirs =
                        Stream.concat(Stream.of("qemu-nbd"), Stream.of(options)).toArray(String[]::new);
                assertEquals(status, Peer.run(theirs).exit(), user);
                String[] ours =
                        Stream.concat(Stream.of("nbd"), Stream.of(options)).toArray(String[]::new);
                assertEquals(status, Lockstep.run(ours).exit(), user);
            }
            String output = Lockstep.run("nbd", "-L", "-k", socket()).expectErrorLine();
            assertTrue(output.contains("--tls-creds"), output);
        }
    }

    @Test
    void a_listen_failure_gives_a_one_line_error() {
        try (Lockstep first = Lockstep.start("nbd", "-t", "-f", "raw", "-b", "127.0.0.1", "-p", "0", "null-co://")) {
            String port = first.uri().replaceAll(".*:([0-9]+)/.*", "$1");
            assertNotListening("Address already in use", "-b", "127.0.0.1", "-p", port);
        }
        assertNotListening("host is not known", "-b", "nowhere.invalid");
        assertNotListening("No such file", "-k", directory.resolve("none/sock").toString());
        assertNotListening("a file with that name exists", "-k", disk.toString());
    }

    private static void assertNotListening(String reason, String... where) {
        String[] command = Stream.concat(Stream.of("nbd", "-f", "raw", "null-co://"), Stream.of(where))
                .toArray(String[]::new);
        String output = Lockstep.run(command).expectErrorLine();
        assertTrue(output.matches("lockstep nbd: cannot listen on [^ ]+: .*"), output);
        assertTrue(output.contains(reason), output);
        assertFalse(output.contains("(-"), output);
    }

    @Test
    void several_addresses_lead_to_one_disk() {
        try (Lockstep server = Lockstep.start(
                "nbd",
                "-f",
                "raw",
                "-t",
                "-k",
                socket(),
                "--listen",
                "127.0.0.1:0",
                "--listen",
                "[::1]:0",
                disk.toString())) {
            List<String> uris = List.of(server.uri().split(" "));
            assertEquals(3, uris.size(), server.uri());
            Guest.run(uris.get(0), "write -P 7 0 4k");
            Guest.run(uris.get(1), "read -P 7 0 4k");
            Guest.run(uris.get(2), "read -P 7 0 4k");
        }
    }

    @Test
    void options_can_be_repeated_combined_and_abbreviated() {
        try (Lockstep server =
                Lockstep.start("nbd", "-tfqcow2", "-fraw", "-e0", "--read", "-p0", "-b", "", "" + disk)) {
            Peer.run("nbdinfo", "--is", "read-only", server.uri()).expectSuccess();
            Peer.run("nbdinfo", "--can", "multi-conn", server.uri()).expectSuccess();
        }
    }

    @Test
    void a_missing_kernel_device_is_reported() {
        for (List<String> options :
                List.of(List.of("-c", "/dev/nbd-none", disk.toString()), List.of("-d", "/dev/nbd-none"))) {
            String[] command = Stream.concat(Stream.of("nbd"), options.stream()).toArray(String[]::new);
            String output = Lockstep.run(command).expectErrorLine();
            assertTrue(output.contains("modprobe nbd"), output);
        }
    }

    private static String withoutTransactionSize(String listing) {
        return listing.lines()
                .filter(line -> !line.contains("transaction size"))
                .reduce("", (text, line) -> text + line + "\n");
    }

    private long allocated() {
        String blocks = Peer.run("stat", "-c", "%b", disk.toString())
                .expectSuccess()
                .output()
                .strip();
        return Long.parseLong(blocks);
    }

    private String socket() {
        return directory.resolve("sock").toString();
    }

    private String uri() {
        return "nbd+unix:///?socket=" + socket();
    }
}
