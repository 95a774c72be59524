package dev.lockstep.it.volume;

import static dev.lockstep.it.cluster.TestCluster.SIZE;
import static dev.lockstep.it.cluster.TestCluster.assertRejected;
import static dev.lockstep.it.cluster.TestSnapshots.MIB;
import static dev.lockstep.it.cluster.TestSnapshots.TIMEOUT;
import static java.nio.charset.StandardCharsets.ISO_8859_1;
import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertNotEquals;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.NeedsPeers;
import dev.lockstep.block.encryption.DiskEncryption;
import dev.lockstep.block.encryption.EncryptionKey;
import dev.lockstep.cluster.importer.VolumeEncryption;
import dev.lockstep.cluster.report.VolumeStatus;
import dev.lockstep.cluster.volume.VolumeCalls;
import dev.lockstep.it.Peer;
import dev.lockstep.it.Rot;
import dev.lockstep.it.Tool;
import dev.lockstep.it.cluster.TestCluster;
import dev.lockstep.it.cluster.TestSnapshots;
import dev.lockstep.nbd.client.RemoteDevice;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;
import java.util.Objects;
import java.util.stream.Stream;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

/// Encrypted volumes, through every operation that copies their data.
@NeedsPeers
class ClusterEncryptionIT {
    /// The byte with which the tests fill what must not be found on a drive.
    private static final int SECRET = 'S';

    @TempDir
    Path directory;

    private Peer.Result run(TestCluster cluster, String host, String command) {
        String line = command + " --monitor " + cluster.config(host).control();
        return Tool.runIn(directory, line.replace("%", directory.toString()).split(" ", -1));
    }

    private void succeed(TestCluster cluster, String host, String command) {
        run(cluster, host, command).expectSuccess();
    }

    private void assertFails(TestCluster cluster, String host, String command, String cause) {
        Peer.Result result = run(cluster, host, command);
        assertEquals(1, result.exit(), result::toString);
        assertTrue(result.errors().contains(cause), result.errors());
    }

    private static Path image(TestCluster cluster, String host, VolumeStatus volume) {
        return cluster.pool(host).resolve(volume.name() + "@" + volume.id()).resolve("disk.raw");
    }

    private static Path keyFile(TestCluster cluster, String host, VolumeStatus volume) {
        return Path.of(cluster.pool(host) + ".volume-keys", Objects.requireNonNull(volume.keyId()));
    }

    private static void assertSize(long bytes, TestSnapshots host, String export) throws IOException {
        try (RemoteDevice disk = host.open(export)) {
            assertEquals(bytes, disk.size());
        }
    }

    /// Searches etcd and some directories for the plain text, the passphrase and a volume's key.
    private void assertNoSecrets(TestCluster cluster, VolumeStatus volume, Path... roots) throws IOException {
        List<String> secrets = List.of(
                Character.toString(SECRET).repeat(64),
                Files.readString(directory.resolve("key")),
                Files.readString(keyFile(cluster, "a", volume)));
        String catalog = cluster.etcd.control("get --prefix lockstep/");
        assertTrue(catalog.contains(Objects.requireNonNull(volume.keyId())));
        assertFalse(secrets.stream().anyMatch(catalog::contains));
        for (Path root : roots) {
            try (Stream<Path> files = Files.walk(root)) {
                for (Path file : files.filter(Files::isRegularFile).toList()) {
                    assertFalse(
                            secrets.stream().anyMatch(Files.readString(file, ISO_8859_1)::contains), file::toString);
                }
            }
        }
    }

    @Test
    void replicas_snapshots_and_clones_hold_only_cipher_text_and_clients_see_their_sizes() throws Exception {
        try (TestCluster cluster = TestCluster.withFastFailover(directory, "a", "b", "c")) {
            TestSnapshots a = TestSnapshots.on(cluster, "a");
            TestSnapshots c = TestSnapshots.on(cluster, "c");
            succeed(cluster, "a", "volume create vm1 8M --replicas 2 --key-file %/key");
            VolumeStatus volume = cluster.on("b").volume("vm1");
            assertEquals(SIZE, volume.sizeBytes());
            assertSize(SIZE, c, "vm1");
            a.fill("vm1", SECRET, 2);
            c.assertFilled("vm1", SECRET, 2, 0);

            assertEquals(SIZE, a.create("vm1@first").getFirst().sizeBytes());
            a.fill("vm1", 3, SECRET);
            assertEquals(2 * SIZE, cluster.on("a").resize("vm1", 2 * SIZE).sizeBytes());
            assertSize(2 * SIZE, c, "vm1");
            assertRejected("it has 16777216 bytes", () -> cluster.on("a").resize("vm1", 2 * SIZE - MIB));
            assertSize(SIZE, c, "vm1@first");
            c.assertFilled("vm1@first", SECRET, 2, 0);

            succeed(cluster, "b", "volume create clone 9M --from vm1@first");
            succeed(cluster, "b", "volume create copy --from vm1@first --key-file %/key");
            assertEquals(volume.keyId(), cluster.on("b").volume("clone").keyId());
            assertNotEquals(volume.keyId(), cluster.on("b").volume("copy").keyId());
            assertSize(9 * MIB, c, "clone");
            c.assertFilled("clone", SECRET, 2, 0);
            c.assertFilled("copy", SECRET, 2, 0);

            cluster.join(cluster.configure("d", 0, "key", cluster.etcd.arbiterOptions()));
            succeed(cluster, "a", "volume move vm1 %s d".formatted(volume.primary()));
            TestSnapshots d = TestSnapshots.on(cluster, "d");
            VolumeStatus _ = cluster.awaitVolume("a", "vm1", VolumeStatus::settled);
            d.assertFilled("vm1", 3, SECRET, 0);
            a.revert("vm1@first");
            d.assertFilled("vm1", SECRET, 2, 0);
            succeed(cluster, "a", "volume verify vm1");
            cluster.awaitHealthy("a");

            assertQemuOpens(image(cluster, "d", volume));
            assertDiscardFreesSpace(d, image(cluster, "d", volume));
            assertNoSecrets(
                    cluster,
                    volume,
                    Stream.of("a", "b", "c", "d").map(cluster::pool).toArray(Path[]::new));
        }
    }

