package dev.lockstep.colo.node;

import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.Host;
import dev.lockstep.block.NeedsPeers;
import dev.lockstep.block.NeedsRoot;
import dev.lockstep.block.Slow;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.colo.Disks;
import dev.lockstep.colo.SecondaryOptions.Buffers;
import dev.lockstep.colo.Status;
import dev.lockstep.colo.machine.FailoverTo;
import dev.lockstep.colo.machine.Mode;
import dev.lockstep.colo.machine.Role;
import dev.lockstep.colo.machine.State;
import dev.lockstep.colo.machine.SyncMode;
import dev.lockstep.colo.store.StateFile;
import dev.lockstep.colo.store.StateFiles;
import dev.lockstep.colo.volume.EtcdProcess;
import dev.lockstep.nbd.client.RemoteDevice;
import dev.lockstep.nbd.client.RemoteOptions;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.StandardOpenOption;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import java.util.Map;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.function.Executable;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.EnumSource;
import org.junit.jupiter.params.provider.ValueSource;

/// Tests nodes whose images differ in size, or of which only some have data.
@Slow
class UnequalDisksTest extends LocalNodes {
    private static final int SIZE = 2 << 20;

    private final List<String> loops = new ArrayList<>();
    private List<String> diskNames = List.of("");

    UnequalDisksTest() {
        heartbeatTimeout = Duration.ofSeconds(5);
    }

    @AfterEach
    void release() throws Exception {
        crashAll();
        for (String loop : loops) {
            Host.run("losetup", "--detach", loop);
        }
    }

    @ParameterizedTest
    @EnumSource(names = {"SYNC", "CHECKPOINT"})
    void a_larger_image_keeps_the_size_of_the_disk_until_a_resize_adds_zeroes(Mode mode) throws Exception {
        if (mode == Mode.CHECKPOINT) {
            layout = layout.andThen((_, it) -> it.mode(mode).buffers(new Buffers.Ram()));
        }
        create("a", 'a', SIZE);
        create("b", 'x', 3 * SIZE);
        startPair(/* force= */ true);
        node("a").switchover();
        awaitRunning("b");
        assertServes("b", 0, 'a', 0);

        crash("a");
        crash("b");
        start("a", "b");
        awaitRunning("b");
        assertServes("b", 0, 'a', 0);

        assertEquals(2 * SIZE, node("b").grow("", 2 * SIZE));
        awaitRunning("b");
        assertServes("b", 0, 'a', SIZE);
        node("b").switchover();
        awaitRunning("a");
        assertServes("a", 0, 'a', SIZE);
        assertEquals(3 * SIZE, Files.size(image("b", "")));
    }

    @Test
    void the_first_of_several_disks_may_have_a_larger_image() throws Exception {
        diskNames = List.of("vda", "vdb");
        create("a", 'a', SIZE);
        create("b", 'x', SIZE);
        Files.write(image("b", "vda"), filled('x', 2 * SIZE));
        Files.write(image("a", "vdb"), filled('b', SIZE));
        startPair(/* force= */ true);
        crash("a");
        node("b").failover(FailoverTo.LATEST, false);
        stop("b");
        start("b", "a");
        awaitRunning("b");
        assertServes("b", 0, 'a', 0);
        assertServes("b", 1, 'b', 0);
    }

    @Test
    void a_secondary_that_is_not_overwritten_keeps_its_size() throws Exception {
        create("a", 'a', SIZE);
        create("b", 'b', 2 * SIZE);
        start("a");
        node("a").failover(FailoverTo.LATEST, true);
        stop("a");
        start("b");
        node("b").failover(FailoverTo.LATEST, true);
        stop("b");
        start("a", "b");
        assertThrows(IOException.class, () -> node("a").resync(false));
        assertEquals(2 * SIZE, node("b").status().disks().getFirst().sizeBytes());
    }

