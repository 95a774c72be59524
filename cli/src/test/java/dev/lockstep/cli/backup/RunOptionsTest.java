package dev.lockstep.cli.backup;

import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.backup.RepositoryFiles;
import dev.lockstep.block.Host;
import dev.lockstep.block.NeedsPeers;
import dev.lockstep.block.Slow;
import dev.lockstep.block.SoakSource;
import dev.lockstep.block.encryption.EncryptionKey;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.memory.MemoryDevice;
import dev.lockstep.cli.common.UsageError;
import dev.lockstep.nbd.Address;
import java.io.IOException;
import java.io.RandomAccessFile;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.attribute.PosixFilePermissions;
import java.util.Base64;
import java.util.HexFormat;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.stream.Stream;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;
import tools.jackson.databind.node.ObjectNode;

/// Compression, encryption, hooks and the other options of `backup run`.
@Slow
class RunOptionsTest {
    private static final int CLUSTER = 64 << 10;
    private static final int SIZE = 64 * CLUSTER;

    /// Counts as random, in hexadecimal and in binary. Any other key takes 2 s for each image that is opened.
    private static final String RANDOM_KEY = "00ff9c1be47a3d05c8b2619f4ed3a7702c8e55f1b6094ad8e3176cfa92bd4038";

    @TempDir
    Path tempDir;

    private Backups backups(int diskBytes) throws IOException {
        try (RandomAccessFile disk = new RandomAccessFile(tempDir + "/a.raw", "rw")) {
            disk.setLength(diskBytes);
        }
        return new Backups(tempDir.resolve("repo"));
    }

    @ParameterizedTest
    @ValueSource(strings = {"encrypted", "compressed"})
    @SoakSource({"plain"})
    @NeedsPeers
    void qemu_img_reads_the_chains_before_and_after_a_prune(String kind) throws Exception {
        Backups backups = backups(SIZE);
        backups.compress = kind.equals("compressed");
        // The key is binary, so its passphrase is in Base64. The manual's example has a text key.
        byte[] bytes = HexFormat.of().parseHex(RANDOM_KEY);
        Path key =
                Files.write(tempDir.resolve("passphrase"), Base64.getEncoder().encode(bytes));
        if (kind.equals("encrypted")) {
            backups.key = new EncryptionKey(Files.write(tempDir.resolve("key"), bytes));
        }
        try (ServedDisks disks = new ServedDisks(tempDir, "a.raw")) {
            // Every cluster has both data and a hole.
            for (long at = 8192; at < SIZE; at += CLUSTER) {
                Backups.write(disks.uri("a"), at, 4096, 'x');
            }
            for (int id = 1; id <= 4; id++) {
                Backups.write(disks.uri("a"), (long) id * CLUSTER, 3 * CLUSTER, id % 3);
                backups.run(disks.address, disks.uri("a"));
            }
        }
        assertQemuReads(backups, "000004-a.qcow2", key);
        // Encrypted images are too large to be merged at once.
        backups.compacts = true;
        backups.prune(new RepositoryFiles(), 2, 4);
        assertEquals(List.of("000002-a.qcow2", "000004-a.qcow2"), backups.imageFiles());
        for (String file : backups.imageFiles()) {
            assertQemuReads(backups, file, key);
        }
    }

    @Test
    void an_encrypted_disk_below_another_node_is_stored_as_plain_text_only_on_request() throws Exception {
        Backups backups = backups(SIZE);
        try (ServedDisks disks = new ServedDisks(tempDir, "a.raw")) {
            disks.execute("object-add", "{'qom-type': 'secret', 'id': 's', 'data': 'x'}");
            String file = "{'driver': 'file', 'filename': '%s'}".formatted(Files.createFile(tempDir.resolve("luks")));
            disks.execute(
                    "blockdev-create",
                    "{'job-id': 'j', 'options': {'driver': 'luks', 'size': 1048576, 'key-secret': 's', 'iter-time': 1, 'file': %s}}"
                            .formatted(file));
            await().until(() ->
                    disks.execute("query-jobs", "{}").at("/0/status").asString().equals("concluded"));
            disks.execute(
                    "blockdev-add",
                    "{'driver': 'raw', 'node-name': 'top', 'file': {'driver': 'luks', 'key-secret': 's', 'file': %s}}"
                            .formatted(file));
            String monitor = "--monitor=unix:" + tempDir.resolve("qmp");
            backups.assertSucceeds("run", monitor, "--disk=a");
            backups.assertFails("or --decrypt to allow that", "run", monitor, "--disk=top");
            backups.assertSucceeds("run", monitor, "--disk=top", "--decrypt");
        }
    }

    private void assertQemuReads(Backups backups, String file, Path key) throws Exception {
        Path path = backups.directory.resolve(file);
        StringBuilder image = new StringBuilder("driver=qcow2,file.filename=" + path);
        for (int depth = 0;
                backups.key != null && depth < backups.manifest().chain(file).size();
                depth++) {
            image.append(",").append("backing.".repeat(depth)).append("encrypt.key-secret=key");
        }
        String source = "--object secret,id=key,file=%s --image-opts %s".formatted(key, image);
        Host.run("sh", "-c", "qemu-img check -q %1$s && qemu-img convert %1$s %2$s/out".formatted(source, tempDir));
        assertArrayEquals(
                Objects.requireNonNull(backups.expected.get(Integer.parseInt(file.substring(0, 6))))
                        .get("a"),
                Files.readAllBytes(tempDir.resolve("out")));
        boolean readable = Files.readString(path, StandardCharsets.ISO_8859_1).contains("x".repeat(4096));
        assertFalse(readable && (backups.compress || backups.key != null), file);
        if (backups.compress) {
            assertTrue(Host.run("qemu-img", "info", path.toString()).contains("compression type: zstd"));
            assertTrue(Files.size(path) < 8 * CLUSTER, file);
        }
    }

