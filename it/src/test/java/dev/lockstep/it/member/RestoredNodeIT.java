package dev.lockstep.it.member;

import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertEquals;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.DiskModel;
import dev.lockstep.block.NeedsPeers;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.filter.FilterDevice;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.colo.Disks;
import dev.lockstep.colo.machine.FailoverTo;
import dev.lockstep.colo.machine.Member;
import dev.lockstep.colo.machine.Mode;
import dev.lockstep.colo.machine.Role;
import dev.lockstep.colo.machine.State;
import dev.lockstep.colo.node.NodeOptions;
import dev.lockstep.colo.node.ReplicaNode;
import dev.lockstep.it.Etcd;
import dev.lockstep.nbd.Address;
import dev.lockstep.nbd.NbdUri;
import dev.lockstep.nbd.client.RemoteDevice;
import dev.lockstep.nbd.client.RemoteOptions;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.attribute.FileTime;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.TreeMap;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import java.util.regex.Pattern;
import org.jspecify.annotations.Nullable;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

/// Restarts all nodes of a volume in this JVM, some of them from a snapshot of their files.
@NeedsPeers
class RestoredNodeIT {
    private static final int SIZE = 1 << 20;
    private static final Duration TIMEOUT = Duration.ofMinutes(1);
    private static final Pattern STAMP = Pattern.compile("(?m)^stamp (\\d+)$");

    /// A node's files. A pair has no checksums, and the list of bad blocks exists only while there are some.
    private static final List<String> SUFFIXES = List.of(
            ".raw", ".state", ".state.0", ".state.1", ".state.regions", ".state.crc", ".state.bad", ".state.dirty");

    /// @param content null if the file did not exist
    private record Copy(Path file, @Nullable ByteBuffer content, FileTime modified) {}

    @TempDir
    Path directory;

    private final Map<String, ReplicaNode> nodes = new TreeMap<>();

    /// The members; none for a pair.
    private List<String> members = List.of();

    /// Whether the disks that are opened from now on take too long for a read to let a resync end.
    private volatile boolean readsSlowly;

    private Etcd etcd;

    @BeforeEach
    void startEtcd() throws Exception {
        etcd = new Etcd(directory);
    }

    @AfterEach
    void stop() throws Exception {
        crashAll();
        etcd.close();
    }

    @Test
    void a_restored_member_yields_to_the_one_with_later_writes_while_the_third_is_away() throws Exception {
        found("a", "b", "c");
        crash("c");
        List<Copy> snapshot = snapshot("a");
        writeAndAwaitStamps("a", "b", 7);
        crashAll();
        restore(snapshot);
        // A copy without the times makes the older image look newer.
        Files.setLastModifiedTime(disk("a"), FileTime.fromMillis(System.currentTimeMillis()));

        start("a", "b", "c");

        awaitInSync("b");
        assertDisksHold(7, "a", "b", "c");
    }

    @Test
    void a_member_with_later_writes_is_overwritten_only_by_force_when_it_returns_late() throws Exception {
        found("a", "b");
        List<Copy> snapshot = snapshot("a");
        writeAndAwaitStamps("a", "b", 7);
        crashAll();
        restore(snapshot);
        start("a");
        await().atMost(TIMEOUT).until(() -> node("a").status().state() == State.DEGRADED && isPrimary("a"));

        start("b");

        await().atMost(TIMEOUT)
                .until(() -> node("a").members().stream()
                        .anyMatch(it -> it.error().orElse("").startsWith("split brain")));
        assertDisksHold(7, "b");
        node("b").failover(FailoverTo.LATEST, true);
        awaitInSync("b");
        assertDisksHold(7, "a", "b");
    }

    @Test
    void the_restored_primary_of_a_pair_does_not_overwrite_its_secondary() throws Exception {
        found();
        List<Copy> snapshot = snapshot("a");
        writeAndAwaitStamps("a", "b", 7);
        crashAll();
        restore(snapshot);

        start("b", "a");

        await().atMost(TIMEOUT)
                .until(() -> String.valueOf(node("a").status().error()).contains("failover --to latest --force"));
        node("b").failover(FailoverTo.LATEST, true);
        awaitInSync("b");
        assertDisksHold(7, "a", "b");
    }

    @Test
    void restarted_members_serve_when_the_new_primary_is_lost_during_their_resync() throws Exception {
        found("a", "b", "c");
        writeAndAwaitStamps("a", "b", 7);
        crashAll();
        readsSlowly = true;
        start("a", "b", "c");
        await().atMost(TIMEOUT)
                .until(() -> members.stream()
                                .filter(it -> node(it).status().state() == State.SYNCING)
                                .count()
                        == 2);
        String lost = members.stream().filter(this::isPrimary).findFirst().orElseThrow();

        crash(lost);
        readsSlowly = false;

        try (RemoteDevice client = client(lost.equals("a") ? "b" : "a")) {
            assertEquals(7, DiskModel.read(client, 0, 512)[0]);
            client.flush();
        }
    }

    @Test
    void nothing_is_compared_after_a_clean_restart() throws Exception {
        found("a", "b", "c");
        for (String name : List.of("c", "a", "b")) {
            Objects.requireNonNull(nodes.remove(name)).close();
        }
        readsSlowly = true;

        start("a", "b", "c");

        await().atMost(TIMEOUT)
                .until(() -> members.stream().allMatch(it -> node(it).status().state() == State.RUNNING));
    }

