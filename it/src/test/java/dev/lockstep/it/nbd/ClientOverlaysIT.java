package dev.lockstep.it.nbd;

import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.NeedsPeers;
import dev.lockstep.block.NeedsRoot;
import dev.lockstep.block.Ports;
import dev.lockstep.block.open.Inherited;
import dev.lockstep.block.qcow2.Qcow2Device;
import dev.lockstep.block.qcow2.layout.UnknownExtension;
import dev.lockstep.image.Drivers;
import dev.lockstep.image.ImageSpec;
import dev.lockstep.image.OpenImage;
import dev.lockstep.it.Lockstep;
import dev.lockstep.it.Monitor;
import dev.lockstep.it.Peer;
import dev.lockstep.it.Tool;
import dev.lockstep.nbd.NbdProtocol;
import dev.lockstep.nbd.NbdUri;
import dev.lockstep.nbd.client.RemoteDevice;
import dev.lockstep.nbd.client.RemoteOptions;
import java.io.IOException;
import java.net.URLEncoder;
import java.nio.ByteBuffer;
import java.nio.ByteOrder;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Collections;
import java.util.List;
import java.util.concurrent.Callable;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import java.util.stream.Collectors;
import java.util.stream.Stream;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;

/// Tests `--temporary-overlays` and `--keep-overlays` of `lockstep nbd`. One client uses the Unix socket, and another
/// TCP.
@NeedsPeers
class ClientOverlaysIT extends OnDemandFixture {
    private static final String BY_ADDRESS = "ip-127.0.0.1.qcow2";
    private static final String BREAKING_READ = "--fault=read@7M+4k,drop";

    /// Finds its write after a broken connection, and exits without a disconnect.
    private static final String RECONNECTING_CLIENT = """
        import nbd, sys
        old, new = nbd.NBD(), nbd.NBD()
        old.connect_uri(sys.argv[1])
        old.pwrite(b'2' * 4096, 0)
        del old
        new.connect_uri(sys.argv[1])
        assert new.pread(4096, 0) == b'2' * 4096
        """;

    private final int port = Ports.free();
    private Path template;
    private Path overlays;

    @BeforeEach
    void createTemplate() throws IOException {
        template = Files.write(directory.resolve("template.raw"), filled(SIZE, 1));
        overlays = Files.createDirectory(directory.resolve("overlays"));
    }

    private void serveOverlays(boolean kept, Object... more) throws IOException {
        Stream<String> own = kept
                ? Stream.of("--keep-overlays=" + overlays, "--identify-by-address")
                : Stream.of("--temporary-overlays");
        serve(Stream.concat(Stream.concat(Stream.of("--listen=127.0.0.1:" + port), own), Stream.of(more))
                .toArray());
    }

    /// Writes to the start of a disk, and breaks the connection with [#BREAKING_READ].
    private static void writeAndBreak(RemoteDevice client, int value) throws BlockException {
        write(client, 0, value);
        client.flush();
        assertThrows(BlockException.class, () -> client.read(7 << 20, ByteBuffer.allocate(BLOCK)));
    }

    private void assertRejected(String export, String cause) {
        String message =
                assertThrows(BlockException.class, () -> connect(export)).getMessage();
        assertTrue(message.contains(cause), message);
    }

    private RemoteDevice connect(NbdUri uri) throws BlockException {
        return opened.add(RemoteDevice.open(RemoteOptions.of(uri)));
    }

    private RemoteDevice connectByTcp() throws BlockException {
        return connect(NbdUri.parse("nbd://127.0.0.1:" + port));
    }

    /// Omits the allocation log that an open qcow2 image has.
    private static List<String> filesIn(Path parent) throws IOException {
        try (Stream<Path> files = Files.list(parent)) {
            return files.map(it -> it.getFileName().toString())
                    .filter(it -> !it.endsWith(".maplog"))
                    .sorted()
                    .toList();
        }
    }

