package dev.lockstep.control;

import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.NeedsRoot;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.file.FdSets;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.memory.MemoryDevice;
import dev.lockstep.block.posix.Libc;
import dev.lockstep.image.Drivers;
import dev.lockstep.nbd.Export;
import dev.lockstep.nbd.client.RemoteDevice;
import dev.lockstep.nbd.server.NbdServer;
import dev.lockstep.qmp.Event;
import java.io.IOException;
import java.io.RandomAccessFile;
import java.lang.foreign.Arena;
import java.lang.foreign.MemorySegment;
import java.lang.foreign.ValueLayout;
import java.nio.ByteBuffer;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.StandardOpenOption;
import java.util.Arrays;
import java.util.List;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;
import tools.jackson.databind.JsonNode;

/// Tests the options, references and events that programs written for qemu-storage-daemon rely on.
final class QemuCompatibilityTest {
    private static final int MIB = 1 << 20;

    @TempDir
    Path directory;

    @SuppressWarnings("NullAway.Init")
    private Monitored daemon;

    @BeforeEach
    void start() throws Exception {
        daemon = new Monitored(directory);
    }

    @AfterEach
    void stop() throws IOException {
        daemon.close();
    }

    @SuppressWarnings("AnnotateFormatMethod")
    private void run(String command, String arguments, Object... values) throws Exception {
        JsonNode _ = daemon.run(command, String.format(arguments, values));
    }

    private static String file(Object path) {
        return "{'driver': 'file', 'filename': '%s'}".formatted(path);
    }

    private Path emptyFile(String name, int bytes) throws IOException {
        return Files.write(directory.resolve(name), new byte[bytes]);
    }

    private void format(String driver, String file, int bytes) throws Exception {
        run(
                "blockdev-create",
                "{'job-id': 'j', 'options': {'driver': '%s', 'file': %s, 'size': %d}}",
                driver,
                file,
                bytes);
        awaitJob("concluded");
        run("job-dismiss", "{'id': 'j'}");
    }

    private void awaitJob(String status) {
        await().until(() -> {
            JsonNode job = daemon.run("query-jobs", "{}").path(0);
            assertFalse(job.has("error"), job::toString);
            return job.path("status").asString().equals(status);
        });
    }

    private Path qcow2(String name) throws Exception {
        Path path = emptyFile(name, 0);
        format("qcow2", file(path), 4 * MIB);
        return path;
    }

    private RemoteDevice export(String node, boolean writable) throws Exception {
        run(
                "block-export-add",
                "{'type': 'nbd', 'id': 'e-%s', 'node-name': '%s', 'writable': %b}",
                node,
                node,
                writable);
        return daemon.connect(node);
    }

    private JsonNode node(String name) throws Exception {
        for (JsonNode node : daemon.run("query-named-block-nodes", "{}")) {
            if (node.path("node-name").asString().equals(name)) {
                return node;
            }
        }
        throw new AssertionError(name);
    }

    private static byte[] filled(int length, int value) {
        byte[] bytes = new byte[length];
        Arrays.fill(bytes, (byte) value);
        return bytes;
    }

    private static void write(RemoteDevice disk, long offset, int length, int value) throws BlockException {
        disk.write(offset, ByteBuffer.wrap(filled(length, value)), WriteFlag.NONE);
    }

    private static void assertHolds(RemoteDevice disk, long offset, int length, int value) throws BlockException {
        ByteBuffer found = ByteBuffer.allocate(length);
        disk.read(offset, found);
        assertArrayEquals(filled(length, value), found.array());
    }

    @Test
    void the_guide_lists_exactly_the_drivers_of_qemu_that_are_missing() throws IOException {
        String guide = Files.readString(Path.of("..", "docs", "daemon.md"));
        String missing = guide.substring(guide.indexOf("| network drivers"), guide.indexOf("| driver options"));
        String qemu = """
            blkdebug blklogwrites blkreplay blkverify bochs cloop compress copy-before-write copy-on-read dmg file ftp
            ftps gluster host_cdrom host_device http https io_uring iscsi luks nbd nfs null-aio null-co nvme
            nvme-io_uring parallels preallocate qcow qcow2 qed quorum raw rbd replication snapshot-access ssh throttle
            vdi vhdx virtio-blk-vfio-pci virtio-blk-vhost-user virtio-blk-vhost-vdpa vmdk vpc vvfat""";
        for (String driver : qemu.split("\\s", -1)) {
            boolean listed = missing.contains("`" + driver + "`,") || missing.contains(", `" + driver + "`");
            assertEquals(!Drivers.all().drivers().contains(driver), listed, driver);
        }
    }

