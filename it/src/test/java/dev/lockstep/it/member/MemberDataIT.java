package dev.lockstep.it.member;

import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.BlockDeviceContract;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.DiskModel;
import dev.lockstep.block.NeedsPeers;
import dev.lockstep.block.Seeds;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.filter.fault.Fault;
import dev.lockstep.block.filter.fault.Fault.Operation;
import dev.lockstep.block.filter.fault.FaultDevice;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.colo.Disks;
import dev.lockstep.colo.Side;
import dev.lockstep.colo.machine.DiskState;
import dev.lockstep.colo.machine.FailoverTo;
import dev.lockstep.colo.machine.Member;
import dev.lockstep.colo.machine.MemberStatus;
import dev.lockstep.colo.machine.Mode;
import dev.lockstep.colo.machine.Role;
import dev.lockstep.colo.node.NodeOptions;
import dev.lockstep.colo.node.ReplicaNode;
import dev.lockstep.colo.primary.VerifyRequest;
import dev.lockstep.colo.primary.VerifyStep;
import dev.lockstep.it.Etcd;
import dev.lockstep.it.Rot;
import dev.lockstep.nbd.Address;
import dev.lockstep.nbd.client.RemoteDevice;
import dev.lockstep.nbd.client.RemoteOptions;
import dev.lockstep.qmp.Json;
import java.io.IOException;
import java.io.RandomAccessFile;
import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.Arrays;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Random;
import java.util.Set;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

/// Tests what three members in this JVM, with a real etcd, read from their disks and write to them.
@NeedsPeers
class MemberDataIT {
    private static final List<String> NAMES = List.of("a", "b", "c");
    private static final int SIZE = 8 << 20;
    private static final int BLOCK = 4096;
    private static final Duration TIMEOUT = Duration.ofMinutes(1);

    @TempDir
    Path directory;

    private final Random random = new Random(Seeds.get());
    private final byte[] content = BlockDeviceContract.randomBytes(random, SIZE);
    private final Map<String, ReplicaNode> nodes = new HashMap<>();
    private final Map<String, FaultDevice> disks = new HashMap<>();
    private Etcd etcd;

    @BeforeEach
    void found() throws Exception {
        etcd = new Etcd(directory);
        for (String name : NAMES) {
            Files.write(disk(name), name.equals("a") ? content : new byte[SIZE]);
            start(name);
        }
        node("a").failover(FailoverTo.LATEST, true);
        awaitInSync("a");
    }

    @AfterEach
    void stop() throws IOException {
        for (ReplicaNode node : nodes.values()) {
            node.crash();
        }
        etcd.close();
    }

    @Test
    void the_primarys_copy_is_repaired_and_only_a_failed_rewrite_fails_its_disk() throws Exception {
        List<String> graph =
                node("a").execute("query-named-block-nodes", Json.object()).findValuesAsString("node-name");
        assertTrue(graph.containsAll(List.of("vm1", "local", "remote-b", "remote-c")), graph::toString);

        // The primary computes missing checksums in the background, and would repair a block that lacks one.
        VerifyStep _ = node("a").verify(VerifyRequest.scrub(0, 2 * BLOCK));
        Rot.keepingChecksum(disk("a"), BLOCK);
        assertEquals(
                List.of(new Side.Vote(BLOCK, BLOCK, true, List.of("a"))),
                node("a").verify(0, true).votes());
        assertAllHoldTheContent();

        try (RemoteDevice client = client("a")) {
            damage("a", 0);
            faults("a").add(Fault.error(Kind.IO).on(Operation.READ).in(0, BLOCK));
            assertArrayEquals(Arrays.copyOf(content, 512), DiskModel.read(client, 0, 512));
            assertAllHoldTheContent();
            assertTrue(diskState("a") != DiskState.FAILED);

            faults("a").add(Fault.error(Kind.IO).on(Operation.WRITE));
            assertArrayEquals(Arrays.copyOf(content, 512), DiskModel.read(client, 0, 512));
            await().atMost(TIMEOUT)
                    .until(() -> diskState("a") == DiskState.FAILED
                            && node("a").status().role() == Role.SECONDARY);
            write(client, 0);
        }
    }

    @Test
    void a_write_below_the_minimum_waits_for_a_resync_that_sends_only_what_differs() throws Exception {
        try (RemoteDevice client = client("a");
                ExecutorService threads = Executors.newVirtualThreadPerTaskExecutor()) {
            crash("c");
            write(client, 0);
            faults("b").add(Fault.error(Kind.IO).on(Operation.WRITE));
            Future<?> held = threads.submit(() -> {
                write(client, 5 << 20);
                return null;
            });
            await().atMost(TIMEOUT).until(() -> node("a").status().holdsWrites());
            crash("b");

            start("c");
            held.get();
        }
        assertArrayEquals(content, Files.readAllBytes(disk("c")));

        start("b");
        FaultDevice.Rule untouched =
                faults("b").add(Fault.delay(Duration.ZERO).on(Operation.WRITE).in(0, 5 << 20));
        awaitInSync("a");
        assertAllHoldTheContent();
        assertEquals(0, untouched.hits());
    }