    @Test
    void each_anonymous_connection_has_a_temporary_overlay_that_leaves_nothing() throws IOException {
        serveOverlays(false, template);
        assertEquals(List.of(""), list());
        assertRejected("other/pc1", "must be 1 to 64 letters");
        RemoteDevice first = connectByTcp();
        RemoteDevice second = connectByTcp();
        assertFalse(first.export().has(NbdProtocol.FLAG_CAN_MULTI_CONN));
        write(first, 512, 2);
        write(second, 512, 3);
        assertHolds(first, 512, 2);
        assertHolds(first, 512 + BLOCK, 1);
        assertHolds(second, 512, 3);
        awaitExports("disk", "ip-127.0.0.1", "ip-127.0.0.1#2");
        try (Monitor monitor = monitor()) {
            List<String> drivers =
                    monitor.execute("query-named-block-nodes", "{}").findValuesAsString("drv");
            assertEquals(1, drivers.stream().filter("file"::equals).count(), drivers::toString);
        }
        first.close();
        second.close();
        awaitClosed(directory.resolve("tmp"));
        RemoteDevice third = connectByTcp();
        assertHolds(third, 512, 1);
        write(third, 0, 4);
        server.kill9();
        assertEquals(List.of(), filesIn(directory.resolve("tmp")));
        assertArrayEquals(filled(SIZE, 1), Files.readAllBytes(template));
    }

    @Test
    void a_temporary_overlay_waits_for_its_client_and_for_no_other() throws IOException {
        serveOverlays(false, BREAKING_READ, "--fault=read@6M+4k,drop,nth=1", template);
        String tcp = "nbd://127.0.0.1:" + port;
        for (String uri : List.of(tcp, "nbd+unix:///?socket=" + socket())) {
            Peer.run("/usr/bin/python3", "-c", RECONNECTING_CLIENT, uri).expectSuccess();
            // That process has left an overlay behind.
            Peer.run("qemu-io", "-f", "raw", "-c", "read -P 1 0 4k", uri).expectSuccess();
        }
        String output = Peer.run(
                        "qemu-io",
                        "--image-opts",
                        "driver=nbd,reconnect-delay=30,server.type=unix,server.path=" + socket(),
                        "-c",
                        "write -P 2 0 4k",
                        "-c",
                        "read 6M 4k",
                        "-c",
                        "read -P 2 0 4k")
                .expectSuccess()
                .output();
        assertTrue(output.contains("read 4096/4096 bytes at offset 0"), output);

        writeAndBreak(connect("pc1"), 2);
        assertHolds(connect("pc2"), 0, 1);
        try (RemoteDevice again = connect("pc1")) {
            assertHolds(again, 0, 2);
        }
        assertHolds(connect("pc1"), 0, 1);
        write(connect("pc1"), 0, 3);
        assertHolds(connect("pc1"), 0, 3);

        // This process has several sockets, as a relay has.
        writeAndBreak(connect(""), 4);
        assertRejected("", "has broken and lost its temporary overlay");
        writeAndBreak(connect("pc2"), 5);
        stop();
    }

    @Test
    void a_process_with_two_anonymous_connections_gets_neither_overlay_after_a_break() throws IOException {
        serveOverlays(false, template);
        // The program's name makes the server recognise the process although it has two sockets.
        Peer.run("bash", "-c", "exec -a qemu /usr/bin/python3 -c \"$0\" \"$1\"", """
                    import nbd, sys
                    other, old, new = nbd.NBD(), nbd.NBD(), nbd.NBD()
                    other.connect_uri(sys.argv[1])
                    old.connect_uri(sys.argv[1])
                    old.pwrite(b'2' * 4096, 0)
                    del old
                    try:
                        new.connect_uri(sys.argv[1])
                        sys.exit('the server has admitted what may be either client')
                    except nbd.Error as error:
                        assert 'policy' in error.string, error
                    assert other.pread(4096, 0) == bytes([1]) * 4096
                    """, "nbd://127.0.0.1:" + port)
                .expectSuccess();
        // Only that process is rejected, and not its address.
        assertHolds(connectByTcp(), 0, 1);
    }