    @Test
    void aio_takes_qemus_spelling() throws Exception {
        run(
                "blockdev-add",
                "{'driver': 'file', 'node-name': 'n', 'filename': '%s', 'aio': 'io_uring', 'aio-max-batch': 8}",
                emptyFile("raw", MIB));
        assertEquals(MIB, node("n").at("/image/virtual-size").asLong());
    }

    @Test
    void auto_read_only_falls_back_only_where_writing_is_impossible() throws Exception {
        int fd;
        try (Arena arena = Arena.ofConfined()) {
            fd = Libc.call("open", Libc.text(arena, qcow2("image").toString()), 0);
        }
        long set = FdSets.add(-1, new FdSets.Member(fd, ""));
        try (NbdServer server = NbdServer.serve(new Export("", Gate.readOnly(new MemoryDevice(MIB))))) {
            String image = "'driver': 'qcow2', 'file': " + file("/dev/fdset/" + set);
            assertTrue(daemon.refusal("blockdev-add", "{'node-name': 'a', %s}".formatted(image))
                    .contains("O_RDWR"));
            run("blockdev-add", "{'node-name': 'a', 'auto-read-only': true, %s}", image);
            run(
                    "blockdev-add",
                    "{'node-name': 'b', 'auto-read-only': true, 'driver': 'nbd', 'uri': 'nbd://%s'}",
                    server.addresses().getFirst());
            run(
                    "blockdev-add",
                    "{'node-name': 'c', 'auto-read-only': true, 'driver': 'raw', 'file': {'driver': 'null-co'}}");
            assertTrue(node("a").path("ro").asBoolean());
            assertTrue(node("b").path("ro").asBoolean());
            assertFalse(node("c").path("ro").asBoolean());
            assertEquals(5, daemon.run("query-named-block-nodes", "{}").size());
            run("blockdev-del", "{'node-name': 'b'}");

            // Closing a second user of the descriptor leaves the first one's locks in place.
            export("a", false).close();
            run("blockdev-add", "{'node-name': 'd', 'read-only': true, %s}", image);
            run("blockdev-del", "{'node-name': 'd'}");
            String writer =
                    "{'node-name': 'w', 'driver': 'qcow2', 'file': %s}".formatted(file(directory.resolve("image")));
            assertTrue(daemon.refusal("blockdev-add", writer).contains("lock"));
        } finally {
            boolean _ = FdSets.remove(set, -1);
        }
    }

    @Test
    void corruption_is_reported_by_one_event() throws Exception {
        Path path = qcow2("image");
        try (RandomAccessFile image = new RandomAccessFile(path.toFile(), "rw")) {
            image.seek(40);
            image.seek(image.readLong());
            image.writeLong(0x10200);
        }
        run("blockdev-add", "{'driver': 'qcow2', 'node-name': 'n', 'file': %s}", file(path));
        try (RemoteDevice disk = export("n", true)) {
            assertThrows(BlockException.class, () -> assertHolds(disk, 0, 512, 0));
            assertThrows(BlockException.class, () -> write(disk, 0, 512, 1));
        }
        await().until(() -> !corruptions().isEmpty());
        assertEquals(1, corruptions().size());
        JsonNode data = corruptions().getFirst().data();
        assertEquals("n", data.path("node-name").asString());
        assertTrue(data.path("fatal").asBoolean());
        assertTrue(data.path("msg").asString().contains("L1"), data::toString);
    }

    private List<Event> corruptions() {
        return daemon.events().stream()
                .filter(event -> event.name().equals("BLOCK_IMAGE_CORRUPTED"))
                .toList();
    }

    @Test
    void a_device_id_refers_to_its_node() throws Exception {
        Path base = Files.write(directory.resolve("base"), filled(MIB, 7));
        run("blockdev-add", "{'driver': 'file', 'node-name': 'base', 'filename': '%s'}", base);
        run("device_add", "{'driver': 'virtio-blk', 'id': 'vda', 'drive': 'base'}");
        run(
                "blockdev-add",
                "{'driver': 'qcow2', 'node-name': 'top', 'backing': 'vda', 'file': %s}",
                file(qcow2("top")));
        try (RemoteDevice disk = export("top", false)) {
            assertHolds(disk, 0, MIB, 7);
        }
    }

