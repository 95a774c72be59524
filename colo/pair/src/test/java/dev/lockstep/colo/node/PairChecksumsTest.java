package dev.lockstep.colo.node;

import static dev.lockstep.block.checksum.ChecksumFile.BLOCK_BYTES;
import static dev.lockstep.block.intent.WriteIntentFile.REGION_BYTES;
import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertNotEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.Slow;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.checksum.Integrity;
import dev.lockstep.block.file.FileDevice;
import dev.lockstep.block.file.FileOptions;
import dev.lockstep.block.filter.fault.Fault;
import dev.lockstep.block.filter.fault.Fault.Operation;
import dev.lockstep.block.filter.fault.FaultDevice;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.intent.WriteIntentFile;
import dev.lockstep.block.qcow2.create.CreateOptions;
import dev.lockstep.block.qcow2.create.Qcow2Creator;
import dev.lockstep.colo.Disks;
import dev.lockstep.colo.SecondaryOptions.Buffers;
import dev.lockstep.colo.Side;
import dev.lockstep.colo.machine.FailoverTo;
import dev.lockstep.colo.machine.Mode;
import dev.lockstep.colo.machine.Role;
import dev.lockstep.colo.machine.State;
import dev.lockstep.colo.machine.SyncMode;
import dev.lockstep.colo.store.StateFile;
import dev.lockstep.nbd.Address;
import dev.lockstep.nbd.Export;
import dev.lockstep.nbd.Exports;
import dev.lockstep.nbd.NbdUri;
import dev.lockstep.nbd.client.RemoteDevice;
import dev.lockstep.nbd.client.RemoteOptions;
import dev.lockstep.nbd.server.NbdServer;
import java.io.IOException;
import java.io.RandomAccessFile;
import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.StandardCopyOption;
import java.nio.file.StandardOpenOption;
import java.nio.file.attribute.FileTime;
import java.time.Duration;
import java.time.Instant;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.function.Function;
import org.awaitility.core.ThrowingRunnable;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;
import org.junit.jupiter.params.provider.ValueSource;

/// Tests the checksums of a pair with fixed roles, whose secondary cannot connect to its primary. A block's value is
/// its first byte.
class PairChecksumsTest {
    private static final int SIZE = 3 * REGION_BYTES;
    private static final String PRIMARY = "primary";
    private static final String SECONDARY = "secondary";

    @TempDir
    Path directory;

    private final Map<String, ReplicaNode> nodes = new HashMap<>();
    private final Map<String, FaultDevice> drives = new HashMap<>();
    private final List<AutoCloseable> storage = new ArrayList<>();
    private Mode mode = Mode.SYNC;
    private Function<String, Disks> disks = host -> Disks.lone(disk(host), "raw");
    private Duration clearInterval = Duration.ofHours(1);
    private Duration ioTimeout = Duration.ofSeconds(30);

    @BeforeEach
    void createDisks() throws IOException {
        for (String host : List.of(PRIMARY, SECONDARY)) {
            try (var file = new RandomAccessFile(disk(host).toFile(), "rw")) {
                file.setLength(SIZE);
            }
        }
    }

    @AfterEach
    void closeAll() throws Exception {
        crashAll();
        for (AutoCloseable each : storage.reversed()) {
            each.close();
        }
    }

    private void crashAll() throws IOException {
        for (String host : List.of(PRIMARY, SECONDARY)) {
            if (nodes.containsKey(host)) {
                Objects.requireNonNull(nodes.remove(host)).crash();
            }
        }
    }

    @Test
    void each_node_repairs_its_damaged_blocks_from_the_other() throws Exception {
        startPair(SyncMode.NONE);
        write(PRIMARY, 0, 1);
        write(PRIMARY, BLOCK_BYTES, 2);
        rot(PRIMARY, 0, 9);
        rot(SECONDARY, BLOCK_BYTES, 9);

        assertEquals(1, read(PRIMARY, 0));
        try (RemoteDevice client = open(PRIMARY)) {
            client.write(BLOCK_BYTES + 512, ByteBuffer.allocate(512).put(0, (byte) 3), WriteFlag.NONE);
        }

        eventually(() -> assertEquals(-1, Files.mismatch(disk(PRIMARY), disk(SECONDARY))));
        assertEquals(2, stored(SECONDARY, BLOCK_BYTES));
        assertEquals(
                1,
                node(PRIMARY).status().toJson().at("/integrity/repairedBlocks").asInt());
    }

