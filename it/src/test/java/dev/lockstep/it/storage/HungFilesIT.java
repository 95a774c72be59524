package dev.lockstep.it.storage;

import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTimeoutPreemptively;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.NeedsRoot;
import dev.lockstep.block.Pending;
import dev.lockstep.block.Ports;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.quorum.QuorumSettings;
import dev.lockstep.it.Lockstep;
import dev.lockstep.it.Monitor;
import dev.lockstep.it.Peer;
import dev.lockstep.it.StorageDaemon;
import dev.lockstep.it.Tool;
import dev.lockstep.it.VhostGuest;
import dev.lockstep.it.pair.Pair;
import dev.lockstep.it.storage.HangingFileSystem.Kind;
import dev.lockstep.nbd.client.RemoteDevice;
import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.function.Consumer;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;
import org.junit.jupiter.params.provider.ValueSource;

/// Tests that a file system that hangs costs only the requests that need it, and that each kind of server reports it.
@NeedsRoot
@Timeout(150)
class HungFilesIT extends HungFilesFixture {
    @Test
    void a_daemon_serves_its_other_exports_and_reports_a_silent_file_system() throws Exception {
        checkDaemon(Kind.SILENT, "off");
    }

    @ParameterizedTest
    @CsvSource({"SILENT,on", "FROZEN,off", "FROZEN,on"})
    void a_daemon_does_so_with_direct_io_and_during_a_freeze(Kind kind, String direct) throws Exception {
        checkDaemon(kind, direct);
    }

    private void checkDaemon(Kind kind, String direct) throws Exception {
        mount(kind);
        int port = Ports.free();
        StorageDaemon daemon = opened.add(StorageDaemon.start(
                directory,
                StorageDaemon.OURS,
                "--blockdev=driver=file,node-name=a,cache.direct=%s,filename=%s"
                        .formatted(direct, image(files.root, "a")),
                "--blockdev=driver=file,node-name=b,filename=" + image(directory, "b"),
                "--nbd-server=addr.type=unix,addr.path=nbd.sock",
                "--export=type=nbd,id=a,node-name=a,writable=on",
                "--export=type=nbd,id=b,node-name=b,writable=on",
                "--metrics=" + port));
        Writes late = hangUnderWrites(daemon.uri("a"));
        opened.add(daemon.monitor())
                .send(
                        "blockdev-add",
                        "{'driver': 'file', 'node-name': 'c', 'filename': '%s'}".formatted(files.root.resolve("c")));

        checkServes(daemon.uri("b"));
        assertEquals(2, query("qmp.sock", "query-named-block-nodes").size());
        awaitHealth(port, "a: no response within 5 seconds");
        files.thaw();
        late.verify();
        awaitHealth(port, "ok");
    }

    @Test
    void an_authorization_list_that_hangs_delays_only_new_clients() throws Exception {
        mount(Kind.SILENT);
        Path keys = Files.writeString(directory.resolve("keys.psk"), "qemu:" + "ab".repeat(32));
        Path list = Files.writeString(files.root.resolve("list"), "{\"policy\": \"allow\", \"rules\": []}");
        serve(
                Ports.free(),
                "--object=tls-creds-psk,id=tls,endpoint=server,dir=" + directory,
                "--object=authz-list-file,id=list,filename=" + list,
                "--tls-creds=tls",
                "--tls-authz=list",
                "--format=raw",
                image(directory, "a").toString());
        String uri = "nbds+unix://qemu@/?socket=%s&tls-psk-file=%s".formatted(directory.resolve("nbd.sock"), keys);
        RemoteDevice client = connect(uri);
        files.hang();
        assertThrows(BlockException.class, () -> connect(uri));
        assertTimeoutPreemptively(Duration.ofSeconds(30), () -> new Writes(client).verify());
        files.thaw();
        checkServes(uri);
    }