    @Test
    void a_machine_that_reboots_gets_a_new_temporary_overlay_on_request() throws IOException {
        serveOverlays(false, "--discard-on-break", BREAKING_READ, template);
        for (String name : List.of("", "pc1")) {
            writeAndBreak(connect(name), 2);
            assertHolds(connect(name), 0, 1);
        }
    }

    /// A socket in repair mode closes without sending a packet.
    @Test
    @NeedsRoot
    void a_client_gets_its_temporary_overlay_before_the_server_has_noticed_the_break() throws IOException {
        serveOverlays(false, template);
        Peer.run("/usr/bin/python3", "-c", """
                    import nbd, socket
                    TCP_REPAIR = 19
                    old, new = nbd.NBD(), nbd.NBD()
                    old.connect_tcp('127.0.0.1', '%1$d')
                    old.pwrite(b'2' * 4096, 0)
                    with socket.fromfd(old.aio_get_fd(), socket.AF_INET, socket.SOCK_STREAM) as silent:
                        silent.setsockopt(socket.IPPROTO_TCP, socket.TCP_QUICKACK, 1)
                        silent.setsockopt(socket.IPPROTO_TCP, TCP_REPAIR, 1)
                    del old
                    new.connect_tcp('127.0.0.1', '%1$d')
                    assert new.pread(4096, 0) == b'2' * 4096
                    """.formatted(port)).expectSuccess();
    }

    @Test
    void the_longest_waiting_of_too_many_temporary_overlays_is_discarded_and_its_client_rejected() throws IOException {
        serveOverlays(false, BREAKING_READ, template);
        for (int number = 0; number <= 64; number++) {
            writeAndBreak(connect("/pc" + number), 2);
        }
        assertHolds(connect("/pc64"), 0, 2);
        assertRejected("/pc0", "name-pc0 was discarded");
        assertHolds(connect("/pc1"), 0, 2);
    }

    @Test
    void a_snapshot_outlasts_a_broken_connection_of_the_only_client() throws IOException {
        serve("-f", "raw", "-s", BREAKING_READ, template);
        writeAndBreak(connect(""), 2);
        try (RemoteDevice again = connect("")) {
            assertHolds(again, 0, 2);
        }
        assertEquals(0, server.await());
    }

    @Test
    void a_kept_overlay_needs_a_name_is_private_and_is_backed_up_without_its_client() throws IOException {
        serve("-xroot", "--keep-overlays=" + overlays, template);
        assertRejected("pc1", "not present");
        for (String name : List.of("", "../pc1", "a@b", "a".repeat(65))) {
            assertRejected("root/" + name, "must be 1 to 64 letters");
        }
        try (RemoteDevice first = connect("root/pc1");
                RemoteDevice second = connect("root/tls-alice")) {
            write(first, 0, 2);
            assertHolds(second, 0, 1);
        }
        assertEquals(List.of("name-pc1.qcow2", "name-tls-alice.qcow2"), filesIn(overlays));
        assertEquals(0600, (int) Files.getAttribute(overlays.resolve("name-pc1.qcow2"), "unix:mode") & 0777);
        awaitExports("disk");
        String output = backUp().expectSuccess().output();
        assertTrue(output.contains("of name-pc1 is complete"), output);
        assertHolds(connect("root/pc1"), 0, 2);
        stop();
        Peer.Result write = Tool.run("io", "-f", "raw", "-c", "write 0 512", template.toString());
        assertEquals(1, write.exit(), write::toString);
        assertTrue(write.errors().contains("name-pc1.qcow2"), write::toString);
    }