    @Test
    void an_encrypted_repository_accepts_only_its_key() throws Exception {
        Backups backups = backups(CLUSTER + 512);
        String key = "--key-file=" + Files.writeString(tempDir.resolve("key"), RANDOM_KEY);
        String wrong = "--key-file=" + Files.writeString(tempDir.resolve("wrong"), RANDOM_KEY + "\n");
        try (ServedDisks disks = new ServedDisks(tempDir, "a.raw")) {
            String monitor = "--monitor=" + disks.address;
            backups.assertFails("together", "run", monitor, "--encrypt");
            backups.assertFails("cannot compress an encrypted image", "run", monitor, "--encrypt", key, "--compress");
            backups.assertSucceeds("run", monitor);
            for (int value = 1; value <= 2; value++) {
                Backups.write(disks.uri("a"), CLUSTER, 100, value);
                backups.assertSucceeds("run", monitor, "--encrypt", key);
            }
            backups.assertFails("the repository is encrypted", "run", monitor);
            backups.assertFails("does not unlock", "run", monitor, "--encrypt", wrong, "--full");
        }
        assertEquals(List.of("000002-a.qcow2"), backups.manifest().chain("000002-a.qcow2"));
        backups.assertSucceeds("verify");
        backups.assertFails("does not unlock", "verify", wrong);
        Path out = Files.writeString(tempDir.resolve("out"), "old");
        backups.assertFails("pass --key-file", "restore", "--force", out.toString());
        assertEquals("old", Files.readString(out));
        backups.assertFails("pass --key-file", "prune", "--keep-last=1");
        assertEquals(List.of(2, 3), backups.ids());
        backups.assertSucceeds("prune", "--keep-last=1", key);
        backups.assertSucceeds("restore", "--force", key, out.toString());
        assertEquals(-1, Files.mismatch(out, tempDir.resolve("a.raw")));
    }

    @Test
    void the_guest_is_thawed_whichever_step_fails() throws Exception {
        Backups backups = backups(SIZE);
        Path log = tempDir.resolve("log");
        String freeze = "--freeze=echo freeze >>" + log;
        String thaw = "--thaw=echo thaw >>" + log;
        try (ServedDisks disks = new ServedDisks(tempDir, "a.raw")) {
            String monitor = "--monitor=" + disks.address;
            backups.assertFails("together", "run", monitor, freeze);
            backups.assertFails("--freeze command failed: exit status 3", "run", monitor, freeze + "; exit 3", thaw);
            assertEquals(List.of(), backups.imageFiles());
            backups.assertFails("may still be frozen", "run", monitor, freeze, thaw + "; false");
            backups.assertSucceeds("run", monitor, freeze, thaw);
        }
        assertEquals("freeze\nthaw\n".repeat(3), Files.readString(log));
        assertEquals(List.of(1, 2), backups.ids());
    }

    @Test
    void no_create_requires_a_repository_and_all_files_are_private() throws Exception {
        Backups backups = backups(SIZE);
        Files.createDirectory(backups.directory);
        try (ServedDisks disks = new ServedDisks(tempDir, "a.raw")) {
            String[] options = {"--monitor=" + disks.address, "--no-create"};
            backups.assertFails("Mount its file system", "run", options);
            assertEquals(List.of(), files(backups.directory));
            backups.assertSucceeds("init");
            backups.assertSucceeds("run", options);
            backups.assertSucceeds("run", options);
        }
        backups.assertSucceeds("init");
        backups.assertSucceeds("prune", "--keep-last=1");
        backups.assertSucceeds("restore", backups.directory + "/restored");
        assertEquals(4, files(backups.directory).size());
        for (Path file : files(backups.directory)) {
            assertEquals("rw-------", PosixFilePermissions.toString(Files.getPosixFilePermissions(file)));
        }
    }

    private static List<Path> files(Path directory) throws IOException {
        try (Stream<Path> files = Files.list(directory)) {
            return files.toList();
        }
    }

    @Test
    void a_listener_that_other_hosts_can_reach_admits_only_the_holder_of_the_key() throws Exception {
        Address remote = Address.parse("192.0.2.1:4000");
        Address listen = Address.parse("192.0.2.2:0");
        assertThrows(UsageError.class, () -> DataListener.of(listen, remote, false, false));
        assertEquals(
                DataListener.Tls.REQUIRED,
                DataListener.of(listen, remote, true, false).tls());
        assertEquals(
                DataListener.Tls.PREFERRED,
                DataListener.of(listen, remote, false, true).tls());
        try (TargetServer targets =
                        new TargetServer(new DataListener(DataListener.LOOPBACK, null, DataListener.Tls.REQUIRED));
                ServedDisks disks = new ServedDisks(tempDir)) {
            ObjectNode options = targets.export(
                            new Source(
                                    "n",
                                    512,
                                    List.of(new Source.Part(
                                            "n",
                                            "n",
                                            "n",
                                            0,
                                            512,
                                            List.of(),
                                            null,
                                            "",
                                            new BackingFiles(List.of(), false, false),
                                            Map.of())),
                                    false),
                            List.of(new Gate(new MemoryDevice(512))))
                    .put("node-name", "target");
            for (ObjectNode refused : List.<ObjectNode>of(
                    options.deepCopy().without(TargetServer.KEY_OPTION),
                    options.deepCopy().put(TargetServer.KEY_OPTION, "ab".repeat(32)))) {
                assertTrue(assertThrows(IOException.class, () -> disks.execute("blockdev-add", refused.toString()))
                        .toString()
                        .contains("TLS"));
            }
            disks.execute("blockdev-add", options.toString());
        }
    }
}