    /// The freeze makes the next store to the image's mapping log hang in a page fault.
    @Test
    void a_frozen_qcow2_image_does_not_stop_a_garbage_collection() throws Exception {
        mount(Kind.FROZEN);
        String image = files.root.resolve("a.qcow2").toString();
        Tool.succeed("img", "create", "-f", "qcow2", image, "8M");
        int port = Ports.free();
        Lockstep server = serve(port, "--format=qcow2", image);
        RemoteDevice client = connect(uri("nbd", ""));
        client.write(0, ByteBuffer.allocate(4096).putInt(0, 1), WriteFlag.NONE);
        files.hang();
        Pending late = client.startWrite(0, ByteBuffer.allocate(4096).putInt(0, 2), WriteFlag.NONE);
        awaitHealth(port, ".*no response within 5 seconds");

        String jcmd = System.getProperty("java.home") + "/bin/jcmd";
        Process collection = new ProcessBuilder(jcmd, "" + server.pid(), "GC.run").start();
        boolean hasEnded = collection.waitFor(Duration.ofSeconds(30));
        files.thaw();

        assertTrue(hasEnded);
        assertEquals(0, collection.exitValue());
        late.await();
    }

    @Test
    void a_plain_server_accepts_clients_and_reports_its_image() throws Exception {
        mount(Kind.SILENT);
        String image = files.root.resolve("a.qcow2").toString();
        Tool.succeed("img", "create", "-f", "qcow2", image, "8M");
        int port = Ports.free();
        Lockstep server = serve(port, "--format=qcow2", image);
        Writes late = hangUnderWrites(server.uri());
        assertEquals(8 << 20, connect(server.uri()).size());
        assertEquals(2, query("qmp.sock", "query-named-block-nodes").size());
        awaitHealth(port, ".*: no response within 5 seconds");
        files.thaw();
        late.verify();
        awaitHealth(port, "ok");
    }

    @ParameterizedTest
    @CsvSource({"SILENT,none", "SILENT,writeback", "FROZEN,none"})
    void a_quorum_continues_without_a_child(Kind kind, String cache) throws Exception {
        mount(kind);
        int port = Ports.free();
        Lockstep server = serve(port, "--format=raw", "--cache=" + cache, quorum());
        hangUnderWrites(server.uri()).verify();
        checkLacksChild(server, port);
    }

    /// The drive holds an image, a state and checksums, none of which the restarted server has read yet.
    @ParameterizedTest
    @ValueSource(booleans = {true, false})
    void a_hung_drive_costs_a_mirror_one_time_out(boolean readsFirst) throws Exception {
        mount(Kind.SILENT);
        String mirror = "quorum:1/2:%s:%s".formatted(image(files.root, "a"), image(directory, "b"));
        Tool.succeed("io", "-f", "raw", "-c", "write 0 8M", mirror);
        RemoteDevice client = connect(
                serve(Ports.free(), "--format=raw", "--cache=none", mirror).uri());
        Duration timeout = QuorumSettings.IO_TIMEOUT_DEFAULT;
        files.hang();
        long began = System.nanoTime();
        if (readsFirst) {
            client.read(6 << 20, ByteBuffer.allocate(BLOCK));
        }
        // A second time-out that begins in this period ends after the limit below.
        await().pollInSameThread().forever().until(() -> {
            client.write(512, ByteBuffer.allocate(512), WriteFlag.DURABLE);
            client.read(6 << 20, ByteBuffer.allocate(BLOCK));
            return System.nanoTime() - began > timeout.plusSeconds(4).toNanos();
        });
        Duration elapsed = Duration.ofNanos(System.nanoTime() - began);
        assertTrue(elapsed.compareTo(timeout.multipliedBy(2)) < 0, elapsed::toString);
    }

    @ParameterizedTest
    @ValueSource(strings = {"raw", "qcow2"})
    void a_quorum_starts_without_a_child(String format) throws Exception {
        mount(Kind.SILENT);
        int port = Ports.free();
        String quorum = quorum();
        Tool.succeed("img", "create", "-f", format, quorum, "8M");
        Tool.succeed("io", "-f", format, "-c", "write 0 64k", quorum);
        files.hang();
        checkLacksChild(serve(port, "--format=" + format, quorum), port);
    }

    @Test
    void a_daemon_exports_a_quorum_whose_child_cannot_be_locked() throws Exception {
        mount(Kind.SILENT);
        StorageDaemon daemon = opened.add(StorageDaemon.start(
                directory,
                StorageDaemon.OURS,
                "--blockdev=driver=file,node-name=a,filename=" + image(files.root, "a"),
                "--blockdev=driver=file,node-name=b,filename=" + image(directory, "b"),
                "--blockdev=driver=quorum,node-name=q,vote-threshold=1,io-timeout=4,children.0=a,children.1=b",
                "--nbd-server=addr.type=unix,addr.path=nbd.sock"));
        files.hang();
        opened.add(daemon.monitor())
                .execute("block-export-add", "{'type': 'nbd', 'id': 'q', 'node-name': 'q', 'writable': true}");
        checkServes(daemon.uri("q"));
        Path overlay = directory.resolve("overlay");
        opened.add(daemon.monitor())
                .execute(
                        "blockdev-snapshot-sync",
                        "{'node-name': 'q', 'snapshot-node-name': 'top', 'snapshot-file': '%s'}".formatted(overlay));
        files.thaw();
        eventually(() -> assertEquals(-1, Files.mismatch(files.root.resolve("a"), directory.resolve("b"))));
    }