    @Test
    void only_the_listed_hosts_can_write_even_after_a_reconnect_or_a_change_of_primary() throws Exception {
        try (RemoteDevice old = client("b");
                ExecutorService threads = Executors.newVirtualThreadPerTaskExecutor()) {
            node("a").setWriters(Set.of("b"));
            assertFenced("a");
            FaultDevice.Rule slow =
                    faults("c").add(Fault.delay(Duration.ofMillis(500)).on(Operation.WRITE));
            Future<?> inFlight = threads.submit(() -> {
                try {
                    write(old, 0);
                } catch (BlockException _) {
                    // The fence may close the connection before the reply has been sent.
                }
                return null;
            });
            await().pollInterval(Duration.ofMillis(10)).atMost(TIMEOUT).until(() -> slow.hits() > 0);
            node("a").setWriters(Set.of("c"));
            assertAllHoldTheContent();
            inFlight.get();
            assertRejected(old);
            assertFenced("b");

            node("a").switchover("b");
            awaitInSync("b");
            assertFenced("a");
            assertFenced("b");
        }
        try (RemoteDevice listed = client("c")) {
            write(listed, BLOCK);
        }
        assertArrayEquals(content, Files.readAllBytes(disk("a")));
    }

    @Test
    void a_connection_that_was_fenced_stays_so_when_the_fence_is_lifted() throws Exception {
        try (RemoteDevice old = client("a")) {
            write(old, 0);
            node("a").setWriters(Set.of("b", "c"));
            assertRejected(old);
            node("a").setWriters(Set.of());
            assertRejected(old);
        }
        try (RemoteDevice fresh = client("a")) {
            // The primary still records the fenced connection as the owner.
            node("a").setWriters(Set.of("a"));
            write(fresh, 0);
        }
        assertAllHoldTheContent();
    }

    /// Checks that a new connection on a host can read, but not write.
    private void assertFenced(String name) throws IOException {
        try (RemoteDevice client = client(name)) {
            assertRejected(client);
            assertArrayEquals(Arrays.copyOf(content, BLOCK), DiskModel.read(client, 0, BLOCK));
        }
    }

    private static void assertRejected(RemoteDevice client) {
        BlockException e =
                assertThrows(BlockException.class, () -> client.write(0, ByteBuffer.allocate(BLOCK), WriteFlag.NONE));
        assertTrue(e.kind() == Kind.DENIED || e.kind() == Kind.READ_ONLY, e::toString);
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
                ReplicaNode.start(NodeOptions.builder("vm1", Disks.lone(disk(name), "raw"))
                        .mode(Mode.SYNC)
                        .state(directory.resolve(name + ".state"))
                        .export(socket(name, "guest"))
                        .listen(socket(name, "target"))
                        .monitor(socket(name, "monitor"))
                        .members(name, members)
                        .arbiter(etcd.arbiterOptions())
                        .heartbeatTimeout(TIMEOUT)
                        .ioTimeout(TIMEOUT)
                        .diskDecorator(disk -> {
                            disks.put(name, new FaultDevice(disk));
                            return new Gate(faults(name));
                        })
                        .build()));
    }

    private void awaitInSync(String primary) {
        await().atMost(TIMEOUT)
                .until(() -> node(primary).members().stream()
                        .allMatch(it -> it.promotable() && it.condition() == MemberStatus.Condition.IN_SYNC));
    }

    private void assertAllHoldTheContent() throws IOException {
        for (String name : NAMES) {
            assertArrayEquals(content, Files.readAllBytes(disk(name)), name);
        }
    }

    private void write(RemoteDevice client, int offset) throws IOException {
        byte[] block = BlockDeviceContract.randomBytes(random, BLOCK);
        System.arraycopy(block, 0, content, offset, BLOCK);
        client.write(offset, ByteBuffer.wrap(block), WriteFlag.NONE);
    }

    /// Changes a block behind the node's back.
    private void damage(String name, long offset) throws IOException {
        try (RandomAccessFile file = new RandomAccessFile(disk(name).toFile(), "rw")) {
            file.seek(offset);
            file.write(new byte[BLOCK]);
        }
    }

    private DiskState diskState(String name) {
        return node(name).status().health().disk();
    }

    private void crash(String name) throws IOException {
        Objects.requireNonNull(nodes.remove(name)).crash();
    }

    private RemoteDevice client(String name) throws IOException {
        return RemoteDevice.open(RemoteOptions.of(node(name).guestExports().getFirst()));
    }

    private ReplicaNode node(String name) {
        return Objects.requireNonNull(nodes.get(name));
    }

    private FaultDevice faults(String name) {
        return Objects.requireNonNull(disks.get(name));
    }

    private Path disk(String name) {
        return directory.resolve(name + ".raw");
    }

    private Address socket(String name, String kind) {
        return new Address.Unix(directory.resolve(name + "." + kind));
    }
}
