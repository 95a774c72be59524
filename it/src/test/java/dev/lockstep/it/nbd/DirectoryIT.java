package dev.lockstep.it.nbd;

import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.NeedsPeers;
import dev.lockstep.block.Ports;
import dev.lockstep.block.Rounds;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.it.Lockstep;
import dev.lockstep.it.Monitor;
import dev.lockstep.it.Peer;
import dev.lockstep.it.RawNbd;
import dev.lockstep.it.Tool;
import dev.lockstep.nbd.Address;
import dev.lockstep.nbd.client.RemoteDevice;
import dev.lockstep.nbd.client.RemoteServer;
import java.io.IOException;
import java.io.InputStream;
import java.net.URI;
import java.nio.ByteBuffer;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.StandardCopyOption;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import java.util.stream.Stream;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;

/// Tests `lockstep nbd --directory`.
@NeedsPeers
class DirectoryIT extends OnDemandFixture {
    private Path images;

    @BeforeEach
    void createDirectory() throws IOException {
        images = Files.createDirectory(directory.resolve("images"));
    }

    private Path raw(String name, int value) throws IOException {
        return Files.write(images.resolve(name), filled(1 << 20, value));
    }

    private String create(String name, String format, String... options) {
        String file = images.resolve(name).toString();
        Tool.succeed(Stream.concat(Stream.of("img", "create", "-f", format, file, "8M"), Stream.of(options))
                .toArray(String[]::new));
        return file;
    }

    @Test
    void every_format_is_listed_and_keeps_the_unflushed_writes_of_its_last_client() throws IOException {
        List<String> formats =
                List.of("overlay", "parallels", "qcow", "qcow2", "qed", "raw", "vdi", "vhdx", "vmdk", "vpc");
        Files.createDirectory(images.resolve("base"));
        raw("base/below.raw", 0);
        create("a.overlay", "overlay", "-F", "raw", "-b", "base/below.raw");
        formats.stream().skip(1).forEach(format -> create("a." + format, format));
        create("b.vmdk", "vmdk", "-o", "subformat=twoGbMaxExtentSparse");
        create("c.vmdk", "vmdk", "-o", "subformat=monolithicFlat");
        List<String> names = Stream.concat(formats.stream().map("a."::concat), Stream.of("b.vmdk", "c.vmdk"))
                .toList();
        serve("--directory", images);
        assertEquals(names, list());
        for (String name : names) {
            try (RemoteDevice client = connect(name)) {
                write(client, BLOCK, 7);
            }
        }
        awaitClosed(images);
        awaitExports();
        String listed =
                Peer.run("nbdinfo", "--list", server.uri()).expectSuccess().output();
        assertEquals(
                names.size(),
                listed.lines().filter(it -> it.startsWith("export=")).count(),
                listed);
        awaitClosed(images);
        server.kill9();
        for (String name : names) {
            Tool.succeed(
                    "io", "-r", "-c", "read -P 7 4k 4k", images.resolve(name).toString());
        }
    }

    @Test
    void files_are_added_replaced_and_removed_while_clients_are_connected() throws IOException {
        serve("--directory", images);
        assertEquals(List.of(), list());
        Path file = raw("a b.raw", 1);
        RemoteDevice old = connect("a b.raw");
        Files.move(raw(".upload", 2), file, StandardCopyOption.ATOMIC_MOVE);
        assertHolds(connect("a b.raw"), 0, 2);
        assertHolds(old, 0, 1);
        awaitExports("a b.raw", "a b.raw#2");
        Files.delete(file);
        assertEquals(List.of(), list());
        assertThrows(BlockException.class, () -> connect("a b.raw"));
        assertHolds(old, 0, 1);
        stop();
    }

