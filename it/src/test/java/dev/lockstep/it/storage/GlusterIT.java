package dev.lockstep.it.storage;

import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.Extent;
import dev.lockstep.block.NeedsRoot;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.it.Guest;
import dev.lockstep.it.Monitor;
import dev.lockstep.it.Peer;
import dev.lockstep.it.PeerServer;
import dev.lockstep.nbd.client.RemoteDevice;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Random;
import java.util.concurrent.Callable;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import java.util.stream.IntStream;
import org.junit.jupiter.api.BeforeAll;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import tools.jackson.databind.JsonNode;

/// Tests disks on a real GlusterFS, with a single-brick volume and a three-replica volume.
@NeedsRoot
class GlusterIT extends StoredDisks {
    private static final String ADDRESS = "10.99.0.1";

    @BeforeAll
    void start(@TempDir Path scratch) {
        start("gluster", scratch);
    }

    private static String uri(String volume, String file) {
        return "gluster://%s/%s/%s".formatted(ADDRESS, volume, file);
    }

    /// Runs a script in the namespaces of the servers.
    private void administer(String script) throws IOException {
        String daemon = Files.readString(directory.resolve("glusterd.pid")).strip();
        net.run("nsenter", "-m", "-t", daemon, "bash", "-ec", "cd '%s'\n%s".formatted(directory, script))
                .expectSuccess();
    }

    private void createVolume(String name, String bricks) throws IOException {
        administer("""
            gluster --mode=script volume create %s %s force
            gluster volume start %1$s
            timeout 30 bash -c 'until [ "$(gluster volume status %1$s detail | grep ^Online | sort -u | tr -d " ")" = Online:Y ]; do sleep 0.1; done'
            """.formatted(name, bricks));
    }

    @Override
    String name(String disk) {
        return uri("v1", disk);
    }

    @Test
    void a_backing_file_is_found_beside_its_overlay() {
        ours("img", "create", "-q", "-f", "qcow2", uri("v1", "base.qcow2"), "64M");
        ours("io", "-c", "write -P 9 6M 1M", uri("v1", "base.qcow2"));
        String above = uri("v1", "above.qcow2");
        ours("img", "create", "-q", "-f", "qcow2", "-b", "base.qcow2", "-F", "qcow2", above);
        ours("io", "-c", "read -P 9 6M 1M", above);
        assertTrue(ours("img", "info", above).contains(uri("v1", "base.qcow2")), above);
    }

    @Test
    void an_image_is_created_and_overwritten_on_a_dispersed_volume() throws IOException {
        createVolume("ec", "disperse 3 %s:%s/ec{0,1,2}".formatted(ADDRESS, directory));
        byte[] noise = new byte[1 << 20];
        new Random(6).nextBytes(noise);
        String local = Files.write(directory.resolve("dispersed.raw"), noise).toString();
        String image = uri("ec", "disk.qcow2");
        ours("img", "convert", "-O", "qcow2", local, image);
        ours("img", "convert", "-n", "-O", "qcow2", local, image);
        // Such a volume does not report that the file is open.
        String alias = image.replace(ADDRESS, ADDRESS + ":24007");
        for (String command : List.of("copy", "img convert")) {
            String[] words = "%s %s %s".formatted(command, image, alias).split(" ", -1);
            String error = Peer.run(net.lockstep(words)).expectErrorLine();
            assertTrue(error.contains("holds data of its source"), error);
        }
        ours("img", "compare", local, image);
    }