    @Test
    void an_anonymous_client_gets_no_kept_overlay_that_another_has_used() throws IOException {
        serve("--keep-overlays=" + overlays, template);
        connect("").close();
        try (RemoteDevice first = connect("")) {
            assertRejected("", "another client without a name uses");
            write(first, 0, 2);
        }
        assertRejected("", "rename the file to name-NAME.qcow2");
        awaitExports("disk");
        Files.move(overlays.resolve(filesIn(overlays).getFirst()), overlays.resolve("name-pc1.qcow2"));
        assertHolds(connect("pc1"), 0, 2);
    }

    @Test
    void an_encrypted_template_has_no_plain_overlay_unless_that_is_allowed() throws IOException {
        String secret = "--object=secret,id=key,data=password";
        Path luks = directory.resolve("template.luks");
        Tool.succeed("img", "create", secret, "-f", "luks", "-o", "key-secret=key,iter-time=1", "" + luks, "1M");
        String image = "driver=luks,key-secret=key,file.filename=" + luks;
        for (String mode : List.of("-s", "--temporary-overlays")) {
            serve(mode, secret, "--image-opts", image);
            RemoteDevice client = connect("");
            write(client, 100, 'x');
            assertHolds(client, 100, 'x');
            List<Path> stores = openFilesIn(directory.resolve("tmp"));
            assertEquals(1, stores.size());
            assertFalse(Files.readString(stores.getFirst(), StandardCharsets.ISO_8859_1)
                    .contains("x".repeat(16)));
            stop();
        }
        String kept = "--keep-overlays=" + overlays;
        String error = Lockstep.run("nbd", "-k", "" + socket(), "-xroot", kept, secret, "--image-opts", image)
                .expectErrorLine();
        assertTrue(error.contains("as plain text. Pass --decrypt"), error);
        serve("-xroot", kept, "--decrypt", secret, "--image-opts", image);
        write(connect("root/pc1"), 0, 2);
    }

    @Test
    void a_template_without_a_version_is_identified_by_its_content() throws IOException {
        String remote = directory.resolve("template.sock").toString();
        String uri = "nbd+unix:///?socket=" + remote;
        opened.add(Lockstep.start("nbd", "-f", "raw", "-t", "-e", "0", "-k", remote, template.toString()));
        serveOverlays(true, "-f", "raw", uri);
        write(connectByTcp(), 0, 2);
        stop();
        Peer.run("qemu-io", "-f", "raw", "-c", "write -P 9 5M 512", uri).expectSuccess();
        serveOverlays(true, "-f", "raw", uri);
        assertThrows(BlockException.class, this::connectByTcp);
        assertTrue(server.errors().contains("is based on earlier contents"), server::errors);
    }

    @Test
    void an_overlay_that_names_the_whole_disk_is_not_used_until_the_server_has_corrected_it() throws IOException {
        serveOverlays(true, "-f", "raw", "-o1M", template);
        write(connectByTcp(), 0, 2);
        stop();
        // Earlier releases have stored the name without the offset if they had a monitor.
        Path overlay = overlays.resolve(BY_ADDRESS);
        try (OpenImage image =
                OpenImage.open(new ImageSpec("" + overlay, "qcow2", false), Inherited.NOTHING, Drivers.all())) {
            Qcow2Device qcow2 = (Qcow2Device) image.image().bare();
            UnknownExtension record = qcow2.header().unknownExtensions().stream()
                    .filter(it -> it.type() == 0x4c53544d)
                    .findFirst()
                    .orElseThrow();
            String text =
                    StandardCharsets.UTF_8.decode(record.data()).toString().replaceFirst("json:.*", "" + template);
            qcow2.changeBacking(template.toString(), "raw");
            qcow2.storeExtension(new UnknownExtension(record.type(), StandardCharsets.UTF_8.encode(text)));
        }
        String error = Tool.run("img", "commit", overlay.toString()).expectErrorLine();
        assertTrue(error.contains("the same -P or -o as before"), error);
        error = Tool.run("img", "convert", "" + overlay, directory + "/flat.raw")
                .expectErrorLine();
        assertTrue(error.contains("the same -P or -o as before"), error);
        serveOverlays(true, "-f", "raw", "-o1M", template);
        assertHolds(connectByTcp(), 0, 2);
        stop();
        Tool.succeed("img", "commit", overlay.toString());
        Tool.succeed("io", "-r", "-f", "raw", "-c", "read -P 1 0 1M", "-c", "read -P 2 1M 4k", template.toString());
    }

