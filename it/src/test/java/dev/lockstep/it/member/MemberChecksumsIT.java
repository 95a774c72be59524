package dev.lockstep.it.member;

import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.backup.Location;
import dev.lockstep.backup.Manifest;
import dev.lockstep.backup.Repository;
import dev.lockstep.backup.Restorer;
import dev.lockstep.block.BlockDeviceContract;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.DiskModel;
import dev.lockstep.block.NeedsPeers;
import dev.lockstep.block.Seeds;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.checksum.ChecksumFile;
import dev.lockstep.block.checksum.Integrity;
import dev.lockstep.colo.Disks;
import dev.lockstep.colo.machine.FailoverTo;
import dev.lockstep.colo.machine.Member;
import dev.lockstep.colo.machine.Mode;
import dev.lockstep.colo.machine.State;
import dev.lockstep.colo.node.NodeOptions;
import dev.lockstep.colo.node.ReplicaNode;
import dev.lockstep.it.Etcd;
import dev.lockstep.it.Peer;
import dev.lockstep.it.Rot;
import dev.lockstep.it.Tool;
import dev.lockstep.nbd.Address;
import dev.lockstep.nbd.NbdUri;
import dev.lockstep.nbd.client.RemoteDevice;
import dev.lockstep.nbd.client.RemoteOptions;
import dev.lockstep.qmp.QmpException;
import java.io.IOException;
import java.io.RandomAccessFile;
import java.nio.ByteBuffer;
import java.nio.ByteOrder;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.attribute.FileTime;
import java.time.Duration;
import java.time.Instant;
import java.util.Arrays;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Random;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;

/// Damages the images of three members in this JVM, with a real etcd.
@NeedsPeers
class MemberChecksumsIT {
    private static final List<String> NAMES = List.of("a", "b", "c");
    private static final int BLOCK = 4096;
    private static final int SIZE = 64 * BLOCK;
    private static final Duration TIMEOUT = Duration.ofMinutes(1);

    @TempDir
    Path directory;

    private final Random random = new Random(Seeds.get());
    private final byte[] content = new byte[SIZE];
    private final Map<String, ReplicaNode> nodes = new HashMap<>();
    private boolean hasTwoDisks;
    private Etcd etcd;

    @BeforeEach
    void startEtcd() throws IOException {
        etcd = new Etcd(directory);
    }

    private void found() throws Exception {
        for (String name : NAMES) {
            createDisk(name);
            createDisk(name + "-boot");
            start(name);
        }
        node("a").failover(FailoverTo.LATEST, true);
        awaitInSync();
        write(0, SIZE);
    }

    @AfterEach
    void stop() throws IOException {
        for (ReplicaNode node : nodes.values()) {
            node.crash();
        }
        etcd.close();
    }

    @Test
    void one_good_copy_repairs_a_block_and_a_lost_one_costs_only_itself() throws Exception {
        found();
        damage(0, "a", "b");
        assertReads(0, SIZE);
        assertEquals(1, integrity("a").repairedBlocks());
        damage(BLOCK, "a", "c");
        write(BLOCK + 512, 512);
        awaitRepaired();
        try (RemoteDevice copy = export("b", "secondary-disk")) {
            damage(3 * BLOCK, "b");
            assertArrayEquals(content, DiskModel.read(copy, 0, SIZE));
        }
        awaitRepaired();

        damage(2 * BLOCK, "a", "b", "c");
        assertLost(2 * BLOCK);
        assertThrows(BlockException.class, () -> write(2 * BLOCK, 512));
        assertEquals(State.RUNNING, node("a").status().state());
        assertBackupLacks(2 * BLOCK);

        node("c").crash();
        createDisk("c");
        start("c");
        await().atMost(TIMEOUT).until(() -> integrity("c").lostBytes() == BLOCK);
        awaitInSync();
        node("a").switchover("c");
        awaitInSync();
        node("c").grow("", 2 * SIZE);
        awaitInSync();
        assertLost(2 * BLOCK);
        assertReads(3 * BLOCK, SIZE);
        write(2 * BLOCK, BLOCK);
        awaitRepaired();
        verifyAndPrefer();

        // A truncated checksum file must not look complete at the next start.
        Path checksums = Files.write(directory.resolve("b.state.crc"), new byte[0]);
        // Block 0 is undecided on b, so the flush of a write to it would need the file.
        write(BLOCK, BLOCK);
        node("b").close();
        assertEquals(0, Files.size(checksums));
    }

    private void verifyAndPrefer() throws Exception {
        damage(0, "b");
        assertVerifyFails("", "on b is damaged in the listed ranges, and is being rewritten");
        awaitRepaired();

        Rot.keepingChecksum(disk("a"), 100);
        assertVerifyFails("", "pass --repair to rewrite");
        Rot.keepingChecksum(disk("c"), 200);
        assertVerifyFails(" --repair", "pass --repair --prefer MEMBER");
        assertVerifyFails(" --repair --prefer d", "choose one of");
        assertEquals(
                "0 4096 a,c",
                verify(" --repair --prefer b").expectSuccess().output().strip());
        awaitRepaired();
    }

