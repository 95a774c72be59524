package dev.lockstep.colo.node;

import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertNotNull;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTimeoutPreemptively;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.Host;
import dev.lockstep.block.NeedsRoot;
import dev.lockstep.block.Slow;
import dev.lockstep.block.SoakSource;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.filter.fault.Fault;
import dev.lockstep.block.filter.fault.Fault.Operation;
import dev.lockstep.block.filter.fault.FaultDevice;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.colo.Disks;
import dev.lockstep.colo.PairTls;
import dev.lockstep.colo.SecondaryOptions.Buffers;
import dev.lockstep.colo.Status;
import dev.lockstep.colo.link.Peer;
import dev.lockstep.colo.machine.DiskState;
import dev.lockstep.colo.machine.FailoverTo;
import dev.lockstep.colo.machine.Mode;
import dev.lockstep.colo.machine.Role;
import dev.lockstep.colo.machine.State;
import dev.lockstep.colo.volume.AttachedVolume;
import dev.lockstep.nbd.Address;
import dev.lockstep.nbd.NbdUri;
import dev.lockstep.nbd.client.RemoteDevice;
import dev.lockstep.nbd.client.RemoteOptions;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.StandardCopyOption;
import java.nio.file.StandardOpenOption;
import java.nio.file.attribute.FileTime;
import java.time.Duration;
import java.util.Arrays;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.function.UnaryOperator;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Order;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;
import org.junit.jupiter.params.provider.EnumSource;
import org.junit.jupiter.params.provider.ValueSource;

/// Tests what the clients of a pair see when its nodes change roles, fail and restart.
@Order(1)
class ReplicaNodeTest {
    private static final int SIZE = 4 << 20;
    private static final Duration TIMEOUT = Duration.ofMinutes(1);

    @TempDir
    Path directory;

    private final Map<String, ReplicaNode> nodes = new HashMap<>();
    private final Map<String, FaultDevice> devices = new ConcurrentHashMap<>();

    /// The faults of each host's disk, which also apply to the device that a demotion creates.
    private final Map<String, Fault> faults = new ConcurrentHashMap<>();

    private final List<FaultDevice.Rule> rules = new CopyOnWriteArrayList<>();

    @BeforeEach
    void createDisks() throws IOException {
        Files.write(disk("a"), new byte[SIZE]);
        Files.write(disk("b"), new byte[SIZE]);
    }

    @AfterEach
    void crashAll() throws IOException {
        for (ReplicaNode node : nodes.values()) {
            node.crash();
        }
    }

    @Slow
    @ParameterizedTest
    @EnumSource(names = {"SYNC", "CHECKPOINT"})
    void a_client_keeps_its_connection_through_switchovers_a_resize_and_a_failover(Mode mode) throws Exception {
        startPair(it -> mode == Mode.SYNC ? it : it.mode(mode).buffers(new Buffers.Ram()));
        try (VerifyingClient client = new VerifyingClient(export("b"))) {
            switchOver("a", "b");
            client.awaitProgress();
            switchOver("b", "a");
            client.awaitProgress();
            assertEquals(2 * SIZE, node("a").grow("", 2 * SIZE));
            awaitPair("a", "b");
            client.awaitProgress();

            crash("a");
            await().atMost(TIMEOUT).until(() -> health("b").clients().waitingRequests() > 0);
            assertEquals(false, health("b").canServe());
            node("b").failover(FailoverTo.LATEST, false);
            client.awaitProgress();
        }
        start("a", it -> mode == Mode.SYNC ? it : it.mode(mode).buffers(new Buffers.Ram()));
        awaitPair("b", "a");
        assertEqualDisks();
    }

    @Slow
    @Test
    void a_primary_that_was_grown_and_modified_while_stopped_is_copied_in_full() throws Exception {
        startPair(it -> it);
        for (String host : List.of("a", "b")) {
            Objects.requireNonNull(nodes.remove(host)).close();
        }
        Files.writeString(disk("a"), "x".repeat(2 * SIZE));
        start("b", it -> it);
        start("a", it -> it);
        awaitPair("a", "b");
        assertEquals('x', Files.readAllBytes(disk("b"))[0]);
        assertEqualDisks();
    }