    /// The empty image has checksums at once, but they show nothing about the other one.
    @Test
    void a_repair_without_checksums_needs_a_choice() throws Exception {
        rot(PRIMARY, 0, 1);
        startPair(SyncMode.NONE);

        assertEquals(
                List.of(new Side.Vote(0, BLOCK_BYTES, false, List.of())),
                node(PRIMARY).verify(0, true).votes());
        assertStored(0, 1, 0);
        assertThrows(IOException.class, () -> node(PRIMARY).repair(0, "a"));

        assertEquals(
                List.of(PRIMARY),
                node(PRIMARY).repair(0, SECONDARY).votes().getFirst().minority());
        assertStored(0, 0, 0);
    }

    @Slow
    @Test
    void the_backfill_leaves_a_difference_to_the_operator_and_a_forced_resync_ends_it() throws Exception {
        giveBothData();
        rot(SECONDARY, 0, 1);
        startPair(SyncMode.NONE);
        eventually(() -> assertEquals(BLOCK_BYTES, integrity(SECONDARY).uncheckedBytes()));
        assertStored(0, 0, 1);

        node(PRIMARY).goAlone();
        await().atMost(Duration.ofMinutes(1))
                .ignoreExceptions()
                .untilAsserted(() -> node(PRIMARY).resync(true));

        awaitChecksums();
        assertStored(0, 0, 0);
    }

    /// The comparison of the whole disk takes over 8 s.
    @Slow
    @Test
    void the_status_shows_a_difference_before_the_backfill_has_ended() throws Exception {
        byte[] data = new byte[1 << 20];
        Arrays.fill(data, (byte) 1);
        for (int count = 0; count < 256; count++) {
            Files.write(disk(PRIMARY), data, StandardOpenOption.APPEND);
        }
        try (var file = new RandomAccessFile(disk(SECONDARY).toFile(), "rw")) {
            file.setLength(Files.size(disk(PRIMARY)));
        }
        startPair(SyncMode.NONE);

        long differing = await().atMost(Duration.ofMinutes(1))
                .until(
                        () -> node(PRIMARY)
                                .status()
                                .toJson()
                                .at("/verification/differingBytes")
                                .asLong(),
                        it -> it > 0);

        assertTrue(differing < 256 << 20, () -> differing + " bytes");
    }

    @Slow
    @Test
    void a_crash_leaves_only_the_recent_writes_in_doubt() throws Exception {
        clearInterval = Duration.ofSeconds(2);
        startPair(SyncMode.NONE);
        write(PRIMARY, 0, 1);
        eventually(() -> assertEquals(3, firstMark(StateFile.checksumMarks(state(SECONDARY)))));
        write(PRIMARY, 2 * REGION_BYTES, 2);
        crashAll();
        rot(SECONDARY, 0, 9);

        startSecondary();
        node(SECONDARY).failover(FailoverTo.LATEST, true);

        assertThrows(BlockException.class, () -> read(SECONDARY, 0));
        assertEquals(2, read(SECONDARY, 2 * REGION_BYTES));
    }

    @Slow
    @ParameterizedTest
    @ValueSource(strings = {PRIMARY, SECONDARY})
    void damage_beside_a_recent_write_is_repaired_after_a_crash_of_both(String damaged) throws Exception {
        startPair(SyncMode.NONE);
        write(PRIMARY, 0, 1);
        stopPair();
        startPair(SyncMode.UNSPECIFIED);
        write(PRIMARY, BLOCK_BYTES, 2);
        crashAll();
        rot(damaged, 0, 9);

        startSecondary();
        startPrimary(SyncMode.FULL);

        assertEquals(1, read(PRIMARY, 0));
        awaitChecksums();
        assertStored(0, 1, 1);
        assertStored(BLOCK_BYTES, 2, 2);
    }

    @Slow
    @Test
    void damage_to_a_flushed_write_is_repaired_after_both_nodes_were_killed() throws Exception {
        startPair(SyncMode.NONE);
        write(PRIMARY, 0, 1);
        crashAll();
        rot(PRIMARY, 0, 9);

        startSecondary();
        startPrimary(SyncMode.FULL);

        assertEquals(1, read(PRIMARY, 0));
        awaitChecksums();
        assertStored(0, 1, 1);
    }