    @Test
    void a_daemon_makes_a_file_and_mirrors_a_disk_to_it() throws IOException {
        byte[] noise = new byte[8 << 20];
        new Random(4).nextBytes(noise);
        Path local = directory.resolve("local.raw");
        Files.write(local, noise);
        Path socket = directory.resolve("qmp");
        String chardev = "socket,path=%s,server=on,wait=off,id=c".formatted(socket);
        String place = """
            "driver": "gluster", "volume": "v3", "path": "mirror.raw",
            "server": [{"type": "inet", "host": "%s", "port": "24007"}]
            """.formatted(ADDRESS);
        String[] command = net.lockstep("daemon", "--chardev", chardev, "--monitor", "chardev=c");
        try (PeerServer _ = PeerServer.start(socket, command);
                Monitor monitor = new Monitor("unix:" + socket)) {
            monitor.execute("blockdev-create", """
                {"job-id": "make", "options":
                  {"driver": "gluster", "size": 8388608, "location": {%s}}}
                """.formatted(place).replace('\n', ' '));
            awaitJob(monitor, "make", "concluded");
            assertEquals(noise.length, Files.size(directory.resolve("b1/mirror.raw")));
            monitor.execute(
                    "blockdev-add",
                    "{\"driver\": \"file\", \"node-name\": \"disk\", \"filename\": \"%s\"}".formatted(local));
            monitor.execute("blockdev-add", "{\"node-name\": \"copy\", %s}".formatted(place.replace('\n', ' ')));
            monitor.execute(
                    "blockdev-mirror",
                    "{\"job-id\": \"m\", \"device\": \"disk\", \"target\": \"copy\", \"sync\": \"full\"}");
            awaitJob(monitor, "m", "ready");
            monitor.execute("quit", "{}");
        }
        ours("img", "compare", "-f", "raw", "-F", "raw", local.toString(), uri("v3", "mirror.raw"));
    }

    private static void awaitJob(Monitor monitor, String id, String status) {
        await().atMost(Duration.ofSeconds(60)).until(() -> {
            for (JsonNode job : monitor.execute("query-jobs", "{}")) {
                if (job.path("id").asString().equals(id)) {
                    assertTrue(job.path("error").isMissingNode(), job::toString);
                    return job.path("status").asString().equals(status);
                }
            }
            return false;
        });
    }

    @Test
    void newly_written_data_is_not_reported_as_a_hole() throws IOException {
        String disk = uri("v1", "sparse.raw");
        ours("img", "create", "-q", "-f", "raw", disk, "64M");
        try (PeerServer server = serve(disk);
                RemoteDevice device = connect(server)) {
            for (long at = 0; at < device.size(); at += 1 << 20) {
                device.write(at, ByteBuffer.allocate(4096).putInt(0, 1), WriteFlag.NONE);
                assertEquals(
                        Extent.Kind.DATA, device.extents(at, 4096).getFirst().kind());
            }
        }
    }

    @Test
    void a_file_that_a_rebalance_has_moved_is_not_reported_as_a_hole() throws IOException {
        createVolume("two", "%s:%s/two{0,1}".formatted(ADDRESS, directory));
        String disk = uri("two", "disk.raw");
        ours("img", "create", "-q", "-f", "raw", disk, "8M");
        ours("io", "-f", "raw", "-c", "write -P 1 0 1M", disk);
        try (PeerServer server = serve(disk);
                RemoteDevice device = connect(server)) {
            assertEquals(List.of(Extent.of(1 << 20, 7 << 20, Extent.Kind.HOLE)), device.extents(1 << 20, 7 << 20));
            administer("""
                old=$(dirname $PWD/two?/disk.raw)
                gluster --mode=script volume remove-brick two %s:$old start
                timeout 60 bash -c "while [ -s $old/disk.raw ]; do sleep 0.1; done"
                """.formatted(ADDRESS));
            assertEquals(Extent.Kind.DATA, device.extents(0, 8 << 20).getFirst().kind());
        }
    }

    @Test
    void a_full_brick_rejects_the_writes_that_it_cannot_store() throws IOException {
        administer(
                "truncate -s 24M small.img; mkfs.ext4 -q -m 0 small.img; mkdir small; mount -o loop small.img small");
        createVolume("small", "%s:%s/small/brick".formatted(ADDRESS, directory));
        String disk = uri("small", "disk.raw");
        ours("img", "create", "-q", "-f", "raw", disk, "32M");
        byte[] block = new byte[256 << 10];
        new Random(7).nextBytes(block);
        List<Long> acknowledged = new ArrayList<>();
        try (PeerServer server = serve(disk);
                RemoteDevice device = connect(server)) {
            BlockException full = assertThrows(BlockException.class, () -> {
                for (long at = 0; at < device.size(); at += block.length) {
                    device.write(at, ByteBuffer.wrap(block), WriteFlag.NONE);
                    acknowledged.add(at);
                }
            });
            assertEquals(BlockException.Kind.NO_SPACE, full.kind());
            device.flush();
            for (long at : acknowledged) {
                ByteBuffer read = ByteBuffer.allocate(block.length);
                device.read(at, read);
                assertEquals(ByteBuffer.wrap(block), read.flip());
            }
        }
    }