    @Test
    void clients_share_an_image_under_all_its_names_and_lock_it_until_the_last_has_left() throws IOException {
        String file = create("a.qcow2", "qcow2");
        Files.createSymbolicLink(images.resolve("latest"), Path.of("a.qcow2"));
        serve("--directory", images);
        RemoteDevice first = connect("a.qcow2");
        RemoteDevice second = connect("latest");
        write(first, 0, 3);
        first.close();
        assertHolds(second, 0, 3);
        assertTrue(Peer.run("qemu-io", "-c", "write 0 4k", file).errors().contains("lock"));
        write(second, 1 << 20, 4);
        stop();
        Peer.run("qemu-io", "-c", "read -P 3 0 4k", "-c", "read -P 4 1M 4k", file)
                .expectSuccess();
        Peer.run("qemu-img", "check", file).expectSuccess();
    }

    @Test
    void no_name_reaches_a_side_file_or_leaves_the_directory() throws IOException {
        Path outside = Files.write(directory.resolve("outside.raw"), filled(SIZE, 9));
        raw("a.raw", 1);
        Files.createDirectory(images.resolve("sub"));
        List<String> hidden = List.of(
                ".b.raw",
                "sub/b.raw",
                "b.bitmaps",
                "b.quorum",
                "b.origin",
                "b.switched",
                "b.lockstep",
                "b.lockstep.crc",
                "b.repagent",
                "b.repagent.closed",
                "b.data",
                "b.state",
                "b.state.regions",
                "b.raw.crc",
                "b.raw.partial-12",
                "b.qcow2.new");
        for (String name : hidden) {
            raw(name, 2);
        }
        Files.createSymbolicLink(images.resolve("out"), outside);
        Files.createSymbolicLink(images.resolve("side"), Path.of("b.quorum"));
        serve("--directory", images);
        assertEquals(List.of("a.raw"), list());
        List<String> others =
                List.of("", ".", "..", "../outside.raw", "" + outside, "sub", "./a.raw", "x".repeat(4000));
        for (String name : Stream.concat(hidden.stream(), others.stream()).toList()) {
            String message =
                    assertThrows(BlockException.class, () -> connect(name)).getMessage();
            assertTrue(message.contains("not present"), message);
        }
        assertFails("out", "it is a link to " + outside);
        assertFails("side", "it is a link to " + images.resolve("b.quorum"));
    }

    @Test
    void an_image_may_refer_only_to_files_below_the_directory() throws IOException {
        Path outside = Files.write(directory.resolve("outside.raw"), filled(SIZE, 9));
        Files.createDirectory(images.resolve("base"));
        raw("base/inside.raw", 1);
        Files.createSymbolicLink(images.resolve("base/link"), outside);
        create("good", "qcow2", "-F", "raw", "-b", "base/inside.raw");
        create("relative", "qcow2", "-F", "raw", "-b", "../outside.raw");
        create("linked", "qcow2", "-F", "raw", "-b", "base/link");
        create("json", "qcow2", "-F", "raw", "-b", "json:{\"file.filename\":\"%s\"}".formatted(outside));
        create("deep", "qcow2", "-F", "qcow2", "-b", "relative");
        create("data", "qcow2", "-o", "data_file=" + directory.resolve("data"));
        Files.writeString(images.resolve("extent"), """
            version=1
            CID=1
            parentCID=ffffffff
            createType="monolithicFlat"
            RW 2048 FLAT "../outside.raw" 0
            """);
        serve("--directory", images);
        assertHolds(connect("good"), 0, 1);
        for (String name : List.of("relative", "linked", "json", "deep", "data", "extent")) {
            assertFails(name, "cannot open export '%s'".formatted(name));
            assertTrue(
                    server.errors()
                            .lines()
                            .anyMatch(it -> it.matches(".*export '" + name + "'.*not a file in or below.*")),
                    server::errors);
        }
    }

    @Test
    void a_client_cannot_turn_a_raw_image_into_another_format() throws IOException {
        byte[] qcow2 = Files.readAllBytes(Path.of(create(".header", "qcow2")));
        raw("named.raw", 1);
        raw("probed.img", 1);
        serve("--directory", images);
        try (RemoteDevice named = connect("named.raw");
                RemoteDevice probed = connect("probed.img")) {
            named.write(0, ByteBuffer.wrap(qcow2), WriteFlag.NONE);
            assertThrows(BlockException.class, () -> probed.write(0, ByteBuffer.wrap(qcow2), WriteFlag.NONE));
            write(probed, 0, 5);
        }
        awaitClosed(images);
        assertEquals(1 << 20, connect("named.raw").size());
        assertHolds(connect("probed.img"), 0, 5);
    }