    private Peer.Result verify(String options) {
        return Tool.run(("colo verify --monitor " + socket("c", "monitor") + options).split(" ", -1));
    }

    private void assertVerifyFails(String options, String text) {
        Peer.Result result = verify(options);
        assertTrue(result.exit() == 1 && result.errors().contains(text), result::toString);
    }

    @Test
    void a_returning_member_supplies_a_block_that_the_others_have_lost() throws Exception {
        hasTwoDisks = true;
        found();
        node("c").crash();
        write(BLOCK, BLOCK);
        damage(0, "a", "b");
        damage(BLOCK, "a", "b");
        assertLost(0);
        start("c");
        awaitInSync();
        assertReads(0, BLOCK);
        // The returning member's copy of this block is intact, but outdated.
        assertLost(BLOCK);

        // The growth of the first disk moves the second one.
        try (RemoteDevice copy = export("a", "data")) {
            node("a").grow("boot", 2 * SIZE);
            awaitInSync();
            assertArrayEquals(Arrays.copyOf(content, BLOCK), DiskModel.read(copy, 0, BLOCK));
            assertThrows(BlockException.class, () -> DiskModel.read(copy, BLOCK, BLOCK));
        }
        assertLost(BLOCK);
        assertReads(2 * BLOCK, SIZE);
    }

    @Test
    void after_a_crash_of_all_a_copy_that_matches_its_checksum_is_preferred() throws Exception {
        found();
        node("c").crash();
        write(0, SIZE);
        for (String name : List.of("a", "b")) {
            await().atMost(TIMEOUT).until(() -> hasStoredChecksum(name));
        }
        write(2 * BLOCK, BLOCK);
        node("b").crash();
        node("a").crash();
        damage(0, "a");
        damage(BLOCK, "b");
        // If the outdated member were in sync first, the primary would serve without comparing the other copy.
        start("a");
        start("b");
        await().atMost(TIMEOUT)
                .until(() -> node("a").status().inSync() || node("b").status().inSync());
        start("c");
        // The primary would wait for seconds before it tries to reach the member again.
        node(node("a").membership().orElseThrow().primary()).resync(false);
        awaitInSync();
        assertReads(0, SIZE);
        awaitRepaired();
        NAMES.forEach(name -> assertNull(node(name).status().advice(), name));
    }

    @Test
    void a_lone_member_reports_its_single_copy_and_what_it_has_accepted_after_a_crash() throws Exception {
        found();
        node("b").crash();
        node("c").crash();
        await().atMost(TIMEOUT)
                .until(() ->
                        node("a").members().stream().allMatch(it -> it.session().isEmpty()));
        node("a").goAlone();
        write(0, BLOCK);
        assertTrue(String.valueOf(node("a").status().advice()).contains("fewer copies than the minimum"));

        node("a").removeMember("b", true);
        node("a").removeMember("c", true);
        write(0, BLOCK);
        assertNull(node("a").status().advice());
        node("a").crash();
        start("a");
        await().atMost(TIMEOUT).until(() -> node("a").status().inSync());
        assertTrue(String.valueOf(node("a").status().advice()).contains("regions unchecked"));
        assertEquals(
                node("a").status().advice(),
                node("a").checksumWarning().orElseThrow().text());
    }

    @ParameterizedTest
    @ValueSource(booleans = {false, true})
    void a_forced_promotion_accepts_a_changed_image_and_keeps_its_lost_block(boolean crashes) throws Exception {
        found();
        damage(0, "a", "b", "c");
        damage(BLOCK, "a", "b", "c");
        assertLost(0);
        assertLost(BLOCK);
        // The end of a loss makes the list of bad blocks durable.
        damage(2 * BLOCK, "a");
        write(2 * BLOCK, 512);
        if (!crashes) {
            node("a").close();
        }
        for (String name : NAMES) {
            node(name).crash();
        }
        random.nextBytes(content);
        try (RandomAccessFile file = new RandomAccessFile(disk("a").toFile(), "rw")) {
            file.seek(BLOCK);
            file.write(content, BLOCK, SIZE - BLOCK);
        }
        Files.setLastModifiedTime(disk("a"), FileTime.from(Instant.now().plusSeconds(60)));
        start("a");
        // The promotion is rejected until the member has read the membership record.
        await().atMost(TIMEOUT)
                .ignoreException(QmpException.class)
                .untilAsserted(() -> node("a").failover(FailoverTo.LATEST, true));
        for (String name : List.of("b", "c")) {
            createDisk(name);
            start(name);
        }
        awaitInSync();
        assertLost(0);
        assertReads(BLOCK, SIZE);
    }