    @Slow
    @ParameterizedTest
    @CsvSource({"a+b, a", "a+b, b", "b a, a", "b a, b"})
    void files_that_were_grown_and_modified_while_stopped_are_resynchronised(String stops, String modified)
            throws Exception {
        // A blank disk would not overwrite the modified one.
        Files.write(disk("a"), Arrays.copyOf(new byte[] {0, 1}, SIZE));
        startPair(it -> it);
        for (String grown : stops.split(" ", -1)) {
            stop("a");
            stop("b");
            for (String host : grown.split("[+]", -1)) {
                Files.write(disk(host), new byte[SIZE], StandardOpenOption.APPEND);
                if (host.equals(modified)) {
                    Files.writeString(disk(host), "x", StandardOpenOption.WRITE);
                }
                // A run without the peer must not erase the evidence.
                start(host, it -> it);
                stop(host);
            }
            start("b", it -> it);
            start("a", it -> it);
            awaitPair("a", "b");
        }
        assertEquals(modified.equals("a") ? 'x' : 0, Files.readAllBytes(disk("b"))[0]);
        assertEqualDisks();
    }

    @Slow
    @Test
    void a_former_primary_that_was_grown_and_modified_while_stopped_is_overwritten() throws Exception {
        startPair(it -> it);
        stop("a");
        node("b").failover(FailoverTo.LATEST, false);
        Files.writeString(disk("a"), "x".repeat(2 * SIZE));
        start("a", it -> it);
        awaitPair("b", "a");
        assertEquals(0, Files.readAllBytes(disk("a"))[0]);
    }

    @NeedsRoot
    @ParameterizedTest
    @ValueSource(strings = {"a", "b"})
    void a_resize_leaves_equal_disks_if_only_one_is_a_device_with_old_data(String host) throws Exception {
        Path volume = Files.move(disk(host), directory.resolve("volume"));
        String loop = Host.run("losetup", "--find", "--show", volume.toString()).strip();
        try {
            Files.createSymbolicLink(disk(host), Path.of(loop));
            startPair(it -> it);
            Files.writeString(volume, "x".repeat(SIZE), StandardOpenOption.APPEND);
            Host.run("losetup", "--set-capacity", loop);
            assertEquals(2 * SIZE, node("a").grow("", 2 * SIZE));
            awaitPair("a", "b");
            assertEqualDisks();
        } finally {
            Host.run("losetup", "--detach", loop);
        }
    }

    @Slow
    @ParameterizedTest
    @ValueSource(strings = {"a", "b"})
    void a_client_on_either_host_does_not_notice_that_the_primarys_disk_fails(String host) throws Exception {
        startPair(it -> it);
        try (VerifyingClient client = new VerifyingClient(export(host))) {
            failWrites("a", Kind.IO);
            await().atMost(TIMEOUT).until(() -> node("b").status().role() == Role.PRIMARY);
            client.awaitProgress();
            await().atMost(TIMEOUT).until(() -> health("a").disk() == DiskState.FAILED);

            rules.forEach(FaultDevice.Rule::remove);
            awaitPair("b", "a");
            client.awaitProgress();
        }
        assertEqualDisks();
    }

    @Slow
    @Test
    void a_client_on_the_secondary_does_not_notice_that_its_hosts_disk_fails() throws Exception {
        startPair(it -> it);
        try (VerifyingClient client = new VerifyingClient(export("b"))) {
            failWrites("b", Kind.NO_SPACE);
            await().atMost(TIMEOUT).until(() -> node("a").status().state() == State.DEGRADED);
            client.awaitProgress();
        }
    }

    @Slow
    @Test
    void a_primary_crashes_without_waiting_for_requests_that_the_decorator_holds() throws Exception {
        String hung = "a";
        startPair(it -> it.ioTimeout(Duration.ofSeconds(3)));
        faults.put(hung, Fault.hold());
        rules.add(Objects.requireNonNull(devices.get(hung)).add(Fault.hold()));
        try (RemoteDevice client = open("b")) {
            write(client, 1);
            assertTimeoutPreemptively(TIMEOUT.dividedBy(3), () -> crash(hung));
            assertEquals(1, read(client));
        } finally {
            rules.forEach(FaultDevice.Rule::remove);
        }
    }