    @NeedsRoot
    @ParameterizedTest
    @ValueSource(booleans = {false, true})
    void extended_devices_keep_their_size_until_a_resize(boolean fromEarlierRelease) throws Exception {
        attach("a", 'a', SIZE);
        attach("b", 0, SIZE);
        startPair();
        stop("a");
        stop("b");
        for (String host : List.of("a", "b")) {
            extend(host);
            if (fromEarlierRelease) {
                try (StateFile file = StateFiles.open(state(host), Disks.lone(image(host, ""), "raw"))) {
                    file.maintainSizes(Map::of);
                    file.recordSizes();
                }
            }
        }
        start("a", "b");
        awaitRunning("a");
        assertServes("a", 0, 'a', 0);
        assertRejected("extend it", () -> node("a").grow("", 4 * SIZE));

        assertEquals(2 * SIZE, node("a").grow("", 2 * SIZE));
        awaitRunning("a");
        crash("a");
        node("b").failover(FailoverTo.LATEST, false);
        assertServes("b", 0, 'a', SIZE);
    }

    @NeedsRoot
    @Test
    void nodes_with_fixed_roles_grow_into_extended_devices() throws Exception {
        attach("a", 'a', SIZE);
        attach("b", 0, SIZE);
        useFixedRoles(false);
        start("b", "a");
        awaitRunning("a");
        extend("a");
        assertRejected("extend it", () -> node("a").grow("", 2 * SIZE));
        extend("b");
        assertEquals(2 * SIZE, node("a").grow("", 2 * SIZE));
        awaitRunning("a");
        assertServes("a", 0, 'a', SIZE);
        crash("a");
        await().atMost(TIMEOUT).until(() -> node("b").status().state() == State.DEGRADED);
        node("b").failover(FailoverTo.LATEST, false);
        assertServes("b", 0, 'a', SIZE);
    }

    @NeedsRoot
    @ParameterizedTest
    @ValueSource(chars = {0, 'a'})
    void a_new_pair_takes_the_size_of_the_smaller_device_unless_that_cuts_data_off(char content) throws Exception {
        attach("a", content, 2 * SIZE);
        attach("b", 0, SIZE);
        if (content == 0) {
            startPair();
            assertServes("a", 0, 0, 0);
        } else {
            start("a", "b");
            assertRejected("cannot grow", () -> node("a").failover(FailoverTo.LATEST, false));
        }
    }

    @Test
    void a_blank_disk_is_promoted_over_data_only_by_force() throws Exception {
        create("a", 0, SIZE);
        create("b", 0, SIZE);
        Files.write(image("a", ""), new byte[SIZE], StandardOpenOption.APPEND);
        Files.write(image("b", ""), filled('b', SIZE), StandardOpenOption.APPEND);
        start("a");
        awaitAdvice("a", "this node is blank; the peer does not answer;");
        start("b");
        awaitAdvice("a", "this node is blank; the peer answers and has data;");
        awaitAdvice("b", "this node has data; the peer answers and is blank;");

        assertRejected("is blank", () -> node("a").failover(FailoverTo.LATEST, false));
        node("a").failover(FailoverTo.LATEST, true);
        awaitRunning("a");
        assertArrayEquals(new byte[2 * SIZE], Files.readAllBytes(image("b", "")));
    }

    @ParameterizedTest
    @ValueSource(booleans = {false, true})
    void a_blank_primary_with_a_fixed_role_is_copied_over_data_only_by_force(boolean replaced) throws Exception {
        useFixedRoles(false);
        create("b", 'a', SIZE);
        start("b");
        if (replaced) {
            create("a", 'a', SIZE);
            start("a");
            awaitRunning("a");
            stop("a");
        }
        create("a", 0, SIZE);
        assertRejected("is blank", () -> start("a"));
        assertArrayEquals(filled('a', SIZE), Files.readAllBytes(image("b", "")));

        useFixedRoles(true);
        start("a");
        awaitRunning("a");
        assertArrayEquals(new byte[SIZE], Files.readAllBytes(image("b", "")));
    }