    /// Like a block device, a server has no modification time.
    @Slow
    @Test
    void storage_without_a_modification_time_keeps_its_checksums_after_a_clean_stop() throws Exception {
        serveDisks();
        startPair(SyncMode.NONE);
        write(PRIMARY, 0, 1);
        write(PRIMARY, BLOCK_BYTES, 2);
        awaitChecksums();
        stopPair();
        rot(PRIMARY, 0, 9);

        NodeOptions.Builder alone = options(PRIMARY).role(Role.PRIMARY).force(true);
        alone.peer(socket("absent"), socket("absent.monitor"));
        nodes.put(PRIMARY, ReplicaNode.start(alone.build()));

        assertEquals(0, integrity(PRIMARY).uncheckedBytes());
        assertThrows(BlockException.class, () -> read(PRIMARY, 0));
        assertEquals(2, read(PRIMARY, BLOCK_BYTES));
        startSecondary();
        node(PRIMARY).resync(NbdUri.parse(node(SECONDARY).status().listen()), socket(SECONDARY + ".monitor"), false);
        eventually(() -> assertStored(0, 1, 1));
    }

    @Slow
    @Test
    void where_a_change_cannot_be_excluded_equal_copies_are_accepted_and_a_matching_one_wins() throws Exception {
        startPair(SyncMode.NONE);
        for (int block = 0; block < 4; block++) {
            write(PRIMARY, block * BLOCK_BYTES, 1);
        }
        stopPair();
        for (String host : List.of(PRIMARY, SECONDARY)) {
            Files.delete(StateFile.checksumMarks(state(host)));
            rot(host, 0, 2);
        }
        rot(PRIMARY, BLOCK_BYTES, 9);
        rot(PRIMARY, 2 * BLOCK_BYTES, 9);
        rot(SECONDARY, 3 * BLOCK_BYTES, 9);

        startPair(SyncMode.UNSPECIFIED);

        assertEquals(2, read(PRIMARY, 0));
        assertEquals(1, read(PRIMARY, BLOCK_BYTES));
        awaitChecksums();
        assertStored(2 * BLOCK_BYTES, 1, 1);
        assertStored(3 * BLOCK_BYTES, 1, 1);
    }

    /// A file without its marks starts unsettled. The copies differ until the stop, so that the block stays unchecked.
    @Slow
    @Test
    void an_offline_change_to_an_unchecked_block_of_the_primary_stays() throws Exception {
        rot(PRIMARY, 0, 1);
        rot(SECONDARY, 0, 3);
        startPair(SyncMode.NONE);
        try (RemoteDevice client = open(PRIMARY)) {
            client.write(512, ByteBuffer.allocate(512), WriteFlag.NONE);
        }
        stopPair();
        rot(SECONDARY, 0, 1);
        rot(PRIMARY, 0, 2);
        Files.delete(StateFile.checksumMarks(state(PRIMARY)));

        startPair(SyncMode.UNSPECIFIED);

        assertEquals(2, read(PRIMARY, 0));
        assertStored(0, 2, 1);
        Side.Verified _ = node(PRIMARY).repair(0, PRIMARY);
        assertStored(0, 2, 2);
    }

    /// The checksums would otherwise restore the write after the client has read the old data.
    @Slow
    @Test
    void a_crashed_primary_copies_back_a_write_whose_mark_its_drive_has_dropped() throws Exception {
        startPair(SyncMode.NONE);
        write(PRIMARY, 0, 1);
        stopPair();
        startPair(SyncMode.UNSPECIFIED);
        Path bitmap = StateFile.bitmap(state(PRIMARY));
        byte[] unmarked = Files.readAllBytes(bitmap);
        assertEquals(3, firstMark(bitmap));
        try (RemoteDevice client = open(PRIMARY)) {
            client.write(0, ByteBuffer.allocate(BLOCK_BYTES).put(0, (byte) 2), WriteFlag.NONE);
        }
        byte[] unflushed = Files.readAllBytes(StateFile.checksums(state(PRIMARY)));
        Objects.requireNonNull(nodes.remove(PRIMARY)).crash();
        rot(PRIMARY, 0, 1);
        Files.write(StateFile.checksums(state(PRIMARY)), unflushed);
        Files.write(bitmap, unmarked);
        eventually(() -> assertEquals(State.DEGRADED, node(SECONDARY).status().state()));

        startPrimary(SyncMode.FULL);

        assertStored(0, 2, 2);
        assertEquals(2, read(PRIMARY, 0));
    }