    @ParameterizedTest
    @ValueSource(strings = {"on", "off"})
    void a_snapshot_of_a_quorum_does_not_wait_for_a_child(String noFlush) throws Exception {
        mount(Kind.SILENT);
        Path overlay = directory.resolve("overlay");
        Tool.succeed("img", "create", "-f", "qcow2", overlay.toString(), "8M");
        StorageDaemon daemon = opened.add(StorageDaemon.start(
                directory,
                StorageDaemon.OURS,
                "--blockdev=driver=quorum,node-name=q,vote-threshold=1,io-timeout=4,cache.no-flush=" + noFlush
                        + ",children.0.driver=file,children.0.filename=" + image(files.root, "a")
                        + ",children.1.driver=file,children.1.filename=" + image(directory, "b"),
                "--blockdev=driver=qcow2,node-name=top,file.driver=file,file.filename=" + overlay,
                "--nbd-server=addr.type=unix,addr.path=nbd.sock",
                "--export=type=nbd,id=q,node-name=q,writable=on"));
        checkServes(daemon.uri("q"));
        files.hang();
        opened.add(daemon.monitor()).execute("blockdev-snapshot", "{'node': 'q', 'overlay': 'top'}");
        checkServes(daemon.uri("q"));
    }

    @Test
    void a_quorum_replaces_a_child_that_hangs() throws Exception {
        mount(Kind.SILENT);
        int port = Ports.free();
        Lockstep server = serve(port, "--format=raw", quorum());
        checkServes(server.uri());
        files.hang();
        Tool.succeed(
                "quorum",
                "replace",
                "--monitor=" + socket("qmp.sock"),
                files.root.resolve("a").toString(),
                directory.resolve("d").toString());
        checkServes(server.uri());
        assertEquals(-1, Files.mismatch(directory.resolve("b"), directory.resolve("d")));
        awaitHealth(port, "ok");
    }

    @ParameterizedTest
    @ValueSource(strings = {"fuse", "vhost-user-blk"})
    void a_quorum_continues_through_another_kind_of_export(String type) throws Exception {
        mount(Kind.SILENT);
        int port = Ports.free();
        Path export = directory.resolve("export");
        StorageDaemon daemon = opened.add(StorageDaemon.start(
                directory,
                StorageDaemon.OURS,
                "--blockdev=driver=quorum,node-name=q,vote-threshold=1,io-timeout=4,cache.direct=on"
                        + ",children.0.driver=file,children.0.filename=" + image(files.root, "a")
                        + ",children.1.driver=file,children.1.filename=" + image(directory, "b"),
                "--blockdev=driver=file,node-name=c,filename=" + image(directory, "c"),
                "--nbd-server=addr.type=unix,addr.path=nbd.sock",
                "--export=type=nbd,id=c,node-name=c,writable=on",
                "--export=type=%s,id=q,node-name=q,writable=on,".formatted(type)
                        + (type.equals("fuse")
                                ? "mountpoint=" + mountpoint(export)
                                : "addr.type=unix,addr.path=" + export),
                "--metrics=" + port));
        Consumer<String> client = command -> assertTimeoutPreemptively(Duration.ofMinutes(1), () -> {
            if (type.equals("fuse")) {
                Peer.run("qemu-io", "-fraw", "-c", command, export.toString()).expectSuccess();
            } else {
                VhostGuest.runLibblkio(export, command);
            }
        });
        client.accept("write -P 7 0 64k");
        files.hang();
        client.accept("read -P 7 0 4k");
        client.accept("write -P 8 0 64k");
        checkServes(daemon.uri("c"));
        assertFalse(query("qmp.sock", "query-named-block-nodes").isEmpty());
        awaitHealth(port, "(?s).*hanging/a.*");
        files.thaw();
        awaitHealth(port, "ok");
        client.accept("read -P 8 0 64k");
    }

