package dev.lockstep.it.cluster;

import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertEquals;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.cluster.ClusterClient;
import dev.lockstep.cluster.snapshot.SnapshotCalls;
import dev.lockstep.cluster.snapshot.record.SnapshotStatus;
import dev.lockstep.nbd.Address;
import dev.lockstep.nbd.NbdUri;
import dev.lockstep.nbd.client.RemoteDevice;
import dev.lockstep.nbd.client.RemoteOptions;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.time.Duration;
import java.util.Arrays;
import java.util.List;
import java.util.Set;

/// The snapshots of a cluster, through one host.
public record TestSnapshots(ClusterClient client, Address export) {
    public static final Duration TIMEOUT = Duration.ofSeconds(90);
    public static final int MIB = 1 << 20;

    public static TestSnapshots on(TestCluster cluster, String host) {
        return new TestSnapshots(cluster.on(host), cluster.config(host).export());
    }

    public List<SnapshotStatus> create(String... names) throws IOException, InterruptedException {
        return List.of(
                client.call(SnapshotCalls.CREATE, new SnapshotCalls.Create(List.of(names), false, false, false)));
    }

    public List<SnapshotStatus> list(String volume) throws IOException, InterruptedException {
        return List.of(client.call(SnapshotCalls.LIST, new SnapshotCalls.Listing(volume, false)));
    }

    public List<String> names(String volume) throws IOException, InterruptedException {
        return list(volume).stream().map(SnapshotStatus::name).toList();
    }

    public void delete(String name) throws IOException, InterruptedException {
        var _ = client.call(SnapshotCalls.DELETE, new SnapshotCalls.Delete(name, false));
    }

    public void revert(String name) throws IOException, InterruptedException {
        var _ = client.call(SnapshotCalls.REVERT, new SnapshotCalls.Revert(name, false, false, null));
    }

    /// Waits until exactly these hosts have each snapshot of a volume.
    public void awaitHolders(String volume, String... hosts) {
        await().atMost(TIMEOUT).untilAsserted(() -> {
            for (SnapshotStatus snapshot : list(volume)) {
                assertEquals(List.of(hosts), snapshot.hosts(), snapshot::toString);
            }
        });
    }

    public RemoteDevice open(String name) throws IOException {
        return RemoteDevice.open(RemoteOptions.of(new NbdUri(export, name)));
    }

    /// Fills each MiB of a volume, from the first on, with one of these bytes.
    public void fill(String volume, int... values) throws IOException {
        try (RemoteDevice disk = open(volume)) {
            for (int index = 0; index < values.length; index++) {
                disk.write((long) index * MIB, content(values[index]), Set.of());
            }
            disk.flush();
        }
    }

    /// Asserts that a volume or a snapshot has what [#fill] writes.
    public void assertFilled(String name, int... values) throws IOException {
        try (RemoteDevice disk = open(name)) {
            assertFilled(disk, values);
        }
    }

    public static void assertFilled(BlockDevice disk, int... values) throws IOException {
        ByteBuffer found = ByteBuffer.allocate(MIB);
        for (int index = 0; index < values.length; index++) {
            disk.read((long) index * MIB, found.clear());
            assertEquals(-1, content(values[index]).mismatch(found.clear()), disk.description() + ", MiB " + index);
        }
    }

    public static ByteBuffer content(int value) {
        byte[] bytes = new byte[MIB];
        Arrays.fill(bytes, (byte) value);
        return ByteBuffer.wrap(bytes);
    }
}