    @Slow
    @Test
    void a_crashed_primary_does_not_copy_damage_back() throws Exception {
        startPair(SyncMode.NONE);
        write(PRIMARY, 0, 1);
        stopPair();
        Files.delete(StateFile.checksumMarks(state(SECONDARY)));
        startPair(SyncMode.UNSPECIFIED);
        write(PRIMARY, BLOCK_BYTES, 2);
        Objects.requireNonNull(nodes.remove(PRIMARY)).crash();
        rot(PRIMARY, BLOCK_BYTES, 0);
        rot(SECONDARY, 0, 9);
        eventually(() -> assertEquals(State.DEGRADED, node(SECONDARY).status().state()));

        startPrimary(SyncMode.FULL);

        assertEquals(1, read(PRIMARY, 0));
        awaitChecksums();
        assertStored(0, 1, 1);
        assertStored(BLOCK_BYTES, 2, 2);
    }

    @Slow
    @Test
    void a_preferred_copy_is_protected_again_after_the_repair() throws Exception {
        giveBothData();
        rot(SECONDARY, 0, 1);
        startPair(SyncMode.NONE);
        eventually(() -> assertEquals(BLOCK_BYTES, integrity(SECONDARY).uncheckedBytes()));
        Side.Verified _ = node(PRIMARY).repair(0, PRIMARY);
        stopPair();
        Files.delete(StateFile.checksumMarks(state(PRIMARY)));
        rot(PRIMARY, 0, 9);

        startPair(SyncMode.UNSPECIFIED);

        assertEquals(0, read(PRIMARY, 0));
    }

    @Slow
    @ParameterizedTest
    @ValueSource(strings = {PRIMARY, SECONDARY})
    void force_accepts_a_backup_that_was_restored_with_its_time_after_a_crash(String host) throws Exception {
        startPair(SyncMode.NONE);
        // Unlike a real crash, this one records the time of the image, so that is set first.
        Files.setLastModifiedTime(disk(host), FileTime.from(Instant.EPOCH));
        crashAll();
        Files.setLastModifiedTime(
                StateFile.checksumMarks(state(host)),
                FileTime.from(Instant.now().minusSeconds(60)));
        rot(host, 0, 2);

        startSecondary();
        if (host.equals(PRIMARY)) {
            startPrimary(options(PRIMARY).sync(SyncMode.FULL).force(true));
            eventually(() -> assertEquals(State.RUNNING, node(PRIMARY).status().state()));
            assertStored(0, 2, 2);
        } else {
            node(SECONDARY).failover(FailoverTo.LATEST, true);
        }

        assertEquals(2, read(host, 0));
    }

    @Slow
    @ParameterizedTest
    @ValueSource(booleans = {false, true})
    void a_change_after_a_crash_stays_once_the_node_has_served_it_alone(boolean startsTwice) throws Exception {
        startPair(SyncMode.NONE);
        eventually(() -> assertEquals(3, firstMark(StateFile.bitmap(state(PRIMARY)))));
        node(PRIMARY).goAlone();
        Objects.requireNonNull(nodes.remove(PRIMARY)).crash();
        rot(PRIMARY, 0, 2);
        // Unlike a real crash, this one has recorded the time of the image, so the marks are made older instead.
        Files.setLastModifiedTime(StateFile.checksumMarks(state(PRIMARY)), FileTime.from(Instant.EPOCH));

        if (startsTwice) {
            assertThrows(
                    IOException.class,
                    () -> ReplicaNode.start(options(PRIMARY)
                            .role(Role.PRIMARY)
                            .peer(socket("absent"), socket("absent.monitor"))
                            .export(socket("absent/guest"))
                            .build()));
        }
        NodeOptions.Builder alone = options(PRIMARY).role(Role.PRIMARY).force(true);
        alone.peer(socket("absent"), socket("absent.monitor"));
        nodes.put(PRIMARY, ReplicaNode.start(alone.build()));
        assertEquals(2, read(PRIMARY, 0));
        node(PRIMARY).resync(NbdUri.parse(node(SECONDARY).status().listen()), socket(SECONDARY + ".monitor"), false);

        eventually(() -> assertTrue(integrity(PRIMARY).uncheckedBytes() <= BLOCK_BYTES));
        assertEquals(2, read(PRIMARY, 0));
        assertStored(0, 2, 0);
    }