    private void assertQemuOpens(Path image) throws IOException {
        Path plain = directory.resolve("plain.raw");
        Peer.run(
                        "qemu-img",
                        "convert",
                        "-U",
                        "--object",
                        "secret,id=key,file=" + directory.resolve("key"),
                        "--image-opts",
                        "driver=luks,key-secret=key,file.filename=" + image,
                        plain.toString())
                .expectSuccess();
        assertEquals(2 * SIZE, Files.size(plain));
        assertEquals(TestSnapshots.content(SECRET), ByteBuffer.wrap(Files.readAllBytes(plain), 0, MIB));
    }

    private static void assertDiscardFreesSpace(TestSnapshots host, Path image) throws IOException {
        try (RemoteDevice disk = host.open("vm1")) {
            disk.discard(MIB, disk.size() - MIB);
            disk.flush();
        }
        host.assertFilled("vm1", SECRET, 0, 0);
        String blocks = Peer.run("stat", "-c%b", image.toString()).output().strip();
        assertTrue(Long.parseLong(blocks) * 512 < 2 * MIB, blocks);
    }

    @Test
    void a_host_without_the_key_stores_replicas_and_refuses_clients_until_it_has_it() throws Exception {
        try (TestCluster cluster = TestCluster.withFastFailover(directory, "a", "b")) {
            succeed(cluster, "a", "volume create vm1 8M --key-file %/key");
            VolumeStatus volume = cluster.on("a").volume("vm1");
            TestSnapshots.on(cluster, "a").fill("vm1", SECRET);
            var _ = TestSnapshots.on(cluster, "a").create("vm1@first");

            cluster.crash("a", "b");
            Files.writeString(keyFile(cluster, "b", volume), "0".repeat(128));
            Files.delete(keyFile(cluster, "a", volume));
            var _ = cluster.start("a");
            var _ = cluster.start("b");
            VolumeStatus locked = cluster.awaitVolume("a", "vm1", VolumeStatus::settled);
            assertEquals(List.of("a", "b"), locked.lockedHosts());
            assertEquals(VolumeStatus.Health.UNAVAILABLE, locked.health());
            String remedy = "`lockstep volume unlock vm1 --key-file FILE`";
            cluster.awaitAttention("a", remedy);
            for (String export : List.of("vm1", "vm1@first")) {
                assertRejected(
                        remedy,
                        () -> TestSnapshots.on(cluster, "b").open(export).close());
            }

            Files.writeString(directory.resolve("wrong"), "0123456789abcdef".repeat(4));
            assertFails(cluster, "a", "volume unlock vm1 --key-file %/wrong", "the password is wrong");
            assertFails(cluster, "a", "volume unlock vm1 --key-file %/missing", "missing");
            assertFalse(Files.exists(keyFile(cluster, "a", volume)));
            succeed(cluster, "a", "volume unlock vm1 --key-file %/key");
            TestSnapshots.on(cluster, "b").assertFilled("vm1", SECRET, 0);
            assertEquals(
                    Files.readString(keyFile(cluster, "a", volume)), Files.readString(keyFile(cluster, "b", volume)));

            cluster.crash("a", "b");
            cluster.etcd.restartEmpty();
            var _ = cluster.start("a");
            var _ = cluster.start("b");
            await().atMost(TIMEOUT).untilAsserted(() -> succeed(cluster, "a", "cluster recover"));
            VolumeStatus _ = cluster.awaitVolume("a", "vm1", VolumeStatus::settled);
            TestSnapshots.on(cluster, "b").assertFilled("vm1", SECRET, 0);
            assertEquals(
                    "5",
                    cluster.etcd
                            .control("get --print-value-only lockstep/cluster/catalog/format")
                            .strip());
        }
    }