    @Test
    void a_full_secondary_takes_over_from_a_full_primary_and_serves_reads() throws Exception {
        startPair(it -> it);
        try (RemoteDevice client = open("a")) {
            write(client, 1);
            failWrites("a", Kind.NO_SPACE);
            failWrites("b", Kind.NO_SPACE);
            assertEquals(
                    Kind.NO_SPACE,
                    assertThrows(BlockException.class, () -> write(client, 2)).kind());
            assertEquals(1, read(client));
        }
    }

    @Test
    void a_primary_with_a_failed_disk_keeps_its_role_if_the_secondary_cannot_flush() throws Exception {
        startPair(it -> it);
        try (RemoteDevice client = open("a")) {
            write(client, 1);
            client.flush();
            failWrites("a", Kind.NO_SPACE);
            Objects.requireNonNull(devices.get("b"))
                    .add(Fault.error(Kind.NO_SPACE).on(Operation.FLUSH));
            assertThrows(BlockException.class, () -> write(client, 2));
            assertEquals(Role.PRIMARY, node("a").status().role());
            assertEquals(1, read(client));
        }
    }

    @Slow
    @ParameterizedTest
    @ValueSource(booleans = {false, true})
    void the_stop_of_a_forwarding_host_flushes_its_writes(boolean isSecondary) throws Exception {
        startPair(it -> it);
        AttachedVolume attached = AttachedVolume.start(
                List.of(peer("a"), peer("b")), socket("c", "guest"), null, PairTls.NONE, null, TIMEOUT);
        try (attached;
                RemoteDevice client = isSecondary
                        ? open("b")
                        : RemoteDevice.open(RemoteOptions.of(attached.exports().getFirst()))) {
            write(client, 1);
            var flushes = Objects.requireNonNull(devices.get("a"))
                    .add(Fault.delay(Duration.ZERO).on(Operation.FLUSH));
            AutoCloseable host = isSecondary ? node("b") : attached::stop;
            host.close();
            assertTrue(flushes.hits() > 0);
        }
    }

    @Test
    void a_third_host_follows_the_primary() throws Exception {
        startPair(it -> it);
        try (AttachedVolume attached = AttachedVolume.start(
                        List.of(peer("a"), peer("b")), socket("c", "guest"), null, PairTls.NONE, null, TIMEOUT);
                VerifyingClient client = new VerifyingClient(attached.exports().getFirst())) {
            switchOver("a", "b");
            client.awaitProgress();
            crash("b");
            await().atMost(TIMEOUT).until(() -> node("a").status().state() == State.DEGRADED);
            node("a").failover(FailoverTo.LATEST, false);
            client.awaitProgress();
        }
    }

    @Slow
    @Test
    void the_first_write_on_another_host_ends_the_previous_hosts_writes() throws Exception {
        startPair(it -> it);
        try (RemoteDevice destination = open("b")) {
            try (RemoteDevice source = open("a")) {
                write(source, 1);
                assertEquals(1, read(destination));
                write(source, 2);
                write(destination, 3);
                assertThrows(BlockException.class, () -> write(source, 4));
                switchOver("a", "b");
                assertThrows(BlockException.class, () -> write(source, 5));
                assertEquals(3, read(source));
            }

            // A migration back starts a new QEMU on the first host.
            await().atMost(TIMEOUT).until(() -> health("a").clients().connections() == 0);
            try (RemoteDevice back = open("a")) {
                write(back, 6);
                assertThrows(BlockException.class, () -> write(destination, 7));
                assertEquals(6, read(back));
            }
        }
    }

    @Slow
    @Test
    void the_primary_role_can_follow_the_writer() throws Exception {
        startPair(it -> it.primaryFollowsWriter(true));
        try (VerifyingClient client = new VerifyingClient(export("b"))) {
            awaitPair("b", "a");
            client.awaitProgress();
        }
    }

    @Slow
    @Test
    void requests_fail_when_no_node_has_served_them_within_the_client_timeout() throws Exception {
        startPair(it -> it.clientTimeout(Duration.ofSeconds(2)));
        try (RemoteDevice client = open("b")) {
            crash("a");
            assertEquals(
                    Kind.IO,
                    assertThrows(BlockException.class, () -> write(client, 1)).kind());
            assertNotNull(health("b").clients().waitingFor());
        }
    }