    @Test
    void a_damaged_or_locked_image_fails_only_its_own_clients_until_it_is_usable() throws IOException {
        raw("good.raw", 1);
        Path damaged = Path.of(create("damaged.qcow2", "qcow2"));
        byte[] intact = Files.readAllBytes(damaged);
        Files.write(damaged, Arrays.copyOf(intact, 40));
        String locked = create("locked.qcow2", "qcow2");
        Lockstep other = opened.add(Lockstep.start("nbd", "-k", directory + "/other.sock", locked));
        serve("--directory", images);
        RemoteDevice good = connect("good.raw");
        assertFails("damaged.qcow2", "cannot open export 'damaged.qcow2'");
        assertFails("locked.qcow2", "another program has this image open");
        assertHolds(good, 0, 1);
        Peer.Result listed = Tool.run("nbd", "-L", "-k", socket().toString());
        assertEquals(1, listed.exit());
        assertTrue(listed.output().contains("'good.raw'\n  size:  1048576"), listed::output);
        assertTrue(listed.errors().contains("'damaged.qcow2'"), listed::errors);
        Files.write(damaged, intact);
        assertEquals(0, other.terminate());
        assertHolds(connect("damaged.qcow2"), 0, 0);
        assertHolds(connect("locked.qcow2"), 0, 0);
        stop();
    }

    @Test
    void clients_reconnect_while_their_images_close_and_the_monitor_is_queried() throws Exception {
        List<String> names = List.of("a.qcow2", "b.qcow2");
        names.forEach(name -> create(name, "qcow2"));
        int port = Ports.free();
        serve("--directory", images, "--metrics", port);
        try (ExecutorService threads = Executors.newCachedThreadPool();
                Monitor monitor = monitor()) {
            List<Future<?>> clients = new ArrayList<>();
            for (int client = 0; client < 3; client++) {
                String name = names.get(client % 2);
                long start = client * (2L << 20);
                clients.add(threads.submit(() -> {
                    for (int round = 1; round <= Rounds.of(150); round++) {
                        try (RemoteDevice disk = RemoteDevice.open(options(name))) {
                            assertHolds(disk, start + (round - 1) % 256 * 8192L, round - 1);
                            write(disk, start + round % 256 * 8192L, round);
                        }
                    }
                    return null;
                }));
            }
            while (!clients.stream().allMatch(Future::isDone)) {
                for (String query : List.of("block", "blockstats", "block-exports", "named-block-nodes")) {
                    monitor.execute("query-" + query, "{}");
                }
                assertEquals("ok", fetch(port, "healthz").strip());
                assertTrue(fetch(port, "metrics").contains("lockstep_healthy 1"));
            }
            for (Future<?> client : clients) {
                client.get();
            }
            await().untilAsserted(() -> assertEquals(
                    0, monitor.execute("query-named-block-nodes", "{}").size()));
        }
        stop();
        assertEquals(List.of(), server.warnings());
    }

    private static String fetch(int port, String page) throws IOException {
        try (InputStream body = URI.create("http://127.0.0.1:%d/%s".formatted(port, page))
                .toURL()
                .openStream()) {
            return new String(body.readAllBytes(), StandardCharsets.UTF_8);
        }
    }

