package dev.lockstep.it.volume;

import static dev.lockstep.it.cluster.TestCluster.SIZE;
import static dev.lockstep.it.cluster.TestCluster.assertRejected;
import static dev.lockstep.it.cluster.TestSnapshots.MIB;
import static dev.lockstep.it.cluster.TestSnapshots.TIMEOUT;
import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.Extent;
import dev.lockstep.block.NeedsPeers;
import dev.lockstep.cluster.catalog.Catalog;
import dev.lockstep.cluster.snapshot.SnapshotService;
import dev.lockstep.cluster.snapshot.record.Snapshot;
import dev.lockstep.cluster.snapshot.record.SnapshotIndex;
import dev.lockstep.cluster.snapshot.record.SnapshotName;
import dev.lockstep.cluster.snapshot.record.SnapshotStatus;
import dev.lockstep.it.cluster.TestCluster;
import dev.lockstep.it.cluster.TestSnapshots;
import dev.lockstep.nbd.client.RemoteDevice;
import java.io.IOException;
import java.nio.file.Path;
import java.util.BitSet;
import java.util.List;
import org.junit.jupiter.api.AfterAll;
import org.junit.jupiter.api.BeforeAll;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.TestInstance;
import org.junit.jupiter.api.io.TempDir;

/// The snapshots of a cluster whose hosts keep running. The tests share it, each with volumes of its own.
@NeedsPeers
@TestInstance(TestInstance.Lifecycle.PER_CLASS)
class ClusterSnapshotsIT {
    private static final List<String> HOSTS = List.of("a", "b", "c");

    private TestCluster cluster;

    @BeforeAll
    void start(@TempDir Path directory) throws Exception {
        cluster = new TestCluster(directory, "a", "b", "c");
    }

    @AfterAll
    void stop() {
        cluster.close();
    }

    private TestSnapshots on(String host) {
        return TestSnapshots.on(cluster, host);
    }

    private Catalog catalog() {
        return cluster.service("a").store().view().catalog();
    }

    private Snapshot find(String name) throws IOException {
        return new SnapshotIndex(catalog()).require(SnapshotName.parse(name));
    }

    /// Waits until no key of the catalog contains a text.
    private void awaitNoKeys(String text) {
        await().atMost(TIMEOUT)
                .untilAsserted(() -> assertEquals(
                        List.of(),
                        catalog().entries("").keySet().stream()
                                .filter(key -> key.contains(text))
                                .toList()));
    }

    @Test
    void every_host_serves_a_snapshot_and_a_revert_keeps_newer_ones() throws Exception {
        var _ = cluster.on("a").create("vm1", SIZE, 2);
        on("a").fill("vm1", 1, 1, 1);
        SnapshotStatus before = on("b").create("vm1@before").getFirst();
        assertEquals(2, before.copies());
        on("a").fill("vm1", 2, 2);
        var _ = cluster.on("a").resize("vm1", 2 * SIZE);
        var _ = on("c").create("vm1@after");
        on("a").fill("vm1", 3, 3, 3, 3);

        for (String host : HOSTS) {
            try (RemoteDevice disk = on(host).open("vm1@before")) {
                assertTrue(disk.capabilities().readOnly());
                assertEquals(SIZE, disk.size());
                TestSnapshots.assertFilled(disk, 1, 1, 1, 0);
                assertEquals(
                        Extent.Kind.HOLE, disk.extents(5 * MIB, MIB).getFirst().kind());
            }
        }
        assertEquals(List.of("before", "after"), on("c").names("vm1"));
        assertEquals(2, on("c").list("vm1").getFirst().usedBytes() / MIB);
        try (RemoteDevice _ = on("c").open("vm1")) {
            assertRejected("has clients on c", () -> on("a").revert("vm1@before"));
        }

        on("b").revert("vm1@before");
        on("c").assertFilled("vm1", 1, 1, 1, 0);
        on("c").assertFilled("vm1@after", 2, 2, 1, 0);
        on("c").delete("vm1@before");
        assertRejected("not present", () -> on("a").open("vm1@before").close());
        on("a").revert("vm1@after");
        on("a").assertFilled("vm1", 2, 2, 1, 0);
        awaitNoKeys(before.id());
        assertEquals(List.of(), cluster.on("a").volume("vm1").notes());
    }

    @Test
    void wrong_names_and_snapshots_in_use_are_rejected() throws Exception {
        String id = cluster.on("a").create("vm2", SIZE, 3).id();
        var _ = on("a").create("vm2@one");
        assertRejected("cannot create the snapshot 'vm2@one': vm2@one exists", () -> on("b").create("vm2@one"));
        assertRejected("there is no volume 'vm0'", () -> on("b").create("vm0@one"));
        assertRejected("write it like vm1@before", () -> on("b").create("vm2"));
        assertRejected("must be 1 to 63 letters", () -> on("b").create("vm2@../x"));
        assertRejected("need the same name", () -> on("b").create("vm2@x", "vm1@y"));
        assertRejected("the volume vm2 has no snapshot 'two'", () -> on("b").delete("vm2@two"));
        assertRejected("the volume vm2 has no snapshot 'two'", () -> on("b").revert("vm2@two"));
        assertRejected(
                "would destroy vm2@one; pass --snapshots", () -> cluster.on("c").delete("vm2", false));

        try (RemoteDevice _ = on("c").open("vm2@one")) {
            assertRejected("vm2@one has clients on c", () -> on("b").delete("vm2@one"));
            assertRejected("vm2@one has clients on c", () -> cluster.on("b").delete("vm2", true));
        }
        try (SnapshotService.Hold _ = cluster.service("c").snapshots().hold(List.of(find("vm2@one")), "the backup")) {
            assertRejected("vm2@one is in use by the backup", () -> on("b").delete("vm2@one"));
            assertRejected("in use by the backup", () -> cluster.on("b").delete("vm2", true));
        }
        awaitNoKeys("snapshot-pins/" + id);
        cluster.on("b").delete("vm2", true);
        var _ = cluster.on("a").create("vm2", SIZE, 3);
        assertEquals(List.of(), on("a").names("vm2"));
        awaitNoKeys(id);
    }

    @Test
    void any_host_reads_the_changes_between_two_snapshots() throws Exception {
        var _ = cluster.on("a").create("vm3", SIZE, 1);
        SnapshotService service = cluster.service("a").snapshots();
        on("a").fill("vm3", 1, 1, 1);
        // Without a schedule, the cluster would delete the snapshots of backups within seconds.
        Snapshot older = service.create(List.of("vm3"), "one", Snapshot.Owner.USER, false)
                .volumes()
                .getFirst();
        on("a").fill("vm3", 2);
        Snapshot newer = service.create(List.of("vm3"), "two", Snapshot.Owner.USER, false)
                .volumes()
                .getFirst();
        on("a").fill("vm3", 3, 3, 3);

        for (String host : HOSTS) {
            BitSet changed = new BitSet();
            SnapshotService there = cluster.service(host).snapshots();
            there.changes(older, newer, (offset, length) -> changed.set((int) offset, (int) (offset + length)));
            assertEquals(MIB, changed.nextClearBit(0));
            assertFalse(changed.get(2 * MIB));
            try (BlockDevice disk = there.open(newer)) {
                TestSnapshots.assertFilled(disk, 2, 1, 1);
            }
        }
        cluster.on("b").delete("vm3", true);
    }
}