    private void found(String... names) throws Exception {
        members = List.of(names);
        for (String name : members.isEmpty() ? List.of("a", "b") : members) {
            Files.write(disk(name), new byte[SIZE]);
            start(name);
        }
        node("a").failover(FailoverTo.LATEST, true);
        awaitInSync("a");
        // The secondary of a pair has no stamp before the first write.
        writeAndAwaitStamps("a", "b", 1);
    }

    private void start(String... names) throws Exception {
        for (String name : names) {
            NodeOptions.Builder options = NodeOptions.builder("vm1", Disks.lone(disk(name), "raw"))
                    .mode(Mode.SYNC)
                    .state(directory.resolve(name + ".state"))
                    .export(socket(name, "guest"))
                    .listen(socket(name, "target"))
                    .monitor(socket(name, "monitor"))
                    .heartbeatTimeout(Duration.ofSeconds(3))
                    .ioTimeout(TIMEOUT)
                    .diskDecorator(disk -> new Gate(new SlowReads(disk)));
            if (members.isEmpty()) {
                String other = name.equals("a") ? "b" : "a";
                options.peer(new NbdUri(socket(other, "target"), "vm1"), socket(other, "monitor"));
            } else {
                options.arbiter(etcd.arbiterOptions())
                        .members(
                                name,
                                members.stream()
                                        .map(it -> new Member(
                                                it,
                                                socket(it, "target").toString(),
                                                socket(it, "monitor").toString()))
                                        .toList());
            }
            nodes.put(name, ReplicaNode.start(options.build()));
        }
    }

    private final class SlowReads extends FilterDevice {
        SlowReads(BlockDevice disk) {
            super(disk);
        }

        @Override
        public void read(long offset, ByteBuffer target) throws BlockException {
            await().atMost(TIMEOUT).until(() -> !readsSlowly);
            child.read(offset, target);
        }

        @Override
        public boolean readNow(long offset, ByteBuffer target) {
            return false;
        }
    }

    /// Writes and flushes a value, and waits until a secondary has stored a round of stamps.
    private void writeAndAwaitStamps(String primary, String secondary, int value) throws Exception {
        long before = stamp(secondary);
        try (RemoteDevice client = client(primary)) {
            client.write(0, ByteBuffer.allocate(512).put(0, (byte) value), WriteFlag.NONE);
            client.flush();
        }
        await().atMost(TIMEOUT).until(() -> stamp(secondary) >= before + 3);
    }

    private long stamp(String name) throws IOException {
        String slots = Files.readString(directory.resolve(name + ".state.0"), StandardCharsets.ISO_8859_1)
                + Files.readString(directory.resolve(name + ".state.1"), StandardCharsets.ISO_8859_1);
        return STAMP.matcher(slots)
                .results()
                .mapToLong(it -> Long.parseLong(it.group(1)))
                .max()
                .orElse(0);
    }

    private List<Copy> snapshot(String name) throws IOException {
        List<Copy> copies = new ArrayList<>();
        for (String suffix : SUFFIXES) {
            Path file = directory.resolve(name + suffix);
            copies.add(
                    Files.exists(file)
                            ? new Copy(file, ByteBuffer.wrap(Files.readAllBytes(file)), Files.getLastModifiedTime(file))
                            : new Copy(file, null, FileTime.fromMillis(0)));
        }
        return copies;
    }

    /// Writes in place, so that each file keeps its inode as in a snapshot of the drive.
    private static void restore(List<Copy> snapshot) throws IOException {
        for (Copy copy : snapshot) {
            ByteBuffer content = copy.content();
            if (content == null) {
                Files.deleteIfExists(copy.file());
            } else {
                byte[] bytes = new byte[content.limit()];
                content.get(0, bytes);
                Files.setLastModifiedTime(Files.write(copy.file(), bytes), copy.modified());
            }
        }
    }

    private void awaitInSync(String primary) {
        await().atMost(TIMEOUT)
                .until(() -> isPrimary(primary) && node(primary).status().state() == State.RUNNING);
    }

    private boolean isPrimary(String name) {
        return node(name).status().role() == Role.PRIMARY;
    }

    private void assertDisksHold(int value, String... names) throws IOException {
        for (String name : names) {
            assertEquals(value, Files.readAllBytes(disk(name))[0], name);
        }
    }

    private void crash(String name) throws IOException {
        Objects.requireNonNull(nodes.remove(name)).crash();
    }

    /// Crashes the nodes in the order of their names. Each syncs its image afterwards, and the next one would take over
    /// if it outlived a slow sync.
    private void crashAll() throws Exception {
        readsSlowly = false;
        try (ExecutorService threads = Executors.newCachedThreadPool()) {
            List<Future<?>> crashes = new ArrayList<>();
            for (String name : List.copyOf(nodes.keySet())) {
                ReplicaNode node = Objects.requireNonNull(nodes.remove(name));
                crashes.add(threads.submit(() -> {
                    node.crash();
                    return null;
                }));
                node.awaitQuit();
            }
            for (Future<?> crash : crashes) {
                crash.get();
            }
        }
    }

    private RemoteDevice client(String name) throws IOException {
        return RemoteDevice.open(RemoteOptions.of(node(name).guestExports().getFirst()));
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
