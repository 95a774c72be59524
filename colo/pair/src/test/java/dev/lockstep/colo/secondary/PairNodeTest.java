package dev.lockstep.colo.secondary;

import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;

import dev.lockstep.block.Slow;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.colo.Disks;
import dev.lockstep.colo.SecondaryOptions.Buffers;
import dev.lockstep.colo.machine.FailoverTo;
import dev.lockstep.colo.machine.Mode;
import dev.lockstep.colo.machine.OnPeerLoss;
import dev.lockstep.colo.machine.Role;
import dev.lockstep.colo.machine.State;
import dev.lockstep.colo.node.NodeOptions;
import dev.lockstep.colo.node.ReplicaNode;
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
import java.util.Comparator;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.stream.Stream;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import tools.jackson.databind.JsonNode;

/// Tests two nodes that run the same command and choose their roles automatically.
class PairNodeTest {
    private static final int SIZE = 4 << 20;

    /// A node reconnects to a lost peer after 5 s.
    private static final Duration TIMEOUT = Duration.ofMinutes(1);

    @TempDir
    Path directory;

    private final Map<String, ReplicaNode> nodes = new HashMap<>();

    @BeforeEach
    void makeDisks() throws IOException {
        for (String host : new String[] {"a", "b"}) {
            try (RandomAccessFile file = new RandomAccessFile(disk(host).toFile(), "rw")) {
                file.setLength(SIZE);
            }
        }
    }

    @AfterEach
    void closeAll() throws IOException {
        // The secondary would wait for the primary.
        for (ReplicaNode node : nodes.values().stream()
                .sorted(Comparator.comparing(it -> it.status().role()))
                .toList()) {
            node.close();
        }
    }

    private Path disk(String host) {
        return directory.resolve(host + ".raw");
    }

    private Address socket(String host, String name) {
        return new Address.Unix(directory.resolve(host + "." + name));
    }

    private ReplicaNode start(String host, String other) throws Exception {
        ReplicaNode node = ReplicaNode.start(NodeOptions.builder("vm1", Disks.lone(disk(host), "raw"))
                .mode(Mode.COLO)
                .buffers(new Buffers.Ram())
                .bufferLimit(1 << 20)
                .listen(socket(host, "target"))
                .export(socket(host, "guest"))
                .monitor(socket(host, "monitor"))
                .state(directory.resolve(host + ".state"))
                .onPeerLoss(OnPeerLoss.CONTINUE)
                .peer(socket(other, "target"), socket(other, "monitor"))
                .keepDiverged(directory.resolve(host + ".kept"))
                .build());
        nodes.put(host, node);
        return node;
    }

    private void stop(String host) throws IOException {
        Objects.requireNonNull(nodes.remove(host)).close();
    }

    private static void awaitPair(ReplicaNode primary, ReplicaNode secondary) {
        await().atMost(TIMEOUT).until(() -> runsAs(primary, Role.PRIMARY));
        await().atMost(TIMEOUT).until(() -> runsAs(secondary, Role.SECONDARY));
    }

    private static boolean runsAs(ReplicaNode node, Role role) {
        return node.status().state() == State.RUNNING && node.status().role() == role;
    }

    private static void write(ReplicaNode node, long offset, int value) throws IOException {
        try (RemoteDevice guest =
                RemoteDevice.open(RemoteOptions.of(node.guestExports().getFirst()))) {
            byte[] bytes = new byte[4096];
            Arrays.fill(bytes, (byte) value);
            guest.write(offset, ByteBuffer.wrap(bytes), WriteFlag.NONE);
            guest.flush();
        }
    }

    private List<Path> kept(String host) throws IOException {
        try (Stream<Path> files = Files.list(directory.resolve(host + ".kept"))) {
            return files.sorted().toList();
        }
    }

    private void assertEqualDisks() throws IOException {
        assertArrayEquals(Files.readAllBytes(disk("a")), Files.readAllBytes(disk("b")));
    }

    @Slow
    @Test
    void nodes_swap_roles_and_the_last_primary_resumes_its_role() throws Exception {
        ReplicaNode a = start("a", "b");
        ReplicaNode b = start("b", "a");
        assertEquals(State.WAITING, b.status().state());
        a.failover(FailoverTo.LATEST, true);
        awaitPair(a, b);
        write(a, 0, 1);
        assertThrows(IOException.class, b::switchover);

        a.switchover();
        awaitPair(b, a);
        write(b, 100_000, 2);
        assertEqualDisks();

        // The secondary stops first and waits for the primary when it restarts, as in a rolling upgrade.
        stop("a");
        write(b, 200_000, 3);
        ReplicaNode later = start("a", "b");
        awaitPair(b, later);
        assertEqualDisks();

        stop("b");
        stop("a");
        ReplicaNode secondary = start("a", "b");
        ReplicaNode primary = start("b", "a");
        awaitPair(primary, secondary);
        write(primary, 300_000, 4);
        assertEqualDisks();
        assertEquals(List.of(), kept("a"));
        assertEquals(List.of(), kept("b"));
    }

    @Slow
    @Test
    void a_new_primary_immediately_accepts_commands_that_need_a_pair() throws Exception {
        ReplicaNode a = start("a", "b");
        ReplicaNode b = start("b", "a");
        a.failover(FailoverTo.LATEST, true);
        assertEquals(List.of(), a.verify(0, false).differing());

        a.switchover();
        await().atMost(TIMEOUT).until(() -> b.status().role() == Role.PRIMARY);
        b.switchover();
        await().atMost(TIMEOUT).until(() -> a.status().role() == Role.PRIMARY);
        assertEquals(2 * SIZE, a.grow("", 2 * SIZE));

        await().atMost(TIMEOUT).until(() -> Files.size(disk("a")) == 2 * SIZE);
        awaitPair(a, b);
        assertEqualDisks();
    }

    @Slow
    @Test
    void diverged_nodes_are_not_merged_after_split_brain() throws Exception {
        ReplicaNode a = start("a", "b");
        ReplicaNode b = start("b", "a");
        a.failover(FailoverTo.LATEST, true);
        awaitPair(a, b);
        stop("b");
        write(a, 0, 1);
        stop("a");
        byte[] givenUp = Files.readAllBytes(disk("a"));
        ReplicaNode wrong = start("b", "a");
        wrong.failover(FailoverTo.LATEST, true);
        write(wrong, 0, 2);
        assertEquals(State.STALE, start("a", "b").status().state());

        // The secondary is restarted while the primary is down, and must keep waiting.
        stop("a");
        stop("b");
        ReplicaNode waiting = start("a", "b");
        assertEquals(State.STALE, waiting.status().state());
        ReplicaNode served = start("b", "a");
        assertEquals(Role.PRIMARY, served.status().role());

        JsonNode _ = served.execute("colo-resync", Json.object().put("force", true));
        awaitPair(served, waiting);
        assertEqualDisks();
        List<Path> kept = kept("a");
        assertEquals("0 %d\n".formatted(SIZE), Files.readString(kept.getFirst()));
        assertArrayEquals(givenUp, Files.readAllBytes(kept.getLast()));
    }
}
