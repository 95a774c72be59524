package dev.lockstep.it.member;

import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.NeedsPeers;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.cluster.training.MemoryEtcd;
import dev.lockstep.colo.Disks;
import dev.lockstep.colo.arbiter.ArbiterOptions;
import dev.lockstep.colo.machine.FailoverTo;
import dev.lockstep.colo.machine.Member;
import dev.lockstep.colo.machine.Mode;
import dev.lockstep.colo.machine.Role;
import dev.lockstep.colo.machine.State;
import dev.lockstep.colo.node.NodeOptions;
import dev.lockstep.colo.node.ReplicaNode;
import dev.lockstep.it.Etcd;
import dev.lockstep.nbd.Address;
import dev.lockstep.nbd.client.RemoteDevice;
import dev.lockstep.nbd.client.RemoteOptions;
import java.io.IOException;
import java.io.RandomAccessFile;
import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Set;
import java.util.TreeMap;
import java.util.concurrent.FutureTask;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.TestInfo;
import org.junit.jupiter.api.io.TempDir;

/// Tests the members of a volume through the Java API, in one process.
///
/// The tests of the default tier keep the membership record in a [MemoryEtcd]. The others use a real etcd.
class MemberNodesIT {
    private static final int SIZE = 16 << 20;
    private static final int BLOCK_BYTES = 4096;
    private static final Duration TIMEOUT = Duration.ofMinutes(1);

    @TempDir
    Path directory;

    private final Map<String, ReplicaNode> nodes = new TreeMap<>();
    private List<String> names = List.of("a", "b", "c");
    private AutoCloseable store;
    private ArbiterOptions arbiter;

    /// The number of blocks written so far. Block `n` holds `n + 1`.
    private int written;

    @BeforeEach
    void startEtcd(TestInfo test) throws IOException {
        if (test.getTags().contains("peers")) {
            Etcd etcd = new Etcd(directory);
            store = etcd;
            arbiter = etcd.arbiterOptions();
        } else {
            MemoryEtcd etcd = new MemoryEtcd(null);
            store = etcd;
            arbiter = ArbiterOptions.parse(etcd.url(), null, null, null);
        }
    }

    @AfterEach
    void crashAll() throws Exception {
        for (ReplicaNode node : nodes.values()) {
            node.crash();
        }
        store.close();
    }

    @Test
    void writes_wait_below_the_minimum_and_an_outdated_member_makes_it_up() throws Exception {
        found();
        try (RemoteDevice client = open("c")) {
            writeAndCheck(client);
            crash("b");
            writeAndCheck(client);
            crash("a");
            FutureTask<Boolean> write = new FutureTask<>(() -> writeAndCheck(client));
            Thread.startVirtualThread(write);
            await().atMost(TIMEOUT).until(() -> waitingFor("c").contains("2 members"));
            assertFalse(write.isDone());

            // Only c has every write, and it resynchronises b while the write waits.
            start("b");
            await().atMost(TIMEOUT).until(write::isDone);
            assertTrue(write.get());
            assertEquals("c", primary());
            start("a");
            awaitEqual();
        }
    }

    @Test
    void the_volume_survives_a_switchover_a_resize_a_stop_and_a_full_outage() throws Exception {
        found();
        try (RemoteDevice client = open("b")) {
            writeAndCheck(client);
            node("a").switchover("c");
            writeAndCheck(client);
            assertEquals("c", primary());
            assertEquals(2 * SIZE, node("c").grow("", 2 * SIZE));
            writeAndCheck(client);
            awaitEqual();
            Objects.requireNonNull(nodes.remove("c")).close();
            writeAndCheck(client);
            start("c");
            awaitEqual();
        }
        for (String name : List.of("a", "b", "c")) {
            crash(name);
        }
        for (String name : List.of("a", "b", "c")) {
            start(name);
        }
        awaitEqual();
        try (RemoteDevice client = open("a")) {
            writeAndCheck(client);
        }
    }

    @Test
    @NeedsPeers
    void a_record_that_etcd_has_lost_is_written_again() throws Exception {
        found();
        Etcd etcd = (Etcd) store;
        String record = etcd.control("get --prefix lockstep/");
        etcd.control("del --prefix lockstep/");
        await().atMost(TIMEOUT)
                .until(() -> etcd.control("get --prefix lockstep/").contains("in-sync=a,b,c"));
        assertTrue(record.contains("in-sync=a,b,c"), record);
        try (RemoteDevice client = open("b")) {
            writeAndCheck(client);
            crash("a");
            writeAndCheck(client);
        }
    }