    @Test
    void a_larger_blank_primary_grows_a_secondary_with_data_only_by_force() throws Exception {
        useFixedRoles(false);
        create("a", 'a', SIZE);
        createUsedCopy("b");
        start("b", "a");
        awaitRunning("a");
        stop("a");
        create("a", 0, 2 * SIZE);
        assertRejected("is blank", () -> start("a"));
        assertEquals(SIZE, node("b").status().disks().getFirst().sizeBytes());

        useFixedRoles(true);
        assertRejected("has been grown", () -> start("a"));
        start("a");
        awaitRunning("a");
        assertServes("a", 0, 0, SIZE);
    }

    @Test
    void a_primary_whose_image_was_created_again_with_a_larger_size_leaves_the_role_to_its_peer() throws Exception {
        create("a", 'a', SIZE);
        create("b", 0, SIZE);
        startPair();
        stop("a");
        stop("b");
        create("a", 0, 2 * SIZE);
        start("a", "b");
        awaitBlank("a");

        node("b").failover(FailoverTo.LATEST, false);
        awaitRunning("b");
        assertServes("b", 0, 'a', 0);
    }

    @ParameterizedTest
    @ValueSource(booleans = {false, true})
    void a_blank_pair_follows_the_grown_image_of_its_primary(boolean stopsSecondary) throws Exception {
        create("a", 0, SIZE);
        create("b", 0, SIZE);
        startPair();
        stop("a");
        if (stopsSecondary) {
            stop("b");
            start("b");
        }
        Files.write(image("a", ""), new byte[SIZE], StandardOpenOption.APPEND);
        start("a");
        awaitRunning("a");
        assertServes("a", 0, 0, SIZE);
    }

    @Test
    void a_copy_whose_data_follows_many_allocated_zeroes_is_not_blank() throws Exception {
        long zeroBytes = 256 << 20;
        create("a", 0, SIZE);
        create("b", 0, SIZE);
        for (long size = SIZE; size < zeroBytes; size += SIZE) {
            Files.write(image("b", ""), new byte[SIZE], StandardOpenOption.APPEND);
        }
        Files.write(image("b", ""), filled('b', SIZE), StandardOpenOption.APPEND);
        Host.run(
                "truncate",
                "-s",
                Long.toString(zeroBytes + SIZE),
                image("a", "").toString());
        start("a", "b");
        node("b").failover(FailoverTo.LATEST, false);
        awaitRunning("b");
        node("b").switchover();
        awaitRunning("a");
        stop("a");
        create("a", 0, 0);
        Host.run("truncate", "-s", "512M", image("a", "").toString());
        start("a");
        awaitBlank("a");
    }

    @NeedsPeers
    @Test
    void members_keep_data_from_a_blank_disk_and_their_size_on_a_larger_image() throws Exception {
        try (EtcdProcess etcd = new EtcdProcess(directory)) {
            useMembers(etcd);
            create("a", 'a', SIZE);
            create("b", 0, SIZE);
            createUsedCopy("c");
            start("a", "b", "c");
            awaitAdvice("b", "this node is blank; a answers and has data; c answers and has data;");
            assertRejected("is blank", () -> node("b").failover(FailoverTo.LATEST, false));

            node("a").failover(FailoverTo.LATEST, false);
            awaitRunning("a");
            node("a").switchover("c");
            awaitRunning("c");
            assertServes("c", 0, 'a', 0);

            assertEquals(2 * SIZE, node("c").grow("", 2 * SIZE));
            awaitRunning("c");
            crash("c");
            start("c");
            assertEquals(2 * SIZE, node("c").status().disks().getFirst().sizeBytes());
            await().atMost(TIMEOUT).ignoreExceptions().untilAsserted(() -> assertServes("c", 0, 'a', SIZE));
        }
    }

    @NeedsPeers
    @Test
    void a_member_whose_image_was_created_again_with_a_larger_size_receives_the_data() throws Exception {
        try (EtcdProcess etcd = new EtcdProcess(directory)) {
            useMembers(etcd);
            for (String host : List.of("a", "b", "c")) {
                create(host, 'a', SIZE);
                start(host);
            }
            node("a").failover(FailoverTo.LATEST, false);
            awaitRunning("a");
            for (String host : List.of("c", "b", "a")) {
                stop(host);
            }
            create("a", 0, 2 * SIZE);
            start("a", "b", "c");
            await().atMost(TIMEOUT).ignoreExceptions().untilAsserted(() -> assertServes("a", 0, 'a', 0));
        }
    }