    private void assertBackupLacks(int offset) throws Exception {
        String repo = directory + "/repo";
        assertEquals(
                1,
                Tool.run(
                                "backup",
                                "run",
                                "--repo",
                                repo,
                                "--monitor",
                                socket("a", "monitor").toString())
                        .exit());
        try (Repository repository = Repository.open(Location.parse(repo, null), Repository.Access.READ, null)) {
            Manifest.Disk saved = repository.manifest().heads().getFirst();
            assertEquals(List.of(new Manifest.Range(offset, BLOCK)), saved.lost());
            Restorer.restore(repository, saved, disk("restored"), Restorer.Format.RAW, false);
        }
        byte[] rest = content.clone();
        Arrays.fill(rest, offset, offset + BLOCK, (byte) 0);
        assertArrayEquals(rest, Files.readAllBytes(disk("restored")));
    }

    private boolean hasStoredChecksum(String name) throws IOException {
        ByteBuffer file = ByteBuffer.wrap(Files.readAllBytes(directory.resolve(name + ".state.crc")));
        return file.order(ByteOrder.LITTLE_ENDIAN).getInt(2 << 20)
                == ChecksumFile.checksum(ByteBuffer.wrap(content), 0);
    }

    private void createDisk(String name) throws IOException {
        Files.deleteIfExists(disk(name));
        try (RandomAccessFile file = new RandomAccessFile(disk(name).toFile(), "rw")) {
            file.setLength(SIZE);
        }
    }

    private void start(String name) throws Exception {
        List<Member> members = NAMES.stream()
                .map(it -> new Member(
                        it,
                        socket(it, "target").toString(),
                        socket(it, "monitor").toString()))
                .toList();
        nodes.put(
                name,
                ReplicaNode.start(NodeOptions.builder("vm1", disks(name))
                        .mode(Mode.SYNC)
                        .state(directory.resolve(name + ".state"))
                        .export(socket(name, "guest"))
                        .listen(socket(name, "target"))
                        .monitor(socket(name, "monitor"))
                        .members(name, members)
                        .arbiter(etcd.arbiterOptions())
                        .heartbeatTimeout(Duration.ofSeconds(10))
                        .ioTimeout(TIMEOUT)
                        .build()));
    }

    private Disks disks(String name) {
        return hasTwoDisks
                ? new Disks(List.of(
                        new Disks.Disk("boot", disk(name + "-boot").toString(), "raw"),
                        new Disks.Disk("data", disk(name).toString(), "raw")))
                : Disks.lone(disk(name), "raw");
    }

    private void awaitInSync() {
        await().atMost(TIMEOUT)
                .until(() -> nodes.values().stream().allMatch(it -> it.status().inSync()));
    }

    private void awaitRepaired() {
        await().atMost(TIMEOUT).untilAsserted(() -> {
            for (String name : NAMES) {
                assertArrayEquals(content, Arrays.copyOf(Files.readAllBytes(disk(name)), SIZE), name);
                assertEquals(0, integrity(name).lostBytes() + integrity(name).uncheckedBytes(), name);
            }
        });
    }

    private void assertReads(int from, int to) throws IOException {
        try (RemoteDevice client = client()) {
            assertArrayEquals(Arrays.copyOfRange(content, from, to), DiskModel.read(client, from, to - from));
        }
    }

    private void assertLost(int offset) {
        assertEquals(
                BlockException.Kind.IO,
                assertThrows(BlockException.class, () -> assertReads(offset, offset + BLOCK))
                        .kind());
    }

    private void write(int offset, int length) throws IOException {
        byte[] data = BlockDeviceContract.randomBytes(random, length);
        try (RemoteDevice client = client()) {
            client.write(offset, ByteBuffer.wrap(data), WriteFlag.DURABLE);
        }
        System.arraycopy(data, 0, content, offset, length);
    }

    /// Changes a block as a faulty drive does, without a new modification time.
    private void damage(long offset, String... names) throws IOException {
        for (String name : names) {
            FileTime modified = Files.getLastModifiedTime(disk(name));
            try (RandomAccessFile file = new RandomAccessFile(disk(name).toFile(), "rw")) {
                file.seek(offset);
                file.writeLong(random.nextLong());
            }
            Files.setLastModifiedTime(disk(name), modified);
        }
    }

    private Integrity integrity(String name) {
        return node(name).integrity().orElseThrow();
    }

    private RemoteDevice client() throws IOException {
        return RemoteDevice.open(RemoteOptions.of(node("a").guestExports().getLast()));
    }

    /// Exports a block node through a member's monitor, and connects to it.
    private RemoteDevice export(String name, String blockNode) throws IOException {
        String monitor = socket(name, "monitor").toString();
        Path path = directory.resolve(name + ".copy");
        Tool.run("ctl", "--monitor", monitor, "nbd-server-start", "addr.type=unix", "addr.data.path=" + path)
                .expectSuccess();
        Tool.run("ctl", "--monitor", monitor, "nbd-server-add", "device=" + blockNode, "name=copy")
                .expectSuccess();
        return RemoteDevice.open(RemoteOptions.of(NbdUri.parse("nbd+unix:///copy?socket=" + path)));
    }

    private ReplicaNode node(String name) {
        return Objects.requireNonNull(nodes.get(name));
    }

    private Path disk(String name) {
        return directory.resolve(name + ".raw");
    }

    private Address socket(String name, String kind) {
        return new Address.Unix(directory.resolve(name + "." + kind));
    }
}