    @ParameterizedTest
    @ValueSource(
            strings = {
                "'blkdebug::@a'",
                "{'filename': 'blkdebug::@a'}",
                "{'driver': 'blkdebug', 'filename': 'blkdebug::@a'}",
                "{'driver': 'blkdebug', 'filename': '@a'}",
                "{'filename': 'blkverify:@b:@a'}",
                "{'driver': 'blkverify', 'filename': '@a', 'raw': {'filename': '@b'}}"
            })
    void a_child_may_be_a_file_name_with_a_protocol(String child) throws Exception {
        for (String name : List.of("a", "b")) {
            Files.write(directory.resolve(name), filled(MIB, 7));
        }
        run(
                "blockdev-add",
                "{'driver': 'raw', 'node-name': 'n', 'read-only': true, 'file': %s}",
                child.replace("@", directory + "/"));
        assertTrue(daemon.run("query-named-block-nodes", "{}").findValuesAsString("drv").stream()
                .anyMatch(driver -> driver.startsWith("blk")));
        try (RemoteDevice disk = export("n", false)) {
            assertHolds(disk, 0, MIB, 7);
        }
    }

    @ParameterizedTest
    @ValueSource(strings = {"qcow2", "qed"})
    void an_image_grows_inside_another_image(String outerFormat) throws Exception {
        Path path = emptyFile("outer", 0);
        format(outerFormat, file(path), MIB);
        String outer = "{'driver': '%s', 'file': %s}".formatted(outerFormat, file(path));
        format("qcow2", outer, 4 * MIB);
        String inner = "{'driver': 'qcow2', 'node-name': 'n', 'file': %s}".formatted(outer);
        run("blockdev-add", inner);
        try (RemoteDevice disk = export("n", true)) {
            write(disk, MIB, 2 * MIB, 5);
        }
        daemon.unexport("e-n");
        run("blockdev-del", "{'node-name': 'n'}");
        run("blockdev-add", inner);
        try (RemoteDevice disk = export("n", false)) {
            assertHolds(disk, 0, MIB, 0);
            assertHolds(disk, MIB, 2 * MIB, 5);
        }
    }

    @Test
    void nbd_uses_a_connected_socket_and_is_not_reopened() throws Exception {
        try (Arena arena = Arena.ofConfined();
                NbdServer server = NbdServer.serve(new Export("", new MemoryDevice(4 * MIB)))) {
            MemorySegment pair = arena.allocate(ValueLayout.JAVA_INT, 2);
            assertEquals(0, Libc.call("socketpair", 1, 1, 0, pair.address()));
            int[] ends = pair.toArray(ValueLayout.JAVA_INT);
            Thread _ = Thread.startVirtualThread(() -> {
                try {
                    server.serve(ends[0]);
                } catch (IOException | InterruptedException e) {
                    throw new AssertionError(e);
                }
            });
            String node = "{'driver': 'nbd', 'node-name': 'n', 'server': {'type': 'fd', 'str': '%s'}}";
            assertTrue(daemon.refusal("blockdev-add", node.formatted("absent")).contains("not been found"));
            run("blockdev-add", node, ends[1]);
            int _ = Libc.call("close", ends[1]);
            String refusal = daemon.refusal("blockdev-reopen", "{'options': [%s]}".formatted(node.formatted(ends[1])));
            assertTrue(refusal.contains("passed as a descriptor"), refusal);
            try (RemoteDevice disk = export("n", true)) {
                write(disk, 0, 4 * MIB, 9);
                assertHolds(disk, 0, 4 * MIB, 9);
            }
            // The stop flushes the node, which needs its server.
            daemon.close();
        }
    }

    /// A loop device whose added space holds old data, like a logical volume's.
    private record Volume(Path file, String device) implements AutoCloseable {
        static Volume attach(Path file) throws Exception {
            return new Volume(file, losetup("--find", "--show", file.toString()));
        }

        void extend(int bytes) throws Exception {
            Files.write(file, filled(bytes, 0x55), StandardOpenOption.APPEND);
            losetup("--set-capacity", device);
        }

        private static String losetup(String... arguments) throws IOException {
            ProcessBuilder builder = new ProcessBuilder("losetup").redirectErrorStream(true);
            builder.command().addAll(List.of(arguments));
            Process process = builder.start();
            String output = new String(process.getInputStream().readAllBytes(), StandardCharsets.UTF_8);
            assertEquals(0, process.onExit().join().exitValue(), output);
            return output.strip();
        }