    @Test
    void an_enlarged_overlay_can_be_used_after_its_commit() throws IOException {
        serveOverlays(true, "-f", "raw", template);
        write(connectByTcp(), 0, 2);
        stop();
        String overlay = overlays.resolve(BY_ADDRESS).toString();
        Tool.succeed("img", "resize", overlay, "+1M");
        Tool.succeed("img", "commit", overlay);
        Tool.succeed("io", "-c", "read -P 2 0 4k", "-c", "read -P 0 %d 1M".formatted(SIZE), overlay);
    }

    @Test
    void a_kept_overlay_is_shared_by_one_clients_connections_and_survives_a_crash() throws IOException {
        // A crash during the creation of an overlay leaves this file.
        Files.writeString(overlays.resolve(BY_ADDRESS + ".new"), "QFI");
        serveOverlays(true, template);
        RemoteDevice first = connectByTcp();
        RemoteDevice second = connectByTcp();
        RemoteDevice other = connect("");
        assertTrue(first.export().has(NbdProtocol.FLAG_CAN_MULTI_CONN));
        write(first, 0, 2);
        assertHolds(second, 0, 2);
        assertHolds(other, 0, 1);
        write(other, 0, 3);
        other.close();
        assertHolds(connect(""), 0, 3);
        connect("").flush();
        second.flush();
        server.kill9();

        serveOverlays(true, template);
        assertHolds(connect(""), 0, 3);
        write(connectByTcp(), 1 << 20, 4);
        stop();
        String byUser = "uid-%s.qcow2".formatted(Files.getAttribute(directory, "unix:uid"));
        assertEquals(List.of(BY_ADDRESS, byUser), filesIn(overlays));
        String file = overlays.resolve(BY_ADDRESS).toString();
        Peer.run("qemu-io", "-c", "read -P 2 0 4k", "-c", "read -P 1 4k 4k", "-c", "read -P 4 1M 4k", file)
                .expectSuccess();
        assertArrayEquals(filled(SIZE, 1), Files.readAllBytes(template));
    }

    @Test
    void an_overlay_can_be_deleted_or_renamed_before_a_dead_clients_connection_has_ended() throws IOException {
        serveOverlays(true, template);
        write(connectByTcp(), 0, 2);
        Path overlay = overlays.resolve(BY_ADDRESS);
        Files.delete(overlay);
        RemoteDevice reset = connectByTcp();
        assertHolds(reset, 0, 1);
        write(reset, 0, 3);
        Path renamed = overlays.resolve("uid-%s.qcow2".formatted(Files.getAttribute(directory, "unix:uid")));
        Files.move(overlay, renamed);
        assertHolds(connect(""), 0, 3);
        stop();
        Peer.run("qemu-io", "-c", "read -P 3 0 4k", renamed.toString()).expectSuccess();
    }

    @Test
    void a_link_to_an_unavailable_overlay_is_not_replaced() throws IOException {
        Path link = Files.createSymbolicLink(overlays.resolve(BY_ADDRESS), directory.resolve("unmounted/a.qcow2"));
        serveOverlays(true, template);
        assertThrows(BlockException.class, this::connectByTcp);
        assertTrue(server.errors().contains(link + ": No such file"), server::errors);
        assertTrue(Files.isSymbolicLink(link));
    }

    @Test
    void simultaneous_first_connections_share_one_new_overlay() throws Exception {
        serveOverlays(true, template);
        RemoteOptions options = options("");
        Callable<RemoteDevice> connection = () -> RemoteDevice.open(options);
        try (ExecutorService threads = Executors.newCachedThreadPool()) {
            int value = 1;
            for (Future<RemoteDevice> connected : threads.invokeAll(Collections.nCopies(8, connection))) {
                RemoteDevice client = opened.add(connected.get());
                assertHolds(client, 0, value);
                value++;
                write(client, 0, value);
            }
        }
    }