    @Test
    void a_fuse_export_serves_reads_and_reports_a_write_that_hangs() throws Exception {
        mount(Kind.FROZEN);
        int port = Ports.free();
        Path export = mountpoint(directory.resolve("export"));
        opened.add(StorageDaemon.start(
                directory,
                StorageDaemon.OURS,
                "--blockdev=driver=file,node-name=a,filename=" + image(files.root, "a"),
                "--export=type=fuse,id=a,node-name=a,writable=on,mountpoint=" + export,
                "--metrics=" + port));
        byte[] data = new byte[BLOCK];
        random.nextBytes(data);
        Path source = Files.write(directory.resolve("source"), data);
        files.hang();
        // If this process had the file open, each child process would wait for a flush when it closes the file.
        Process write =
                Peer.start(directory.resolve("dd.log"), "dd", "if=" + source, "of=" + export, "bs=4k", "conv=notrunc");
        awaitHealth(port, "a: no response within 5 seconds");
        assertTimeoutPreemptively(
                Duration.ofMinutes(1),
                () -> Peer.run("cmp", "-i1M", "-n4096", export.toString(), "/dev/zero")
                        .expectSuccess());
        assertTrue(write.isAlive());
        files.thaw();
        assertEquals(0, write.waitFor());
        assertEquals(ByteBuffer.wrap(data), ByteBuffer.wrap(Files.readAllBytes(files.root.resolve("a")), 0, BLOCK));
        awaitHealth(port, "ok");
    }

    private void checkLacksChild(Lockstep server, int port) throws Exception {
        checkServes(server.uri());
        assertEquals(
                "offline", query("qmp.sock", "query-quorum").get(0).get("state").asString());
        assertFalse(query("qmp.sock", "query-named-block-nodes").isEmpty());
        awaitHealth(port, "(?s).*hanging/a.*");
        files.thaw();
        awaitHealth(port, "ok");
    }

    @ParameterizedTest
    @CsvSource({"primary,true", "secondary,true", "primary,false", "secondary,false"})
    void a_pair_continues_on_its_other_node(String role, boolean hasImageThere) throws Exception {
        checkPair("sync", role, hasImageThere);
    }

    @ParameterizedTest
    @CsvSource({"checkpoint,primary,true", "checkpoint,secondary,false", "colo,primary,true", "colo,secondary,true"})
    void a_pair_with_buffers_does_so_too(String mode, String role, boolean hasImageThere) throws Exception {
        checkPair(mode, role, hasImageThere);
    }

    private void checkPair(String mode, String role, boolean hasImageThere) throws Exception {
        mount(Kind.SILENT);
        int port = Ports.free();
        startNode(mode, "a", "b", image(hasImageThere ? files.root : directory, "a"), files.root, port);
        startNode(mode, "b", "a", image(directory, "b"), directory, Ports.free());
        eventually(
                () -> Tool.succeed("colo", "promote", "--monitor", socket(role.equals("primary") ? "a.mon" : "b.mon")));
        // In `colo` mode, a secondary forwards no requests.
        boolean forwards = !mode.equals("colo");
        String served = uri(forwards || role.equals("primary") ? "a" : "b", "vm1");
        checkServes(served);
        for (String node : List.of("a", "b")) {
            Pair.awaitState(socket(node + ".mon"), "running");
        }
        if (!mode.equals("sync")) {
            // The next writes need the buffers.
            Tool.succeed("colo", "checkpoint", "--monitor", socket(role.equals("primary") ? "a.mon" : "b.mon"));
        }
        Writes late = hangUnderWrites(served);
        if (forwards || role.equals("secondary")) {
            late.verify();
            checkServes(served);
        } else {
            assertThrows(BlockException.class, late::verify);
            eventually(() -> assertEquals(
                    "primary", query("b.mon", "colo-status").get("role").asString()));
        }
        checkServes(uri("b", "vm1"));
        assertFalse(query("a.mon", "query-named-block-nodes").isEmpty());
        awaitHealth(port, "(?s).*the disk has failed.*");
        assertEquals("primary", query("b.mon", "colo-status").get("role").asString());
    }