        @Override
        public void close() throws IOException {
            losetup("--detach", device);
        }
    }

    @NeedsRoot
    @ParameterizedTest
    @ValueSource(strings = {"qcow2", "vdi"})
    void an_image_uses_an_extended_volume_without_exposing_old_data(String driver) throws Exception {
        try (Volume volume = Volume.attach(emptyFile("volume", 2 * MIB))) {
            format(driver, file(volume.device()), 8 * MIB);
            run("blockdev-add", "{'driver': '%s', 'node-name': 'n', 'file': %s}", driver, file(volume.device()));
            try (RemoteDevice disk = export("n", true)) {
                assertEquals(
                        BlockException.Kind.NO_SPACE,
                        assertThrows(BlockException.class, () -> write(disk, 0, 3 * MIB, 1))
                                .kind());
                volume.extend(10 * MIB);
                write(disk, 0, 3 * MIB, 1);
                write(disk, 6 * MIB, 512, 2);
                assertHolds(disk, 0, 3 * MIB, 1);
                assertHolds(disk, 6 * MIB, 512, 2);
                assertHolds(disk, 6 * MIB + 512, MIB, 0);
            }
        }
    }

    @NeedsRoot
    @Test
    void an_extended_volume_can_be_resized_and_mirrored_to() throws Exception {
        try (Volume volume = Volume.attach(emptyFile("volume", MIB))) {
            run("blockdev-add", "{'driver': 'raw', 'node-name': 'n', 'file': %s}", file(volume.device()));
            String resize = "{'node-name': 'n', 'size': %d}";
            assertTrue(daemon.refusal("block_resize", resize.formatted(2 * MIB)).contains("extend the volume"));
            volume.extend(2 * MIB);
            run("block_resize", resize, 2 * MIB);
            assertEquals(3 * MIB, node("n").at("/image/virtual-size").asLong());
            assertTrue(daemon.refusal("block_resize", resize.formatted(MIB)).contains("cannot shrink"));

            volume.extend(MIB);
            run("blockdev-add", "{'driver': 'null-co', 'node-name': 'source', 'size': %d}", 4 * MIB);
            run("blockdev-mirror", "{'job-id': 'j', 'device': 'source', 'target': 'n', 'sync': 'full', 'force': true}");
            awaitJob("ready");
        }
    }

    @NeedsRoot
    @Test
    void an_extended_volume_can_be_reopened_and_snapshotted_under_a_client() throws Exception {
        try (Volume volume = Volume.attach(emptyFile("volume", MIB))) {
            String node = "{'driver': 'raw', 'node-name': 'n', 'file': %s}".formatted(file(volume.device()));
            run("blockdev-add", node);
            try (RemoteDevice disk = export("n", true)) {
                write(disk, 0, MIB, 1);
                volume.extend(MIB);
                run("blockdev-reopen", "{'options': [%s]}", node);
                assertHolds(disk, 0, MIB, 1);
                volume.extend(MIB);
                run("blockdev-snapshot-sync", "{'device': 'e-n', 'snapshot-file': '%s'}", directory.resolve("top"));
                assertHolds(disk, 0, MIB, 1);
            }
        }
    }

    @NeedsRoot
    @Test
    void a_commit_into_an_extended_volume_keeps_zeroes_past_its_old_end() throws Exception {
        try (Volume volume = Volume.attach(emptyFile("volume", MIB))) {
            run(
                    "blockdev-add",
                    "{'driver': 'raw', 'node-name': 'base', 'read-only': true, 'file': %s}",
                    file(volume.device()));
            run(
                    "blockdev-add",
                    "{'driver': 'qcow2', 'node-name': 'top', 'backing': 'base', 'file': %s}",
                    file(qcow2("top")));
            try (RemoteDevice disk = export("top", true)) {
                write(disk, 3 * MIB, MIB, 3);
                volume.extend(3 * MIB);
                run("block-commit", "{'job-id': 'j', 'device': 'top'}");
                awaitJob("ready");
                run("job-complete", "{'id': 'j'}");
                await().until(() -> daemon.run("query-jobs", "{}").isEmpty());
                assertHolds(disk, 0, 3 * MIB, 0);
                assertHolds(disk, 3 * MIB, MIB, 3);
            }
        }
    }
}
