package dev.lockstep.cli.backup;

import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.Slow;
import dev.lockstep.colo.Disks;
import dev.lockstep.colo.SecondaryOptions.Buffers;
import dev.lockstep.colo.machine.FailoverTo;
import dev.lockstep.colo.machine.Mode;
import dev.lockstep.colo.machine.OnFullBuffers;
import dev.lockstep.colo.machine.Role;
import dev.lockstep.colo.machine.State;
import dev.lockstep.colo.node.NodeOptions;
import dev.lockstep.colo.node.ReplicaNode;
import dev.lockstep.nbd.Address;
import dev.lockstep.nbd.NbdUri;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;

/// Backups of a pair whose nodes run in this process.
@Slow
class PairBackupTest {
    private static final int CLUSTER = 64 << 10;

    @TempDir
    Path directory;

    private final Map<String, ReplicaNode> nodes = new HashMap<>();
    private List<String> names = List.of();

    @AfterEach
    void stop() throws IOException {
        for (ReplicaNode node : nodes.values()) {
            node.close();
        }
        nodes.clear();
    }

    @ParameterizedTest
    @ValueSource(strings = {"vm1", "vda,vdb", "vda,vm1"})
    void backups_stay_incremental_across_switchovers_and_a_restart(String disks) throws Exception {
        names = List.of(disks.split(","));
        Backups backups = new Backups(directory.resolve("repo"));
        start("a", "b");
        start("b", "a");
        await().atMost(Duration.ofMinutes(1))
                .ignoreExceptions()
                .until(() -> node("a").failover(FailoverTo.LATEST, true) != null);
        write("a", 1);
        assertEquals("full", run(backups, "a"));
        assertTrue(assertThrows(IOException.class, () -> backups.run(socket("b.mon")))
                .toString()
                .contains("this node is the secondary"));

        write("a", 2);
        node("a").switchover();
        write("b", 3);
        assertEquals("incremental", run(backups, "b"), backups.reported::toString);

        write("b", 4);
        node("b").close();
        node("a").close();
        start("a", "b");
        start("b", "a");
        write("b", 5);
        assertEquals("incremental", run(backups, "b"), backups.reported::toString);

        write("b", 6);
        node("b").switchover();
        write("a", 7);
        assertEquals("incremental", run(backups, "a"), backups.reported::toString);
        assertEquals(List.of(1, 2, 3, 4), backups.assertRestorable());
        assertTrue(backups.ownBytes(2, names.getLast()) <= 6 * CLUSTER);

        // The failover reverts the write, which the backup has.
        node("a").checkpoint();
        write("a", 0);
        assertEquals("incremental", run(backups, "a"));
        await().atMost(Duration.ofMinutes(1)).until(() -> node("b").status().droppedBytes() > 0);
        node("b").failover(FailoverTo.CHECKPOINT, true);
        await().atMost(Duration.ofMinutes(1)).until(() -> node("b").status().state() != State.FAILING_OVER);
        Objects.requireNonNull(nodes.remove("a")).close();
        assertEquals("incremental", run(backups, "b"), backups.reported::toString);
        assertEquals(6, backups.assertRestorable().size());
        List<String> sources = backups.manifest()
                .allDisks()
                .map(disk -> String.valueOf(disk.source()))
                .distinct()
                .toList();
        assertTrue(sources.toString().matches("\\[the pair \\p{XDigit}{32}]"), sources::toString);
    }

    private void start(String host, String peer) throws IOException, InterruptedException {
        List<Disks.Disk> disks = new ArrayList<>();
        for (String name : names) {
            Path file = directory.resolve(host + "-" + name);
            if (!Files.exists(file)) {
                // The size leaves a gap before the next disk.
                Files.write(file, new byte[16 * CLUSTER + 4096]);
            }
            disks.add(new Disks.Disk(names.size() == 1 ? "" : name, file.toString(), "raw"));
        }
        nodes.put(
                host,
                ReplicaNode.start(NodeOptions.builder("vm1", new Disks(disks))
                        .mode(Mode.COLO)
                        .buffers(new Buffers.Durable(directory.resolve(host + ".buffers")))
                        .bufferLimit(1 << 30)
                        .listen(socket(host + ".target"))
                        .export(socket(host + ".nbd"))
                        .monitor(socket(host + ".mon"))
                        .state(directory.resolve(host + ".state"))
                        .ioTimeout(Duration.ofMinutes(1))
                        .heartbeatTimeout(Duration.ofSeconds(10))
                        .onFullBuffers(OnFullBuffers.END)
                        .peer(new NbdUri(socket(peer + ".target"), "vm1"), socket(peer + ".mon"))
                        .build()));
    }

    private ReplicaNode node(String host) {
        return Objects.requireNonNull(nodes.get(host));
    }

    private Address socket(String name) {
        return new Address.Unix(directory.resolve(name));
    }

    /// Waits until a node is the primary of a running pair, and then writes another cluster of each disk.
    private void write(String host, int value) throws IOException {
        await().atMost(Duration.ofMinutes(1))
                .ignoreExceptions()
                .until(
                        () -> node(host).status(),
                        status -> status.role() == Role.PRIMARY && status.state() == State.RUNNING);
        for (String name : names) {
            Backups.write(
                    new NbdUri(socket(host + ".nbd"), name),
                    (long) (value + 8 * names.indexOf(name)) * CLUSTER,
                    4096,
                    value + 1);
        }
    }

    private String run(Backups backups, String host) throws Exception {
        return backups.run(
                socket(host + ".mon"),
                names.stream()
                        .map(name -> new NbdUri(socket(host + ".nbd"), name))
                        .toArray(NbdUri[]::new));
    }
}