    @Test
    void hooks_get_the_role_change_and_their_failure_is_in_the_status() throws Exception {
        Path log = directory.resolve("hooks");
        startPair(it -> it.onPromote("echo $LOCKSTEP_PAIR $LOCKSTEP_ROLE $LOCKSTEP_CAUSE >> " + log)
                .onDemote("exit 3"));
        await().atMost(TIMEOUT).until(() -> hookResult("a").equals("succeeded"));
        switchOver("a", "b");
        await().atMost(TIMEOUT).until(() -> hookResult("b").equals("succeeded"));
        await().atMost(TIMEOUT).until(() -> hookResult("a").equals("failed"));
        assertEquals(List.of("vm1 primary start", "vm1 primary switchover"), Files.readAllLines(log));
    }

    @Slow
    @Test
    void the_result_of_a_hook_is_not_shown_in_the_other_role() throws Exception {
        startPair(it -> it.onPromote("true"));
        await().atMost(TIMEOUT).until(() -> hookResult("a").equals("succeeded"));
        switchOver("a", "b");
        await().atMost(TIMEOUT).until(() -> health("a").hook() == null);
    }

    @Slow
    @Test
    void a_secondary_whose_disk_was_replaced_while_it_was_stopped_gets_a_full_resync() throws Exception {
        startPair(it -> it);
        try (RemoteDevice client = open("a")) {
            write(client, 1);
        }
        Objects.requireNonNull(nodes.remove("a")).close();
        Objects.requireNonNull(nodes.remove("b")).close();
        Files.move(
                Files.write(directory.resolve("new"), new byte[SIZE]), disk("b"), StandardCopyOption.REPLACE_EXISTING);
        start("b", it -> it);
        start("a", it -> it);
        awaitPair("a", "b");
        assertEquals(1, Files.readAllBytes(disk("b"))[0]);
    }

    @Test
    void nodes_in_different_modes_do_not_pair() throws Exception {
        start("a", it -> it);
        start("b", it -> it.mode(Mode.CHECKPOINT).buffers(new Buffers.Ram()));
        node("a").failover(FailoverTo.LATEST, false);
        await().atMost(TIMEOUT).untilAsserted(() -> {
            String status = node("a").status().toString();
            assertTrue(status.contains("--mode"), status);
        });
        assertEquals(State.DEGRADED, node("a").status().state());
    }

    @Slow
    @ParameterizedTest
    @ValueSource(strings = {"target"})
    @SoakSource({"monitor"})
    void both_nodes_report_a_secondary_that_cannot_connect_to_its_primary(String address) throws Exception {
        startPair(it -> it);
        Path socket = directory.resolve("a." + address);
        Path blocked = Files.move(socket, directory.resolve("blocked"));
        String refusal = assertThrows(IOException.class, node("a")::switchover).toString();
        assertTrue(refusal.contains("both directions"), refusal);
        for (String host : List.of("a", "b")) {
            await().atMost(TIMEOUT)
                    .until(() -> String.valueOf(node(host).status().error()).contains("cannot connect"));
            assertNotNull(node(host).status().advice());
        }
        awaitPair("a", "b");

        Files.move(blocked, socket);
        await().atMost(TIMEOUT).until(() -> node("a").status().error() == null);
        switchOver("a", "b");
    }

    @Slow
    @ParameterizedTest
    @CsvSource({"SYNC", "COLO"})
    void a_write_that_only_the_secondary_has_after_a_crash_of_the_primary_is_kept(Mode mode) throws Exception {
        UnaryOperator<NodeOptions.Builder> options =
                it -> mode == Mode.SYNC ? it : it.mode(mode).buffers(new Buffers.Ram());
        startPair(options);
        try (RemoteDevice client = open("a")) {
            write(client, 7);
            crash("a");
        }
        // The unflushed write is lost, as in a power cut.
        FileTime modified = Files.getLastModifiedTime(disk("a"));
        Files.setLastModifiedTime(Files.write(disk("a"), new byte[SIZE]), modified);

        start("a", options);
        awaitPair("a", "b");
        assertEquals(7, Files.readAllBytes(disk("a"))[0]);
        assertEqualDisks();
    }