    @Test
    void backups_stay_encrypted_and_restore_here_and_at_a_new_site() throws Exception {
        Path backups = Files.createDirectory(directory.resolve("backups"));
        String repo = " --repo %/backups";
        try (TestCluster cluster =
                TestCluster.withFastFailover(Files.createDirectory(directory.resolve("old")), "a", "b")) {
            TestSnapshots a = TestSnapshots.on(cluster, "a");
            succeed(cluster, "a", "volume create vm1 8M --key-file %/key");
            succeed(cluster, "a", "volume create plain 8M");
            VolumeStatus volume = cluster.on("a").volume("vm1");
            a.fill("vm1", SECRET, 2);
            succeed(cluster, "a", "backup schedule set vm1 --every 300d --keep-last 5" + repo);
            succeed(cluster, "a", "backup schedule run vm1");
            assertNoSecrets(cluster, volume, backups, cluster.pool("a"), cluster.pool("b"));

            a.fill("vm1", 7, 7, 7);
            succeed(cluster, "a", "backup restore --volume vm1 --force" + repo);
            a.assertFilled("vm1", SECRET, 2, 0);
            String own = " --repo %/backups/volumes/vm1";
            succeed(cluster, "a", "backup restore --volume vm2" + own);
            assertEquals(volume.keyId(), cluster.on("a").volume("vm2").keyId());
            assertSize(SIZE, a, "vm2");
            a.assertFilled("vm2", SECRET, 2, 0);
            assertFails(cluster, "a", "backup restore --volume plain --force" + own, "is not encrypted with the key");
            a.assertFilled("plain", 0, 0, 0);

            Tool.runIn(directory, "backup", "restore", "--repo", backups + "/volumes/vm1", directory + "/restored.raw")
                    .expectSuccess();
            assertFails(cluster, "a", "volume create vm3 --from %/restored.raw", "pass its --key-file");
            succeed(cluster, "a", "volume create vm3 --from %/restored.raw --key-file %/key");
            assertSize(SIZE, a, "vm3");
            a.assertFilled("vm3", SECRET, 2, 0);
            restoreLostBlock(cluster, volume);
        }
        try (TestCluster cluster =
                TestCluster.withFastFailover(Files.createDirectory(directory.resolve("new")), "c", "d")) {
            Peer.Result restore =
                    run(cluster, "c", "backup restore --all" + repo).expectSuccess();
            assertTrue(restore.output().contains("lockstep volume unlock vm1"), restore::toString);
            assertRejected(
                    "lacks its key",
                    () -> TestSnapshots.on(cluster, "d").open("vm1").close());
            succeed(cluster, "c", "volume unlock --key-file %/key");
            TestSnapshots.on(cluster, "d").assertFilled("vm1", SECRET, 2, 0);
        }
    }

    private void restoreLostBlock(TestCluster cluster, VolumeStatus volume) throws Exception {
        for (String host : List.of("a", "b")) {
            Rot.flip(image(cluster, host, volume), DiskEncryption.HEADER_BYTES + MIB);
        }
        TestSnapshots a = TestSnapshots.on(cluster, "a");
        assertThrows(BlockException.class, () -> a.assertFilled("vm1", SECRET, 2));
        cluster.awaitAttention("a", "4096 bytes at offset");
        Files.write(directory.resolve("other.raw"), new byte[4 * MIB]);
        assertFails(cluster, "a", "volume restore-blocks vm1 --from %/other.raw", "is not encrypted with its key");
        succeed(cluster, "a", "volume restore-blocks vm1 --from %/restored.raw");
        a.assertFilled("vm1", SECRET, 2, 0);
    }

    @Test
    void an_interrupted_creation_leaves_no_volume_and_a_guests_own_header_is_data() throws Exception {
        try (TestCluster cluster = TestCluster.withFastFailover(directory, "a", "b")) {
            Path key = Files.writeString(directory.resolve("key"), "0123456789abcdef".repeat(4));
            VolumeEncryption encryption = new VolumeEncryption(cluster.on("a"), new EncryptionKey(key));
            assertThrows(
                    IOException.class,
                    () -> encryption.create(new VolumeCalls.Demand("vm1", 0, SIZE, 2), _ -> {
                        cluster.crash("a");
                        throw new IOException("the host has crashed");
                    }));
            var _ = cluster.start("a");
            await().atMost(TIMEOUT)
                    .until(() -> cluster.on("b").status().volumes().isEmpty());

            Path luks = directory.resolve("guest.luks");
            String create = "qemu-img create -f luks --object secret,id=k,data=guest -o key-secret=k,iter-time=10 ";
            Peer.run((create + luks + " 1M").split(" ", -1)).expectSuccess();
            succeed(cluster, "b", "volume create vm1 -f raw --from " + luks);
            assertNull(cluster.on("b").volume("vm1").encryption());
            try (RemoteDevice disk = cluster.open("a", "vm1")) {
                ByteBuffer found = ByteBuffer.allocate(Math.toIntExact(disk.size()));
                disk.read(0, found);
                assertEquals(ByteBuffer.wrap(Files.readAllBytes(luks)), found.clear());
            }
            assertFails(cluster, "b", "volume unlock vm1 --key-file %/key", "it is not encrypted");
        }
    }
}
