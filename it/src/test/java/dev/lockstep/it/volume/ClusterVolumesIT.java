package dev.lockstep.it.volume;

import static dev.lockstep.it.cluster.TestCluster.SIZE;
import static dev.lockstep.it.cluster.TestCluster.assertRejected;
import static dev.lockstep.it.cluster.TestCluster.assertWritten;
import static dev.lockstep.it.cluster.TestCluster.members;
import static dev.lockstep.it.cluster.TestCluster.write;
import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertNotEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.NeedsPeers;
import dev.lockstep.block.memory.MemoryDevice;
import dev.lockstep.cluster.ClusterClient;
import dev.lockstep.cluster.host.ClusterSetup;
import dev.lockstep.cluster.host.HostConfig;
import dev.lockstep.cluster.procedure.MediaVolumes;
import dev.lockstep.cluster.report.VolumeStatus;
import dev.lockstep.cluster.service.ClusterService;
import dev.lockstep.cluster.volume.VolumeCalls;
import dev.lockstep.colo.Disks;
import dev.lockstep.colo.PairTls;
import dev.lockstep.colo.arbiter.ArbiterOptions;
import dev.lockstep.colo.machine.FailoverTo;
import dev.lockstep.colo.machine.State;
import dev.lockstep.colo.node.NodeOptions;
import dev.lockstep.colo.node.ReplicaNode;
import dev.lockstep.colo.volume.ClientServer;
import dev.lockstep.colo.volume.ReadOnlyExports;
import dev.lockstep.it.cluster.TestCluster;
import dev.lockstep.nbd.Address;
import dev.lockstep.nbd.NbdUri;
import dev.lockstep.nbd.client.RemoteDevice;
import dev.lockstep.nbd.client.RemoteOptions;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.List;
import java.util.Objects;
import java.util.Set;
import java.util.concurrent.Callable;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import java.util.function.Function;
import org.junit.jupiter.api.AfterAll;
import org.junit.jupiter.api.BeforeAll;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.TestInstance;
import org.junit.jupiter.api.io.TempDir;

/// The commands on volumes, and bad input for them, in one cluster of four hosts.
@NeedsPeers
@TestInstance(TestInstance.Lifecycle.PER_CLASS)
@SuppressWarnings("NullAway.Init")
class ClusterVolumesIT {
    private static final Set<String> HOSTS = Set.of("a", "b", "c", "d");

    private Path directory;
    private TestCluster cluster;

    @BeforeAll
    void start(@TempDir Path shared) throws Exception {
        directory = shared;
        cluster = new TestCluster(directory, "a", "b", "c", "d");
    }

    @AfterAll
    void stop() {
        cluster.close();
    }

    private static String outside(VolumeStatus volume) {
        return HOSTS.stream()
                .filter(host -> !members(volume).contains(host))
                .sorted()
                .findFirst()
                .orElseThrow();
    }

    /// Checks, without waiting, the size that a new client sees on each host.
    private void assertAllServe(String volume, long sizeBytes) throws IOException {
        for (String host : HOSTS) {
            NbdUri uri = new NbdUri(cluster.config(host).export(), volume);
            try (RemoteDevice disk = RemoteDevice.open(RemoteOptions.of(uri))) {
                assertEquals(sizeBytes, disk.size(), host);
            }
        }
    }

    @Test
    void every_host_serves_a_new_volume_and_a_delete_leaves_nothing() throws Exception {
        VolumeStatus created = cluster.on("b").create("plain", SIZE, 0);
        assertAllServe("plain", SIZE);
        assertEquals(3, created.inSync(), created::toString);
        assertTrue(created.settled());
        assertEquals(members(created), cluster.stored("plain"));
        try (RemoteDevice disk = cluster.open(outside(created), "plain")) {
            write(disk, 1);
            assertRejected(
                    "it has clients on " + outside(created),
                    () -> cluster.on("a").delete("plain", false));
        }
        for (String host : HOSTS) {
            try (RemoteDevice disk = cluster.open(host, "plain")) {
                assertWritten(disk, 1);
            }
        }
        assertEquals(
                0,
                TestCluster.verify(cluster.on(outside(created)), "plain", 0, false)
                        .differing()
                        .size());

        cluster.on("a").delete("plain", false);
        assertEquals(Set.of(), cluster.stored("plain"));
        assertRejected("there is no volume 'plain'", () -> cluster.on("c").volume("plain"));

        assertNotEquals(created.id(), cluster.on("d").create("plain", SIZE, 2).id());
        try (RemoteDevice disk = cluster.open("d", "plain")) {
            ByteBuffer block = ByteBuffer.allocate(4096);
            disk.read(4096, block);
            assertEquals(ByteBuffer.allocate(4096), block.clear());
        }
    }