    @Test
    void each_tls_identity_has_its_own_file_in_the_directory() throws IOException {
        List<String> users =
                List.of("alice", "../alice", "..%2Falice", "127.0.0.1", "/".repeat(90) + "a", "/".repeat(90) + "b");
        Path keys = Files.writeString(
                directory.resolve("keys.psk"),
                users.stream().map(it -> it + ":" + "ab".repeat(32) + "\n").collect(Collectors.joining()));
        serveOverlays(
                true, "--object=tls-creds-psk,id=tls,endpoint=server,dir=" + directory, "--tls-creds=tls", template);
        for (boolean writes : List.of(true, false)) {
            for (String user : users) {
                String name = URLEncoder.encode(user, StandardCharsets.UTF_8);
                // The identity counts, and not the address.
                String uri = writes
                        ? "nbds://%s@127.0.0.1:%d/?tls-psk-file=%s".formatted(name, port, keys)
                        : "nbds+unix://%s@/?socket=%s&tls-psk-file=%s".formatted(name, socket(), keys);
                try (RemoteDevice client = connect(NbdUri.parse(uri))) {
                    if (writes) {
                        write(client, 0, 10 + users.indexOf(user));
                    }
                    assertHolds(client, 0, 10 + users.indexOf(user));
                }
            }
        }
        assertEquals(users.size(), filesIn(overlays).size());
        assertTrue(filesIn(overlays).containsAll(List.of("tls-alice.qcow2", "tls-..%2Falice.qcow2")));
    }

    @ParameterizedTest
    @ValueSource(booleans = {false, true})
    void a_client_at_its_limit_gets_enospc_and_keeps_its_data_while_another_continues(boolean kept) throws IOException {
        serveOverlays(kept, "--overlay-limit=2M", template);
        RemoteDevice full = connectByTcp();
        long[] end = {0};
        BlockException error = assertThrows(BlockException.class, () -> {
            for (; end[0] < SIZE; end[0] += BLOCK) {
                write(full, end[0], 2);
            }
        });
        assertEquals(BlockException.Kind.NO_SPACE, error.kind());
        assertTrue(end[0] > 1 << 20 && end[0] <= 2 << 20, () -> "full at " + end[0]);
        try (Monitor monitor = monitor()) {
            List<String> health = monitor.execute("query-disk-health", "{}").findValuesAsString("healthy");
            assertEquals(List.of("true", "true"), health);
        }
        write(full, 0, 3);
        full.flush();
        assertHolds(full, end[0] - BLOCK, 2);
        assertHolds(full, end[0], 1);
        write(connect(""), end[0], 4);
        stop();
        if (kept) {
            assertTrue(Files.size(overlays.resolve(BY_ADDRESS)) <= 2 << 20);
            Peer.run("qemu-img", "check", overlays.resolve(BY_ADDRESS).toString())
                    .expectSuccess();
            serveOverlays(true, "--overlay-limit=1M", "--discard=unmap", template);
            RemoteDevice above = connectByTcp();
            assertHolds(above, end[0] - BLOCK, 2);
            assertThrows(BlockException.class, () -> write(above, end[0], 5));
            above.discard(0, 1 << 20);
            above.flush();
            write(above, end[0], 5);
        }
    }