    @Slow
    @ParameterizedTest
    @ValueSource(booleans = {false, true})
    void a_rollback_loses_only_the_block_that_was_damaged_on_both_nodes(boolean restarts) throws Exception {
        mode = Mode.COLO;
        startPair(SyncMode.NONE);
        for (int block = 0; block < 3; block++) {
            write(PRIMARY, block * BLOCK_BYTES, 1);
        }
        long _ = node(PRIMARY).checkpoint();
        rot(SECONDARY, 2 * BLOCK_BYTES, 9);
        assertEquals(1, read(SECONDARY, 2 * BLOCK_BYTES));
        write(SECONDARY, REGION_BYTES, 3);
        rot(SECONDARY, BLOCK_BYTES, 9);
        rot(PRIMARY, 0, 9);
        rot(SECONDARY, 0, 9);
        write(PRIMARY, 0, 2);
        write(PRIMARY, BLOCK_BYTES, 2);
        assertEquals(State.RUNNING, node(PRIMARY).status().state());
        if (restarts) {
            crashAll();
            startSecondary();
        }

        rollBack();
        crashAll();
        startSecondary();

        assertThrows(BlockException.class, () -> read(SECONDARY, 0));
        assertEquals(1, read(SECONDARY, BLOCK_BYTES));
        assertEquals(3, read(SECONDARY, REGION_BYTES));
        assertEquals(BLOCK_BYTES, integrity(SECONDARY).lostBytes());
    }

    /// A block device is unsettled after each start, like a file without its marks.
    @Slow
    @Test
    void damage_in_an_unsettled_block_reaches_neither_the_secondarys_guest_nor_its_checkpoint() throws Exception {
        mode = Mode.COLO;
        startPair(SyncMode.NONE);
        write(PRIMARY, 0, 1);
        write(PRIMARY, REGION_BYTES, 1);
        stopPair();
        for (String host : List.of(PRIMARY, SECONDARY)) {
            Files.delete(StateFile.checksumMarks(state(host)));
        }
        rot(SECONDARY, 0, 9);
        rot(SECONDARY, REGION_BYTES, 9);
        rot(SECONDARY, 2 * REGION_BYTES, 9);
        startPair(SyncMode.UNSPECIFIED);

        write(PRIMARY, 0, 2);
        assertEquals(1, read(SECONDARY, REGION_BYTES));
        awaitChecksums();
        assertStored(2 * REGION_BYTES, 0, 0);
        rollBack();

        assertEquals(1, read(SECONDARY, 0));
    }

    @Slow
    @Test
    void a_damaged_checksum_costs_neither_the_secondarys_guest_nor_its_checkpoint_a_block() throws Exception {
        mode = Mode.COLO;
        startPair(SyncMode.NONE);
        write(PRIMARY, 0, 1);
        write(PRIMARY, REGION_BYTES, 1);
        stopPair();
        try (var file =
                new RandomAccessFile(StateFile.checksums(state(SECONDARY)).toFile(), "rw")) {
            for (int offset : List.of(0, REGION_BYTES)) {
                file.seek((2 << 20) + offset / BLOCK_BYTES * Integer.BYTES);
                file.writeInt(9);
            }
        }
        startPair(SyncMode.UNSPECIFIED);

        write(PRIMARY, 0, 2);
        assertEquals(1, read(SECONDARY, REGION_BYTES));
        rollBack();

        assertEquals(1, read(SECONDARY, 0));
    }

    @Slow
    @Test
    void a_discard_keeps_damaged_blocks_in_the_checkpoint_even_with_the_shortest_time_out() throws Exception {
        mode = Mode.CHECKPOINT;
        ioTimeout = Duration.ofSeconds(1);
        startPair(SyncMode.NONE);
        for (int block = 0; block < 8; block++) {
            write(PRIMARY, block << 20, 1);
        }
        long _ = node(PRIMARY).checkpoint();
        for (int block = 0; block < 8; block++) {
            rot(SECONDARY, block << 20, 9);
        }
        try (RemoteDevice client = open(PRIMARY)) {
            client.discard(0, SIZE);
        }
        assertEquals(State.RUNNING, node(PRIMARY).status().state());
        rollBack();
        for (int block = 0; block < 8; block++) {
            assertEquals(1, read(SECONDARY, block << 20));
        }
    }

    @Slow
    @Test
    void a_rollback_does_not_undo_a_repair() throws Exception {
        mode = Mode.COLO;
        rot(PRIMARY, 0, 1);
        rot(SECONDARY, 0, 9);
        startPair(SyncMode.NONE);
        Side.Verified _ = node(PRIMARY).repair(0, PRIMARY);

        rollBack();

        assertEquals(1, read(SECONDARY, 0));
    }