    private void startNode(String mode, String name, String peer, Path image, Path state, int port) {
        List<String> command = new ArrayList<>(List.of(
                "colo",
                "node",
                "--name=vm1",
                "--mode=" + mode,
                "-fraw",
                "--io-timeout=4",
                Pair.HEARTBEAT_TIMEOUT,
                "--disk=" + image,
                "--state=" + state.resolve(name + ".state"),
                "--export=" + socket(name + ".sock"),
                "--listen=" + socket(name + ".data"),
                "--monitor=" + socket(name + ".mon"),
                "--peer=" + socket(peer + ".data"),
                "--peer-monitor=" + socket(peer + ".mon"),
                "--metrics=" + port));
        if (!mode.equals("sync")) {
            command.add("--buffers=" + state.resolve(name + ".buffers"));
        }
        Process node = Lockstep.launch(directory.resolve(name + ".log"), command.toArray(String[]::new));
        opened.add((AutoCloseable) () -> {
            node.destroyForcibly().waitFor();
            System.out.print(Files.readString(directory.resolve(name + ".log")));
        });
    }

    /// @param hung the secondary's image that is on the file system
    @ParameterizedTest
    @ValueSource(strings = {"disk", "hidden"})
    void a_colo_primary_continues_without_its_secondary(String hung) throws Exception {
        mount(Kind.SILENT);
        Path home = Files.createDirectory(directory.resolve("secondary"));
        List<String> nodes = new ArrayList<>();
        for (String name : List.of("disk", "hidden", "active")) {
            Path image = (name.equals(hung) ? files.root : home).resolve(name);
            Tool.succeed("img", "create", "-f", "qcow2", image.toString(), "8M");
            nodes.add("--blockdev=driver=qcow2,node-name=%s,file.driver=file,file.filename=%s".formatted(name, image));
        }
        int secondaryPort = Ports.free();
        StorageDaemon secondary = opened.add(StorageDaemon.start(
                home,
                StorageDaemon.OURS,
                nodes.get(0),
                nodes.get(1) + ",backing=disk",
                nodes.get(2) + ",backing=hidden",
                "--blockdev=driver=replication,node-name=replica,mode=secondary,top-id=top,file=active",
                "--blockdev=driver=quorum,node-name=top,vote-threshold=1,read-pattern=fifo,children.0=replica",
                "--blockdev=driver=file,node-name=other,filename=" + image(home, "other"),
                "--nbd-server=addr.type=unix,addr.path=nbd.sock",
                "--export=type=nbd,id=disk,node-name=disk,writable=on",
                "--export=type=nbd,id=other,node-name=other,writable=on",
                "--metrics=" + secondaryPort));
        Monitor secondaryMonitor = opened.add(secondary.monitor());
        secondaryMonitor.execute("xen-set-replication", "{'enable': true, 'primary': false}");
        int port = Ports.free();
        StorageDaemon primary = opened.add(StorageDaemon.start(
                directory,
                StorageDaemon.OURS,
                "--blockdev=driver=file,node-name=disk,filename=" + image(directory, "a"),
                "--blockdev=driver=quorum,node-name=top,vote-threshold=1,read-pattern=fifo,children.0=disk",
                "--blockdev=driver=replication,node-name=replica,mode=primary,timeout=6,file.driver=nbd,"
                        + "file.export=disk,file.server.type=unix,file.server.path=" + home.resolve("nbd.sock"),
                "--nbd-server=addr.type=unix,addr.path=nbd.sock",
                "--export=type=nbd,id=top,node-name=top,writable=on",
                "--metrics=" + port));
        Monitor monitor = opened.add(primary.monitor());
        monitor.execute("xen-set-replication", "{'enable': true, 'primary': true}");
        monitor.execute("x-blockdev-change", "{'parent': 'top', 'node': 'replica'}");
        awaitHealth(port, "ok");
        checkServes(primary.uri("top"));
        secondaryMonitor.execute("xen-colo-do-checkpoint", "{}");

        files.hang();
        checkServes(primary.uri("top"));
        assertTrue(
                query("qmp.sock", "query-xen-replication-status").get("error").asBoolean());
        awaitHealth(port, "(?s).*replica.*");
        secondaryMonitor.send("xen-colo-do-checkpoint", "{}");
        awaitHealth(secondaryPort, "(?s).*disk: no response.*");
        checkServes(secondary.uri("other"));
        for (String command : List.of("query-replication", "query-xen-replication-status", "query-named-block-nodes")) {
            assertFalse(query("secondary/qmp.sock", command).isEmpty());
        }
    }
}