    @Test
    void kept_overlays_follow_a_copy_of_their_template_but_not_other_contents() throws IOException {
        serveOverlays(true, template);
        write(connectByTcp(), 0, 2);
        stop();

        Path copy = directory.resolve("copy.qcow2");
        Tool.succeed("img", "convert", "-O", "qcow2", template.toString(), copy.toString());
        Files.delete(template);
        serveOverlays(true, copy);
        assertHolds(connectByTcp(), 0, 2);
        stop();
        Path overlay = overlays.resolve(BY_ADDRESS);
        Peer.run("qemu-io", "-c", "read -P 1 4k 4k", overlay.toString()).expectSuccess();

        Tool.succeed("img", "release", copy.toString());
        Tool.succeed("io", "-c", "write -P 9 5M 512", copy.toString());
        serveOverlays(true, copy);
        byte[] before = Files.readAllBytes(overlay);
        assertThrows(BlockException.class, this::connectByTcp);
        assertTrue(server.errors().contains(overlay + " is based on earlier contents of " + copy), server::errors);
        assertHolds(connect(""), 0, 1);
        assertArrayEquals(before, Files.readAllBytes(overlay));
        Files.move(overlay, directory.resolve("old.qcow2"));
        assertHolds(connectByTcp(), 0, 1);
    }

    @ParameterizedTest
    @ValueSource(booleans = {false, true})
    void the_template_can_be_a_partition(boolean kept) throws IOException {
        ByteBuffer disk = ByteBuffer.allocate(SIZE).order(ByteOrder.LITTLE_ENDIAN);
        disk.put(450, (byte) 0x83).putInt(454, 2048).putInt(458, 4096).putShort(510, (short) 0xaa55);
        Files.write(template, disk.put(1 << 20, filled(BLOCK, 5)).array());
        serveOverlays(kept, "-P1", template);
        RemoteDevice client = connectByTcp();
        assertEquals(2 << 20, client.size());
        assertHolds(client, 0, 5);
        write(client, 0, 6);
        assertHolds(client, 0, 6);
        assertHolds(connect(""), 0, 5);
    }

    @Test
    void a_template_differs_if_only_its_ext4_superblock_has_changed() throws IOException {
        Peer.run("mkfs.ext4", "-qF", "-O", "metadata_csum", template.toString()).expectSuccess();
        serveOverlays(true, template);
        write(connectByTcp(), 1 << 20, 2);
        stop();
        Peer.run("debugfs", "-w", "-R", "ssv volume_name other", template.toString())
                .expectSuccess();
        serveOverlays(true, template);
        assertThrows(BlockException.class, this::connectByTcp);
        assertTrue(server.errors().contains("is based on earlier contents"), server::errors);
    }

    @Test
    void a_rebased_overlay_belongs_to_its_new_template() throws IOException {
        serveOverlays(true, template);
        write(connectByTcp(), 0, 2);
        stop();
        Path next = Files.write(directory.resolve("next.raw"), filled(SIZE, 7));
        Peer.run(
                        "qemu-img",
                        "rebase",
                        "-F",
                        "raw",
                        "-b",
                        "../next.raw",
                        overlays.resolve(BY_ADDRESS).toString())
                .expectSuccess();
        serveOverlays(true, template);
        assertThrows(BlockException.class, this::connectByTcp);
        stop();
        serveOverlays(true, next);
        assertHolds(connectByTcp(), 0, 2);
        assertHolds(connectByTcp(), 1 << 20, 1);
    }

    @ParameterizedTest
    @ValueSource(booleans = {false, true})
    void the_template_can_be_a_quorum_that_outvotes_a_child(boolean kept) throws IOException {
        Path second = Files.copy(template, directory.resolve("second.raw"));
        Path wrong = Files.write(directory.resolve("wrong.raw"), filled(SIZE, 9));
        String quorum = "quorum:2/3:%s:%s:%s".formatted(wrong, template, second);
        for (int start = 0; start < 2; start++) {
            serveOverlays(kept, "-f", "raw", quorum);
            RemoteDevice client = connectByTcp();
            assertHolds(client, 0, kept && start > 0 ? 2 : 1);
            write(client, 0, 2);
            assertHolds(client, BLOCK, 1);
            stop();
        }
        if (kept) {
            Tool.succeed(
                    "io",
                    "-r",
                    "-c",
                    "read -P 1 4k 4k",
                    overlays.resolve(BY_ADDRESS).toString());
        }
    }
}