    @Slow
    @Test
    void several_disks_stay_readable_in_another_order() throws Exception {
        for (String host : List.of(PRIMARY, SECONDARY)) {
            Files.write(
                    disk(host + "2"), ByteBuffer.allocate(SIZE).put((byte) 2).array());
        }
        Function<String, List<Disks.Disk>> both = host -> List.of(
                new Disks.Disk("vda", disk(host).toString(), "raw"),
                new Disks.Disk("vdb", disk(host + "2").toString(), "raw"));
        disks = both.andThen(Disks::new);
        startPair(SyncMode.NONE);
        write(PRIMARY, 0, 1);
        awaitChecksums();
        stopPair();

        disks = both.andThen(List::reversed).andThen(Disks::new);
        startPair(SyncMode.FULL);

        assertEquals(2, read(PRIMARY, 0));
        awaitChecksums();
        assertStored(0, 1, 1);
    }

    @Slow
    @Test
    void a_secondary_that_cannot_read_a_table_of_its_image_stays_failed() throws Exception {
        Path image = Files.createFile(directory.resolve("image.qcow2"));
        try (FileDevice file = FileDevice.open(FileOptions.of(image))) {
            Qcow2Creator.create(new Gate(file), null, CreateOptions.of(SIZE));
        }
        Path rules = Files.createFile(directory.resolve("rules"));
        disks = host -> host.equals(PRIMARY)
                ? Disks.lone(disk(host), "raw")
                : new Disks(List.of(new Disks.Disk("", "blkdebug:%s:%s".formatted(rules, image), "qcow2")));
        startPair(SyncMode.NONE);
        write(PRIMARY, 0, 1);
        stopPair();
        Files.writeString(rules, "[inject-error]\nevent = \"l2_load\"\niotype = \"read\"\n");
        startSecondary();
        startPrimary(SyncMode.FULL);

        await().atMost(Duration.ofSeconds(30))
                .during(Duration.ofSeconds(3))
                .untilAsserted(() -> assertEquals("failed", diskState(SECONDARY)));
    }

    /// Puts each image behind a server, whose faults are in `drives`.
    private void serveDisks() throws IOException {
        for (String host : List.of(PRIMARY, SECONDARY)) {
            FileDevice file = FileDevice.open(FileOptions.of(disk(host)));
            storage.add(file);
            FaultDevice drive = new FaultDevice(new Gate(file));
            drives.put(host, drive);
            NbdServer server = NbdServer.start(Exports.of(new Export("", drive)));
            storage.add(server);
            Address _ = server.listen(socket(host + ".drive"));
        }
        disks = host -> new Disks(
                List.of(new Disks.Disk("", "nbd+unix:///?socket=" + directory.resolve(host + ".drive"), "raw")));
    }

    @Slow
    @ParameterizedTest
    @CsvSource({"primary, READ", "primary, WRITE", "primary, ZERO", "secondary, WRITE"})
    void a_dead_disk_stays_failed_until_it_works(String host, Operation first) throws Exception {
        serveDisks();
        startPair(SyncMode.NONE);
        write(PRIMARY, 0, 1);
        awaitChecksums();

        FaultDevice.Rule death = Objects.requireNonNull(drives.get(host))
                .add(Fault.error(BlockException.Kind.IO).on(Operation.READ, Operation.WRITE, Operation.ZERO));
        try (RemoteDevice client = open(PRIMARY)) {
            switch (first) {
                case READ -> client.read(0, ByteBuffer.allocate(BLOCK_BYTES));
                case WRITE -> client.write(0, ByteBuffer.allocate(BLOCK_BYTES).put(0, (byte) 2), WriteFlag.NONE);
                default -> client.zero(0, BLOCK_BYTES, WriteFlag.NONE);
            }
        } catch (BlockException e) {
            assertEquals(PRIMARY, host, e::toString);
        }

        eventually(() -> assertEquals("failed", diskState(host)));
        await().atMost(Duration.ofSeconds(30))
                .failFast(() -> assertEquals("failed", diskState(host)))
                .during(Duration.ofSeconds(3))
                .until(() -> true);
        death.remove();
        eventually(() -> assertNotEquals("failed", diskState(host)));
    }