    @Test
    void replicas_are_added_moved_and_removed_under_a_client() throws Exception {
        ClusterClient client = cluster.on("a");
        String first = Objects.requireNonNull(client.create("moving", SIZE, 1).primary());
        try (RemoteDevice disk = cluster.open(first, "moving")) {
            write(disk, 1);
            VolumeStatus _ = TestCluster.setReplicas(client, "moving", 3);
            String to = outside(cluster.awaitVolume("a", "moving", VolumeStatus::settled));
            write(disk, 2);

            VolumeStatus _ = client.move("moving", first, to, null);
            Set<String> moved = members(cluster.awaitVolume("a", "moving", VolumeStatus::settled));
            assertTrue(moved.contains(to) && !moved.contains(first), moved::toString);
            cluster.awaitStored("moving", moved);
            write(disk, 3);

            VolumeStatus _ = TestCluster.setReplicas(client, "moving", 1);
            cluster.awaitStored("moving", members(cluster.awaitVolume("a", "moving", VolumeStatus::settled)));
            assertWritten(disk, 1, 2, 3);
        }
        assertEquals(2 * SIZE, client.resize("moving", 2 * SIZE).sizeBytes());
    }

    @Test
    void a_volume_grows_on_all_hosts() throws Exception {
        VolumeStatus created = cluster.on("a").create("growing", SIZE, 3);
        assertTrue(cluster.on("b").resize("growing", 2 * SIZE).settled());
        assertAllServe("growing", 2 * SIZE);
        try (RemoteDevice disk = cluster.open(outside(created), "growing")) {
            write(disk, 4000);
        }
        assertRejected("cannot shrink", () -> cluster.on("a").resize("growing", SIZE));
        assertRejected("free in its pool", () -> cluster.on("a").resize("growing", 1L << 60));
    }

    @Test
    void bad_requests_are_rejected_and_leave_nothing() throws Exception {
        ClusterClient client = cluster.on("c");
        for (String name : List.of("", "../x", "a/b", "-rf", "a b", "a\nb", "<b>", "é", "x".repeat(64))) {
            assertRejected("must be 1 to 63 letters", () -> client.create(name, SIZE, 2));
            assertRejected("there is no volume", () -> client.delete(name, false));
            assertRejected("there is no host", () -> client.drain(name, false, false));
        }
        assertRejected("it needs 5 hosts", () -> client.create("bad", SIZE, 5));
        assertRejected("between 1 and 5", () -> client.create("bad", SIZE, -1));
        assertRejected("between 1 and 5", () -> client.create("bad", SIZE, 6));
        assertRejected("multiple of 512", () -> client.create("bad", 1000, 2));
        assertRejected("free in its pool", () -> client.create("bad", 1L << 60, 2));
        assertRejected("between 1 second", () -> TestCluster.setReplaceAfter(client, Duration.ZERO));
        assertRejected("there is no volume", () -> client.volume("bad"));
        assertEquals(Set.of(), cluster.stored("bad"));
    }

    @Test
    void of_concurrent_creates_with_one_name_one_succeeds() throws Exception {
        List<String> outcomes = new CopyOnWriteArrayList<>();
        try (ExecutorService commands = Executors.newVirtualThreadPerTaskExecutor()) {
            for (Future<Boolean> done : commands.invokeAll(HOSTS.stream()
                    .<Callable<Boolean>>map(host -> () -> {
                        try {
                            return outcomes.add(cluster.on(host)
                                    .create("raced", SIZE, 2)
                                    .health()
                                    .toString());
                        } catch (IOException e) {
                            return outcomes.add(e.getMessage());
                        }
                    })
                    .toList())) {
                assertTrue(done.get());
            }
        }
        String taken = "cannot create the volume 'raced': a volume with that name exists; choose another name";
        assertEquals(
                List.of(taken, taken, taken, "healthy"),
                outcomes.stream().sorted().toList());
        assertEquals(2, cluster.stored("raced").size());
    }

    @Test
    void an_import_is_complete_or_leaves_nothing() throws Exception {
        Address control = Objects.requireNonNull(cluster.config("a").control());
        try (ClusterClient client = ClusterClient.connect(control, PairTls.NONE)) {
            assertRejected(
                    "unreadable",
                    () -> client.create(new VolumeCalls.Demand("imported", 0, SIZE, 2), null, _ -> {
                        throw new IOException("unreadable");
                    }));
            // The connection then ends, as when the command is killed.
            var _ = client.call(
                    VolumeCalls.CREATE, new VolumeCalls.Create("imported", SIZE, null, true, null, null, null, null));
        }
        await().atMost(Duration.ofMinutes(1))
                .until(() ->
                        !cluster.service("b").store().view().catalog().volumes().containsKey("imported"));
        cluster.awaitStored("imported", Set.of());
        try (ClusterClient client = ClusterClient.connect(control, PairTls.NONE)) {
            VolumeStatus _ = client.create(new VolumeCalls.Demand("imported", 0, SIZE, 2), null, export -> {
                try (RemoteDevice disk = RemoteDevice.open(RemoteOptions.of(export))) {
                    write(disk, 7);
                }
            });
        }
        try (RemoteDevice disk = cluster.open("d", "imported")) {
            assertWritten(disk, 7);
        }
    }