    @Test
    void the_monitor_counts_and_backs_up_an_open_image_but_does_not_switch_it() throws IOException {
        String file = create("a.qcow2", "qcow2");
        int port = Ports.free();
        serve("--directory", images, "--metrics", port);
        RemoteDevice client = connect("a.qcow2");
        write(client, 0, 3);
        await().untilAsserted(() -> assertTrue(
                fetch(port, "metrics").matches("(?s).*lockstep_requests_total\\{export=\"a.qcow2\"[^}]*write\"} 1.*")));
        try (Monitor monitor = monitor()) {
            String snapshot = "{'device': 'a.qcow2', 'snapshot-file': '%s/new.qcow2'}".formatted(directory);
            String error =
                    monitor.executeFailing("blockdev-snapshot-sync", snapshot).toString();
            assertTrue(error.contains("allows only filters"), error);
            monitor.execute(
                    "drive-backup",
                    "{'device': 'a.qcow2', 'job-id': 'j', 'sync': 'full', 'target': '%s/copy'}".formatted(directory));
            await().untilAsserted(() ->
                    assertEquals(0, monitor.execute("query-jobs", "{}").size()));
        }
        write(client, 0, 4);
        client.close();
        awaitClosed(images);
        Peer.run("qemu-io", "-c", "read -P 4 0 4k", file).expectSuccess();
        Peer.run("qemu-io", "-c", "read -P 3 0 4k", directory + "/copy").expectSuccess();
        stop();
    }

    @Test
    void a_backup_includes_the_images_without_a_client_and_reports_those_that_do_not_open() throws IOException {
        create("a.qcow2", "qcow2");
        create("b.raw", "raw");
        Files.write(images.resolve("damaged.qcow2"), new byte[] {'Q', 'F', 'I', (byte) 0xfb, 0, 0, 0, 3});
        serve("--directory", images);
        Peer.Result all = backUp();
        assertEquals(1, all.exit());
        assertTrue(all.errors().contains("cannot back up 'damaged.qcow2'"), all::errors);
        assertTrue(all.output().contains("of a.qcow2 is complete"), all::output);
        awaitClosed(images);
        String one = backUp("--disk=b.raw").expectSuccess().output();
        assertTrue(one.contains("of b.raw is complete: incremental") && !one.contains("a.qcow2"), one);
    }

    @Test
    void clients_leave_and_return_during_a_backup() throws IOException {
        String file = create("a.qcow2", "qcow2");
        serve("--directory", images);
        RemoteDevice client = connect("a.qcow2");
        client.write(0, ByteBuffer.wrap(filled(SIZE, 3)), WriteFlag.NONE);
        try (Monitor monitor = monitor()) {
            monitor.execute(
                    "drive-backup",
                    "{'device': 'a.qcow2', 'job-id': 'j', 'sync': 'full', 'speed': 1, 'target': '%s/copy'}"
                            .formatted(directory));
            for (int round = 1; round <= 2; round++) {
                client.close();
                awaitExports();
                client = connect("a.qcow2");
                write(client, SIZE - round * (1L << 20), 4);
            }
            client.close();
            monitor.execute("block-job-set-speed", "{'device': 'j', 'speed': 0}");
        }
        awaitClosed(images);
        assertHolds(connect("a.qcow2"), 6 << 20, 4);
        stop();
        Peer.run("qemu-io", "-c", "read -P 4 7M 4k", file).expectSuccess();
        Peer.run("qemu-io", "-c", "read -P 3 0 8M", directory + "/copy").expectSuccess();
    }

    @Test
    void a_client_may_describe_images_for_longer_than_the_handshake_limit() throws IOException {
        raw("a.raw", 1);
        raw("b.raw", 1);
        serve("--handshake-limit=5", "--directory", images);
        try (RemoteServer remote = RemoteServer.connect(options(""))) {
            await().during(Duration.ofSeconds(6))
                    .atMost(Duration.ofMinutes(1))
                    .until(() -> remote.describe("a.raw").size()
                            == remote.describe("b.raw").size());
        }
        assertEquals(List.of(), server.warnings());
    }