    @Test
    void data_is_not_reported_as_a_hole_while_other_requests_run() throws Exception {
        byte[] noise = new byte[8 << 20];
        new Random(5).nextBytes(noise);
        String disk = uri("v1", "full.raw");
        ours(
                "img",
                "convert",
                "-f",
                "raw",
                "-O",
                "raw",
                Files.write(directory.resolve("full"), noise).toString(),
                disk);
        try (PeerServer server = serve(disk);
                RemoteDevice device = connect(server);
                ExecutorService threads = Executors.newVirtualThreadPerTaskExecutor()) {
            List<Callable<Boolean>> clients = IntStream.range(0, 8)
                    .<Callable<Boolean>>mapToObj(client -> () -> {
                        long offset = (long) client << 20;
                        for (int round = 0; round < 300; round++) {
                            device.read(offset, ByteBuffer.allocate(4096));
                            assertEquals(
                                    List.of(Extent.of(offset, 1 << 20, Extent.Kind.DATA)),
                                    device.extents(offset, 1 << 20));
                        }
                        return true;
                    })
                    .toList();
            for (Future<Boolean> client : threads.invokeAll(clients)) {
                assertTrue(client.get());
            }
        }
    }

    @Test
    void a_file_opens_when_standard_error_is_a_socket_and_debug_selects_what_is_logged() throws IOException {
        ours("img", "create", "-q", "-f", "raw", uri("v1", "log.raw"), "1M");
        String withSocket = "import socket, subprocess, sys; a, b = socket.socketpair();"
                + " sys.exit(subprocess.call(sys.argv[1:], stderr=a))";
        List<String> command = new ArrayList<>(List.of("python3", "-c", withSocket));
        command.addAll(List.of(net.lockstep("img", "info", uri("v1", "log.raw"))));
        Peer.run(command.toArray(String[]::new)).expectSuccess();

        Path log = directory.resolve("client.log");
        String image = "driver=gluster,filename=%s,debug=8,logfile=%s".formatted(uri("v1", "log.raw"), log);
        ours("io", "-t", "unsafe", "-c", "write 0 4k", "--image-opts", image);
        assertTrue(Files.readString(log)
                .lines()
                .anyMatch(line -> line.contains("] D [") && line.contains("write-behind") && line.contains("WRITE")));
    }

    @Test
    void a_brick_that_dies_while_a_guest_writes_is_not_noticed() throws IOException {
        String disk = uri("v3", "disk.raw");
        ours("img", "create", "-q", "-f", "raw", disk, "" + SIZE);
        try (PeerServer server = serve(disk)) {
            writeThroughLossOf(directory.resolve("b2").toString().replace('/', '-'), server);
        }
    }

    @Test
    void the_loss_of_a_volume_fails_requests_and_the_server_can_still_exit() throws IOException {
        String disk = uri("lost", "disk.raw");
        ours("img", "create", "-q", "-f", "raw", disk, "8M");
        PeerServer server = serve(disk);
        try (server) {
            Guest.run(server.uri(), "write -P 1 0 1M", "flush");
            net.kill(directory.resolve("lost").toString().replace('/', '-'));
            String output = Guest.runFailing(server.uri(), "write -P 2 0 1M", "flush");
            assertTrue(output.contains("error") || output.contains("failed"), output);
            Peer.run("nbdinfo", "--size", server.uri()).expectSuccess();
        }
    }

    @Test
    void open_failures_give_a_one_line_error() {
        String none = Peer.run(net.lockstep("img", "info", uri("v1", "none")))
                .errors()
                .strip();
        assertEquals("lockstep img info: cannot open %s: No such file or directory".formatted(uri("v1", "none")), none);
        String hidden = "mount --bind /dev/null $(ldconfig -p | grep -o '/.*libgfapi.so.0'); exec \"$@\"";
        String[] command = net.lockstep("img", "info", uri("v1", "none"));
        String[] whole = new String[command.length + 6];
        System.arraycopy(new String[] {"unshare", "-m", "bash", "-c", hidden, "-"}, 0, whole, 0, 6);
        System.arraycopy(command, 0, whole, 6, command.length);
        String missing = Peer.run(whole).expectErrorLine();
        assertTrue(missing.endsWith("install the package libgfapi0"), missing);
    }
}