    /// Makes `a` a primary that is started with `--sync full`, and `b` its secondary.
    private void useFixedRoles(boolean force) {
        layout = (host, it) -> {
            if (host.equals("a")) {
                it.role(Role.PRIMARY)
                        .peer(socket("b", "target"), socket("b", "monitor"))
                        .sync(SyncMode.FULL)
                        .force(force);
            } else {
                it.role(Role.SECONDARY).listen(socket(host, "target"));
            }
        };
    }

    private void create(String host, int value, int bytes) throws IOException {
        for (String disk : diskNames) {
            Files.write(image(host, disk), filled(value, bytes));
        }
    }

    /// Creates a larger image that begins with the data of `a`, and has former data after that.
    private void createUsedCopy(String host) throws IOException {
        create(host, 'a', SIZE);
        Files.write(image(host, ""), filled('x', 2 * SIZE), StandardOpenOption.APPEND);
    }

    private void attach(String host, int value, int bytes) throws Exception {
        Path volume = Files.write(directory.resolve(host + ".volume"), filled(value, bytes));
        loops.add(Host.run("losetup", "--find", "--show", volume.toString()).strip());
        Files.createSymbolicLink(image(host, ""), Path.of(loops.getLast()));
    }

    private void extend(String host) throws Exception {
        Files.write(directory.resolve(host + ".volume"), filled('x', 2 * SIZE), StandardOpenOption.APPEND);
        Host.run("losetup", "--set-capacity", image(host, "").toString());
    }

    private void startPair() throws Exception {
        startPair(/* force= */ false);
    }

    private void startPair(boolean force) throws Exception {
        start("a", "b");
        node("a").failover(FailoverTo.LATEST, force);
        awaitRunning("a");
    }

    @Override
    Disks disks(String host) {
        return new Disks(diskNames.stream()
                .map(name -> new Disks.Disk(name, image(host, name).toString(), "raw"))
                .toList());
    }

    private void awaitRunning(String primary) {
        await().atMost(TIMEOUT)
                .untilAsserted(() -> nodes.forEach((host, node) -> {
                    Status status = node.status();
                    assertEquals(State.RUNNING, status.state(), status::toString);
                    assertEquals(host.equals(primary) ? Role.PRIMARY : Role.SECONDARY, status.role());
                }));
    }

    private void awaitBlank(String host) {
        await().atMost(TIMEOUT).untilAsserted(() -> {
            Status status = node(host).status();
            assertTrue(status.toString().contains("is blank"), status::toString);
        });
    }

    private void awaitAdvice(String host, String start) {
        await().atMost(TIMEOUT).untilAsserted(() -> {
            String advice = String.valueOf(node(host).status().advice());
            assertTrue(advice.startsWith(start), advice);
        });
    }

    /// Asserts that a disk consists of [#SIZE] bytes of a value, followed by zeroes, and that its end can be written.
    private void assertServes(String host, int disk, int value, int zeroBytes) throws IOException {
        try (RemoteDevice client =
                RemoteDevice.open(RemoteOptions.of(node(host).guestExports().get(disk)))) {
            ByteBuffer data = ByteBuffer.allocate((int) client.size());
            client.read(0, data);
            assertArrayEquals(Arrays.copyOf(filled(value, SIZE), SIZE + zeroBytes), data.array());
            client.write(client.size() - 512, data.position(data.limit() - 512), WriteFlag.NONE);
            client.flush();
        }
    }

    private static void assertRejected(String reason, Executable command) {
        String message = String.valueOf(assertThrows(IOException.class, command).getMessage());
        assertTrue(message.contains(reason), message);
    }

    private static byte[] filled(int value, int length) {
        byte[] bytes = new byte[length];
        Arrays.fill(bytes, (byte) value);
        return bytes;
    }

    private Path image(String host, String disk) {
        return directory.resolve(host + disk + ".raw");
    }
}