    @Test
    void ended_connections_leave_no_images_in_memory() throws IOException {
        create("a.qcow2", "qcow2");
        serve("--handshake-limit=0", "--directory", images);
        for (int round = 0; round < 50; round++) {
            connect("a.qcow2").close();
            awaitClosed(images);
        }
        connect("a.qcow2");
        String jcmd = System.getProperty("java.home") + "/bin/jcmd";
        Process histogram = new ProcessBuilder(jcmd, "" + server.pid(), "GC.class_histogram").start();
        String row = histogram
                .inputReader()
                .lines()
                .filter(it -> it.endsWith(".Qcow2Device"))
                .toList()
                .getFirst();
        assertTrue(Integer.parseInt(row.strip().split(" +", -1)[1]) < 10, row);
    }

    @Test
    void a_read_only_directory_also_serves_a_client_that_sends_export_name() throws IOException {
        raw("a.raw", 1);
        serve("-r", "--directory", images);
        assertTrue(connect("a.raw").capabilities().readOnly());
        try (RawNbd old = RawNbd.connect(new Address.Unix(socket()), "a.raw")) {
            ByteBuffer read = ByteBuffer.allocate(BLOCK);
            old.send(RawNbd.request(RawNbd.READ, 0, BLOCK));
            old.awaitReply(read);
            assertEquals(1, read.get(BLOCK - 1));
        }
    }

    @Test
    void a_file_without_write_permission_is_served_read_only_beside_its_overlay() throws IOException {
        Files.setAttribute(raw("base.raw", 1), "unix:mode", 0444);
        create("vm.qcow2", "qcow2", "-F", "raw", "-b", "base.raw");
        serve("--directory", images, "--cache=writethrough", "--discard=unmap", "--detect-zeroes=unmap");
        RemoteDevice base = connect("base.raw");
        assertTrue(base.capabilities().readOnly());
        write(connect("vm.qcow2"), 0, 2);
        assertHolds(base, 0, 1);
        stop();
    }

    @Test
    void encrypted_images_are_served_over_tls_to_authorized_clients_only() throws IOException {
        String secret = "secret,id=key,data=word";
        create("a.luks", "luks", "--object", secret, "-o", "key-secret=key,iter-time=10");
        Path keys = Files.writeString(
                directory.resolve("keys.psk"), "alice:%s\nbob:%s\n".formatted("ab".repeat(32), "cd".repeat(32)));
        serve(
                "--directory=" + images,
                "--object=" + secret,
                "--object=tls-creds-psk,id=tls,endpoint=server,dir=" + directory,
                "--object=authz-simple,id=auth,identity=alice",
                "--tls-creds=tls",
                "--tls-authz=auth",
                "--image-opts",
                "driver=luks,key-secret=key");
        String uri = "nbds+unix://%s@/a.luks?socket=" + socket() + "&tls-psk-file=" + keys;
        assertEquals(
                SIZE + "\n",
                Peer.run("nbdinfo", "--size", uri.formatted("alice"))
                        .expectSuccess()
                        .output());
        assertEquals(1, Peer.run("nbdinfo", "--size", uri.formatted("bob")).exit());
        assertThrows(BlockException.class, this::list);
        assertThrows(BlockException.class, () -> connect("a.luks"));
    }

    @ParameterizedTest
    @CsvSource(delimiter = '|', textBlock = """
        --directory images a.raw               | --directory replaces FILE
        --directory images -x a                | --directory and -x cannot be used together
        --directory images -P 1                | --directory and -P cannot be used together
        --directory missing                    | missing: No such file or directory
        --directory images -f qcow3            | unknown driver 'qcow3'
        --directory images --minimum-block 3   | a minimum block size of 3 bytes
        --temporary-overlays -r a.raw          | --temporary-overlays and -r cannot be used together
        --keep-overlays missing a.raw          | missing is not a writable directory
        --discard-on-break a.raw               | needs --temporary-overlays
        --overlay-limit 1G a.raw               | --overlay-limit needs
        --keep-overlays images null-co:// -s   | --keep-overlays and -s cannot be used together
        """)
    void a_wrong_command_line_is_rejected_at_the_start(String arguments, String expected) {
        String error = Lockstep.runIn(directory, ("nbd -k nbd.sock " + arguments).split(" +", -1))
                .expectErrorLine();
        assertTrue(error.contains(expected), error);
    }
}