    @Test
    void no_export_of_any_host_changes_a_read_only_volume() throws Exception {
        BlockDevice image = new MemoryDevice(SIZE);
        write(image, 7);
        String name = "tools.iso";
        VolumeStatus _ = cluster.on("a")
                .create(new VolumeCalls.Demand(name, SIZE, SIZE, 2), MediaVolumes.digest(image), export -> {
                    assertRejected(
                            "still being created", () -> cluster.open("b", name).close());
                    try (RemoteDevice disk = RemoteDevice.open(RemoteOptions.of(export))) {
                        write(disk, 7);
                    }
                });
        for (String host : HOSTS) {
            VolumeStatus volume = cluster.on(host).volume(name);
            try (RemoteDevice plain = cluster.open(host, name);
                    RemoteDevice unchanged =
                            RemoteDevice.open(RemoteOptions.of(volume.exportWith(ReadOnlyExports.UNCHANGED)))) {
                assertTrue(plain.capabilities().readOnly());
                assertEquals(unchanged.extents(0, SIZE), plain.extents(0, SIZE));
                write(unchanged, 7);
                unchanged.discard(0, SIZE);
                assertThrows(IOException.class, () -> write(unchanged, 8));
                assertThrows(IOException.class, () -> unchanged.zero(0, SIZE, Set.of()));
                assertThrows(
                        IOException.class,
                        () -> RemoteDevice.open(RemoteOptions.of(volume.exportWith(ClientServer.RESERVED)))
                                .close());
                assertEquals(volume.sha256(), MediaVolumes.digest(plain));
            }
        }
        assertRejected("read-only", () -> cluster.on("a").resize(name, 2L * SIZE));
        cluster.on("a").delete(name, false);
    }

    @Test
    void a_stopped_pair_is_adopted_in_place() throws Exception {
        List<VolumeCalls.Disk> disks = List.of(
                new VolumeCalls.Disk("a", directory.resolve("old-a.raw").toString(), null, null),
                new VolumeCalls.Disk("b", directory.resolve("old-b.raw").toString(), null, null));
        try (ReplicaNode secondary = pairNode("a", "b");
                ReplicaNode primary = pairNode("b", "a")) {
            await().atMost(Duration.ofMinutes(1))
                    .ignoreExceptions()
                    .until(() -> primary.failover(FailoverTo.LATEST, false) != null);
            await().atMost(Duration.ofMinutes(1)).until(() -> secondary.status().state() == State.RUNNING);
            try (RemoteDevice disk =
                    RemoteDevice.open(RemoteOptions.of(primary.guestExports().getFirst()))) {
                write(disk, 9);
            }
            assertRejected(
                    "stop the pair first",
                    () -> cluster.on("c").call(VolumeCalls.ADOPT, new VolumeCalls.Adopt("adopted", disks)));
        }
        VolumeStatus _ = cluster.on("c").call(VolumeCalls.ADOPT, new VolumeCalls.Adopt("adopted", disks));
        assertEquals(Set.of("a", "b"), members(cluster.awaitVolume("c", "adopted", VolumeStatus::settled)));
        try (RemoteDevice disk = cluster.open("c", "adopted")) {
            assertWritten(disk, 9);
            write(disk, 10);
        }
        assertRejected(
                "stop the pair first",
                () -> cluster.on("c").call(VolumeCalls.ADOPT, new VolumeCalls.Adopt("twice", disks)));
        cluster.on("c").delete("adopted", false);
        for (VolumeCalls.Disk disk : disks) {
            assertEquals(10, Files.readAllBytes(Path.of(disk.path()))[10 * 4096]);
        }
    }

    private ReplicaNode pairNode(String name, String peer) throws Exception {
        Function<String, Address> socket = file -> new Address.Unix(directory.resolve("old-" + file));
        Path image = Files.write(directory.resolve("old-" + name + ".raw"), new byte[(int) SIZE]);
        return ReplicaNode.start(NodeOptions.builder("old", Disks.lone(image, "raw"))
                .export(socket.apply(name + ".nbd"))
                .listen(socket.apply(name + ".link"))
                .monitor(socket.apply(name + ".qmp"))
                .peer(socket.apply(peer + ".link"), socket.apply(peer + ".qmp"))
                .heartbeatTimeout(Duration.ofSeconds(20))
                .build());
    }

    @Test
    void a_host_with_another_key_or_a_taken_name_cannot_join() throws Exception {
        ArbiterOptions etcd = cluster.etcd.arbiterOptions();
        assertTrue(ClusterSetup.check(cluster.configure("e", 0, "key", etcd)).isPresent());
        assertRejected(
                "that name belongs to the host at", () -> ClusterSetup.check(cluster.configure("a", 0, "key", etcd)));
        HostConfig stranger = cluster.configure("e", 0, "other key", etcd);
        assertRejected("its key is not that of the cluster", () -> ClusterSetup.check(stranger));
        ClusterSetup.prepare(stranger);
        try (ClusterService service = cluster.startService(stranger)) {
            await().atMost(Duration.ofMinutes(1))
                    .until(() ->
                            String.valueOf(service.client().status().fault()).contains("its key is not"));
            assertRejected("its key is not", () -> service.client().create("foreign", SIZE, 1));
            assertEquals(Set.of(), service.nodes().volumes());
        }
        assertEquals(
                HOSTS, cluster.service("a").store().view().catalog().hosts().keySet());
    }
}