    private String diskState(String host) {
        return node(host).status().toJson().path("disk").asString();
    }

    private void rollBack() throws Exception {
        node(SECONDARY).failover(FailoverTo.CHECKPOINT, true);
        eventually(() -> assertEquals(State.DEGRADED, node(SECONDARY).status().state()));
    }

    private void startPair(SyncMode sync) throws Exception {
        startSecondary();
        startPrimary(sync);
        eventually(() -> assertEquals(State.RUNNING, node(PRIMARY).status().state()));
    }

    private void startPrimary(SyncMode sync) throws Exception {
        startPrimary(options(PRIMARY).sync(sync));
    }

    private void startPrimary(NodeOptions.Builder options) throws Exception {
        nodes.put(
                PRIMARY,
                ReplicaNode.start(options.role(Role.PRIMARY)
                        .peer(socket("target"), socket(SECONDARY + ".monitor"))
                        .build()));
    }

    private void startSecondary() throws Exception {
        NodeOptions.Builder options = options(SECONDARY).role(Role.SECONDARY).listen(socket("target"));
        if (mode != Mode.SYNC) {
            options.buffers(new Buffers.Durable(directory.resolve("buffers")));
        }
        nodes.put(SECONDARY, ReplicaNode.start(options.build()));
    }

    private NodeOptions.Builder options(String host) {
        return NodeOptions.builder("vm1", disks.apply(host))
                .mode(mode)
                .state(state(host))
                .export(socket(host + ".guest"))
                .monitor(socket(host + ".monitor"))
                .clearInterval(clearInterval)
                .ioTimeout(ioTimeout)
                .heartbeatTimeout(Duration.ofSeconds(30));
    }

    private void stopPair() throws IOException {
        node(PRIMARY).close();
        node(SECONDARY).close();
        nodes.clear();
    }

    private void awaitChecksums() {
        for (String host : nodes.keySet()) {
            eventually(() -> assertEquals(0, integrity(host).uncheckedBytes()));
        }
    }

    private static void eventually(ThrowingRunnable assertion) {
        await().atMost(Duration.ofMinutes(1)).untilAsserted(assertion);
    }

    private long firstMark(Path bitmap) throws IOException {
        Path copy = Files.copy(bitmap, directory.resolve("copy"), StandardCopyOption.REPLACE_EXISTING);
        try (WriteIntentFile marks = WriteIntentFile.open(copy, SIZE)) {
            return marks.nextMarked(0);
        }
    }

    private void write(String host, int offset, int value) throws BlockException {
        try (RemoteDevice client = open(host)) {
            client.write(offset, ByteBuffer.allocate(BLOCK_BYTES).put(0, (byte) value), WriteFlag.NONE);
            client.flush();
        }
    }

    private int read(String host, int offset) throws BlockException {
        try (RemoteDevice client = open(host)) {
            ByteBuffer sector = ByteBuffer.allocate(512);
            client.read(offset, sector);
            return sector.get(0);
        }
    }

    /// A blank primary would not start beside a secondary that has data.
    private void giveBothData() throws IOException {
        rot(PRIMARY, 9, 7);
        rot(SECONDARY, 9, 7);
    }

    private void rot(String host, int offset, int value) throws IOException {
        FileTime modified = Files.getLastModifiedTime(disk(host));
        try (var file = new RandomAccessFile(disk(host).toFile(), "rw")) {
            file.seek(offset);
            file.write(value);
        }
        Files.setLastModifiedTime(disk(host), modified);
    }

    private void assertStored(int offset, int onPrimary, int onSecondary) throws IOException {
        assertEquals(List.of(onPrimary, onSecondary), List.of(stored(PRIMARY, offset), stored(SECONDARY, offset)));
    }

    private int stored(String host, int offset) throws IOException {
        return Files.readAllBytes(disk(host))[offset];
    }

    private RemoteDevice open(String host) throws BlockException {
        return RemoteDevice.open(RemoteOptions.of(node(host).guestExports().getFirst()));
    }

    private Integrity integrity(String host) {
        return node(host).integrity().orElseThrow();
    }

    private ReplicaNode node(String host) {
        return Objects.requireNonNull(nodes.get(host));
    }

    private Path disk(String host) {
        return directory.resolve(host + ".raw");
    }

    private Path state(String host) {
        return directory.resolve(host + ".state");
    }

    private Address socket(String name) {
        return new Address.Unix(directory.resolve(name));
    }
}