    @Test
    @NeedsPeers
    void a_pair_gains_a_member_and_then_loses_one_of_its_own() throws Exception {
        for (List<String> pair : List.of(List.of("a", "b"), List.of("b", "a"))) {
            NodeOptions.Builder options =
                    options(pair.getFirst()).peer(socket(pair.getLast(), "target"), socket(pair.getLast(), "monitor"));
            nodes.put(pair.getFirst(), ReplicaNode.start(options.build()));
        }
        node("a").failover(FailoverTo.LATEST, false);
        awaitEqual();
        try (RemoteDevice client = open("b")) {
            writeAndCheck(client);
            node("a").addMember(member("c"));
            start("c");
            writeAndCheck(client);
            awaitEqual();

            String first = node("a").membership().orElseThrow().primary();
            assertThrows(IOException.class, () -> node("a").removeMember(first, false));
            node("a").switchover("c");
            awaitEqual();
            node("c").removeMember(first, false);
            crash("a");
            writeAndCheck(client);
            awaitEqual();
            assertEquals(2, node("c").membership().orElseThrow().inSync().size());
        }
    }

    @Test
    @NeedsPeers
    void five_members_outlive_three_primaries() throws Exception {
        names = List.of("a", "b", "c", "d", "e");
        found();
        List<String> lost = new ArrayList<>();
        while (lost.size() < 3) {
            String victim = primary();
            String survivor = nodes.keySet().stream()
                    .filter(name -> !name.equals(victim))
                    .findFirst()
                    .orElseThrow();
            try (RemoteDevice client = open(survivor)) {
                writeAndCheck(client);
                crash(victim);
                writeAndCheck(client);
            }
            lost.add(victim);
        }
        for (String name : lost) {
            start(name);
        }
        awaitEqual();
    }

    @Test
    void a_promotion_without_etcd_names_the_cause_and_the_remedy() throws Exception {
        for (String name : names) {
            start(name);
        }
        store.close();
        String error =
                String.valueOf(assertThrows(IOException.class, () -> node("a").failover(FailoverTo.LATEST, false))
                        .getMessage());
        assertTrue(error.matches(".*etcd at .*; correct that, .* and try again"), error);
    }

    private void found() throws Exception {
        // A JVM's first request loads the HTTP client, which on a busy machine outlasts a node's time-out of 1 s.
        try (var client = dev.lockstep.colo.arbiter.Etcd.open(arbiter, TIMEOUT)) {
            var _ = client.list("lockstep/");
        }
        for (String name : names) {
            start(name);
        }
        node("a").failover(FailoverTo.LATEST, false);
        awaitEqual();
        assertEquals(Set.copyOf(names), node("a").membership().orElseThrow().inSync());
    }

    private void start(String name) throws Exception {
        List<Member> all = names.stream().map(this::member).toList();
        nodes.put(name, ReplicaNode.start(options(name).members(name, all).build()));
    }

    private NodeOptions.Builder options(String name) throws IOException {
        if (!Files.exists(disk(name))) {
            try (RandomAccessFile file = new RandomAccessFile(disk(name).toFile(), "rw")) {
                file.setLength(SIZE);
            }
        }
        return NodeOptions.builder("vm1", Disks.lone(disk(name), "raw"))
                .mode(Mode.SYNC)
                .export(socket(name, "guest"))
                .listen(socket(name, "target"))
                .monitor(socket(name, "monitor"))
                .heartbeatTimeout(Duration.ofSeconds(2))
                .arbiter(arbiter);
    }

    private Member member(String name) {
        return new Member(
                name, socket(name, "target").toString(), socket(name, "monitor").toString());
    }

    /// Writes the next block, and checks all blocks so far.
    private boolean writeAndCheck(RemoteDevice client) throws BlockException {
        ByteBuffer block = ByteBuffer.allocate(BLOCK_BYTES);
        client.write(offset(written), block.putInt(0, written + 1), WriteFlag.NONE);
        client.flush();
        written++;
        for (int i = 0; i < written; i++) {
            client.read(offset(i), block.clear());
            assertEquals(i + 1, block.getInt(0));
        }
        return true;
    }

    /// Spreads the blocks over the regions of the write-intent bitmap.
    private static long offset(int block) {
        return (long) block * (SIZE / 8 + BLOCK_BYTES);
    }

    /// Waits until all running nodes report that they are in sync, and compares their disks.
    private void awaitEqual() throws IOException {
        await().atMost(TIMEOUT)
                .untilAsserted(() -> nodes.values()
                        .forEach(node -> assertEquals(
                                State.RUNNING, node.status().state(), () -> node.status() + " " + node.members())));
        for (String name : nodes.keySet()) {
            assertEquals(-1, Files.mismatch(disk(primary()), disk(name)), name);
        }
    }

    private String primary() {
        return nodes.keySet().stream()
                .filter(name -> node(name).status().role() == Role.PRIMARY)
                .findFirst()
                .orElseThrow();
    }

    private String waitingFor(String name) {
        return String.valueOf(node(name).status().health().clients().waitingFor());
    }

    private void crash(String name) throws IOException {
        Objects.requireNonNull(nodes.remove(name)).crash();
    }

    private ReplicaNode node(String name) {
        return Objects.requireNonNull(nodes.get(name));
    }

    private RemoteDevice open(String name) throws BlockException {
        return RemoteDevice.open(RemoteOptions.of(node(name).guestExports().getFirst()));
    }

    private Path disk(String name) {
        return directory.resolve(name + ".raw");
    }

    private Address socket(String name, String kind) {
        return new Address.Unix(directory.resolve(name + "." + kind));
    }
}