    @Slow
    @Test
    void after_a_crash_of_both_the_primary_serves_no_damage_from_its_marked_regions() throws Exception {
        startPair(it -> it);
        assertEquals(List.of(), node("a").verify(0, false).differing());
        try (RemoteDevice client = open("a")) {
            client.write(SIZE / 2, ByteBuffer.allocate(512), WriteFlag.DURABLE);
        }
        crash("a");
        crash("b");
        FileTime modified = Files.getLastModifiedTime(disk("a"));
        Files.setLastModifiedTime(Files.write(disk("a"), new byte[] {9}, StandardOpenOption.WRITE), modified);

        start("b", it -> it);
        start("a", it -> it);

        try (RemoteDevice client = open("a")) {
            assertEquals(0, read(client));
        }
        awaitPair("a", "b");
        assertEqualDisks();
    }

    private void startPair(UnaryOperator<NodeOptions.Builder> options) throws Exception {
        start("a", options);
        start("b", options);
        node("a").failover(FailoverTo.LATEST, false);
        awaitPair("a", "b");
    }

    private void start(String host, UnaryOperator<NodeOptions.Builder> options) throws Exception {
        start(host, Disks.lone(disk(host), "raw"), options);
    }

    private void start(String host, Disks disks, UnaryOperator<NodeOptions.Builder> options) throws Exception {
        String other = host.equals("a") ? "b" : "a";
        NodeOptions.Builder builder = NodeOptions.builder("vm1", disks)
                .mode(Mode.SYNC)
                .state(directory.resolve(host + ".state"))
                .export(socket(host, "guest"))
                .listen(socket(host, "target"))
                .monitor(socket(host, "monitor"))
                .peer(socket(other, "target"), socket(other, "monitor"))
                .heartbeatTimeout(Duration.ofSeconds(10))
                .diskDecorator(disk -> {
                    FaultDevice device = new FaultDevice(disk);
                    devices.put(host, device);
                    Optional.ofNullable(faults.get(host)).map(device::add).ifPresent(rules::add);
                    return new Gate(device);
                });
        nodes.put(host, ReplicaNode.start(options.apply(builder).build()));
    }

    private void switchOver(String from, String to) throws IOException {
        node(from).switchover();
        awaitPair(to, from);
    }

    private void stop(String host) throws IOException {
        Objects.requireNonNull(nodes.remove(host)).close();
    }

    private void crash(String host) throws IOException {
        Objects.requireNonNull(nodes.remove(host)).crash();
    }

    private void awaitPair(String primary, String secondary) {
        await().atMost(TIMEOUT).until(() -> runsAs(primary, Role.PRIMARY) && runsAs(secondary, Role.SECONDARY));
    }

    private boolean runsAs(String host, Role role) {
        Status status = node(host).status();
        return status.state() == State.RUNNING && status.role() == role;
    }

    private ReplicaNode node(String host) {
        return Objects.requireNonNull(nodes.get(host));
    }

    private void failWrites(String host, Kind kind) {
        Fault fault = Fault.error(kind).on(Operation.WRITE);
        faults.put(host, fault);
        rules.add(Objects.requireNonNull(devices.get(host)).add(fault));
    }

    private Status.Health health(String host) {
        return node(host).status().health();
    }

    private String hookResult(String host) {
        Status.Hook hook = health(host).hook();
        return hook == null ? "" : hook.result();
    }

    private Path disk(String host) {
        return directory.resolve(host + ".raw");
    }

    private Address socket(String host, String name) {
        return new Address.Unix(directory.resolve(host + "." + name));
    }

    private Peer peer(String host) {
        return new Peer(new NbdUri(socket(host, "target"), "vm1"), socket(host, "monitor"), PairTls.NONE);
    }

    private NbdUri export(String host) {
        return node(host).guestExports().getFirst();
    }

    private RemoteDevice open(String host) throws BlockException {
        return RemoteDevice.open(RemoteOptions.of(export(host)));
    }

    private static void write(RemoteDevice client, int value) throws BlockException {
        client.write(0, ByteBuffer.allocate(512).put(0, (byte) value), WriteFlag.NONE);
    }

    private static int read(RemoteDevice client) throws BlockException {
        ByteBuffer bytes = ByteBuffer.allocate(512);
        client.read(0, bytes);
        return bytes.get(0);
    }

    private void assertEqualDisks() throws IOException {
        assertArrayEquals(Files.readAllBytes(disk("a")), Files.readAllBytes(disk("b")));
    }
}
