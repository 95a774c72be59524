package dev.lockstep.it.volume;

import static dev.lockstep.it.cluster.TestCluster.SIZE;
import static dev.lockstep.it.cluster.TestCluster.assertWritten;
import static dev.lockstep.it.cluster.TestCluster.members;
import static dev.lockstep.it.cluster.TestCluster.write;
import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertEquals;

import dev.lockstep.block.NeedsPeers;
import dev.lockstep.cluster.catalog.CatalogEdit;
import dev.lockstep.cluster.catalog.ClusterSettings;
import dev.lockstep.cluster.catalog.ClusterView;
import dev.lockstep.cluster.catalog.VolumeSettings;
import dev.lockstep.cluster.report.VolumeStatus;
import dev.lockstep.it.cluster.TestCluster;
import dev.lockstep.nbd.client.RemoteDevice;
import java.nio.file.Path;
import java.time.Duration;
import java.util.List;
import java.util.Objects;
import java.util.Set;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

/// The primary role and a replica move to the host that uses the volume.
@NeedsPeers
class ClusterLocalityIT {
    private static final List<String> HOSTS = List.of("a", "b", "c");

    @TempDir
    Path directory;

    @Test
    void the_role_follows_a_writer_or_a_reader_and_a_replica_follows_a_guest() throws Exception {
        try (TestCluster cluster = new TestCluster(directory, "a", "b", "c")) {
            VolumeStatus plain = cluster.on("a").create("plain", SIZE, 3);
            String writer = HOSTS.stream()
                    .filter(it -> !it.equals(plain.primary()))
                    .findFirst()
                    .orElseThrow();
            VolumeStatus fenced = cluster.on("a").create("fenced", SIZE, 2);
            String guest = HOSTS.stream()
                    .filter(it -> !members(fenced).contains(it))
                    .findFirst()
                    .orElseThrow();
            String origin = Objects.requireNonNull(
                    cluster.on("a").create("read", SIZE, 3).primary());
            String reader = origin.equals("a") ? "b" : "a";
            try (RemoteDevice disk = cluster.open(origin, "read")) {
                write(disk, 3);
            }
            ClusterView _ = cluster.service("a")
                    .store()
                    .update(view -> new CatalogEdit()
                            .put(new ClusterSettings(view.catalog().clusterId(), 1, 2)));
            try (RemoteDevice busy = cluster.open(writer, "plain");
                    RemoteDevice reading = cluster.open(reader, "read");
                    RemoteDevice idle = cluster.open(guest, "fenced")) {
                write(idle, 7);
                cluster.service(Objects.requireNonNull(fenced.primary()))
                        .nodes()
                        .replica("fenced")
                        .orElseThrow()
                        .setWriters(Set.of(guest));
                await().atMost(Duration.ofSeconds(90)).until(() -> {
                    write(busy, 1);
                    for (int count = 0; count < 100; count++) {
                        assertWritten(reading, 3);
                    }
                    return writer.equals(cluster.on("a").volume("plain").primary())
                            && reader.equals(cluster.on("a").volume("read").primary());
                });
                try (RemoteDevice disk = cluster.open(origin, "read")) {
                    write(disk, 4);
                }
                assertWritten(reading, 3, 4);
                write(busy, 2);
                assertWritten(busy, 1, 2);

                VolumeStatus moved =
                        cluster.awaitVolume("a", "fenced", it -> it.settled() && guest.equals(it.primary()));
                assertEquals(2, moved.inSync());
                write(idle, 8);
                assertWritten(idle, 7, 8);

                VolumeStatus _ = cluster.on("a").move("fenced", guest, null, null);
                ClusterView view = cluster.service("a").store().view();
                assertEquals(
                        guest,
                        VolumeSettings.of(view.catalog(), view.catalog().select("fenced"))
                                .placedFor());
            }
        }
    }
}
