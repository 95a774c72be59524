package dev.lockstep.it.volume;

import static dev.lockstep.it.cluster.DriveCluster.TIMEOUT;
import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.DiskModel;
import dev.lockstep.block.NeedsRoot;
import dev.lockstep.block.Seeds;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.cluster.ClusterClient;
import dev.lockstep.cluster.ClusterStatus;
import dev.lockstep.cluster.report.Problem;
import dev.lockstep.cluster.report.ProblemKind;
import dev.lockstep.cluster.report.VolumeStatus;
import dev.lockstep.it.Drives;
import dev.lockstep.it.Etcd;
import dev.lockstep.it.Guide;
import dev.lockstep.it.Tool;
import dev.lockstep.it.cluster.DriveCluster;
import dev.lockstep.it.cluster.TestSnapshots;
import dev.lockstep.nbd.client.RemoteDevice;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.file.Path;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.Random;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.concurrent.locks.LockSupport;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.api.extension.RegisterExtension;
import org.junit.jupiter.api.io.TempDir;

/// Runs the commands of `docs/drives.md`, and pulls a drive of the host `b` while its clients write.
@NeedsRoot
class ClusterDrivesIT {
    private static final int SIZE = 4 << 20;
    private static final int BLOCK = 4096;

    private final Random random = new Random(Seeds.next("ClusterDrivesIT"));
    private final Guide guide = Guide.read("drives");
    private final byte[] acknowledged = new byte[SIZE];
    private final AtomicInteger writes = new AtomicInteger();
    private volatile boolean stopped;

    @TempDir
    Path directory;

    @RegisterExtension
    final DriveCluster cluster = new DriveCluster(
            Map.of("a", List.of("ssd1=ext4"), "b", List.of("ssd1=ext4", "ssd2=ext4"), "c", List.of("ssd1=ext4")));

    @Test
    @Timeout(value = 10, unit = TimeUnit.MINUTES)
    void a_drive_is_pulled_and_replaced_under_load_and_no_acknowledged_write_is_lost() throws Exception {
        try (Etcd etcd = new Etcd(directory);
                ExecutorService executor = Executors.newSingleThreadExecutor()) {
            cluster.create(directory, etcd, random);
            TestSnapshots host = cluster.on("b");
            var _ = host.client().create("other", SIZE, 3);
            for (String name : DriveCluster.HOSTS) {
                follow(name, "cluster drive add /srv/ssd1");
                follow(name, "cluster drive set /var/lib/lockstep/pool --class hdd");
            }
            follow("b", "volume create db");

            Future<?> load = executor.submit(() -> {
                write(host);
                return null;
            });
            try {
                awaitWrites(load);
                cluster.drives("b").run("cut ssd1");
                awaitOneProblem(host.client());
                awaitWrites(load);
                follow("b", "cluster drive add /srv/ssd2");
                follow("b", "cluster drive remove");
                follow("b", "cluster status --wait");
                awaitWrites(load);
            } finally {
                stopped = true;
            }
            load.get();

            String list = run("a", "cluster drive list");
            assertTrue(list.matches("(?s).*/b/ssd2 +b +ssd +ok .*") && !list.contains("/b/ssd1"), list);
            assertTrue(run("a", "volume status db").contains("/b/ssd2"));
            String events = run("a", "cluster events");
            assertTrue(events.contains("ssd1 of b changed from ok"), events);
            assertTrue(events.lines().anyMatch(it -> it.matches(".*db.*out of sync")), events);
            assertFalse(events.lines().anyMatch(it -> it.matches(".*other.*out of sync")), events);
            for (String volume : List.of("db", "other")) {
                String _ = run("a", "volume verify " + volume);
                try (RemoteDevice disk = cluster.on("c").open(volume)) {
                    assertArrayEquals(acknowledged, DiskModel.read(disk, 0, SIZE), volume);
                }
            }
        }
    }

    /// Writes the same blocks to both volumes, and flushes only some of them.
    private void write(TestSnapshots host) throws IOException, InterruptedException {
        try (RemoteDevice db = host.open("db");
                RemoteDevice other = host.open("other")) {
            byte[] block = new byte[BLOCK];
            while (!stopped) {
                int offset = random.nextInt(SIZE / BLOCK) * BLOCK;
                random.nextBytes(block);
                for (RemoteDevice disk : List.of(db, other)) {
                    disk.write(offset, ByteBuffer.wrap(block), WriteFlag.NONE);
                    if (random.nextInt(32) == 0) {
                        disk.flush();
                    }
                }
                System.arraycopy(block, 0, acknowledged, offset, BLOCK);
                writes.incrementAndGet();
                // The pause limits the processor time of the test.
                LockSupport.parkNanos(TimeUnit.MILLISECONDS.toNanos(20));
            }
        }
    }

    private void awaitWrites(Future<?> load) throws Exception {
        int target = writes.get() + 50;
        await().atMost(TIMEOUT).until(() -> load.isDone() || writes.get() >= target);
        if (load.isDone()) {
            load.get();
        }
    }

    private static void awaitOneProblem(ClusterClient client) {
        await().atMost(TIMEOUT).pollInterval(Duration.ofMillis(500)).untilAsserted(() -> {
            ClusterStatus status = client.status();
            assertEquals(
                    List.of(2, 3),
                    status.volumes().stream().map(VolumeStatus::inSync).toList());
            assertEquals(
                    List.of(ProblemKind.DRIVE_FAILED),
                    status.problems().stream()
                            .filter(it -> it.severity() != Problem.Severity.NOTICE)
                            .map(Problem::cause)
                            .toList(),
                    status.attention()::toString);
        });
    }

    /// Runs a command of the guide with this test's paths, names and sizes.
    private void follow(String host, String start) {
        Drives drives = cluster.drives(host);
        String _ = run(
                host,
                guide.get("lockstep " + start)
                        .replaceFirst("lockstep ", "")
                        .replace("100G", "" + SIZE)
                        .replace("bravo", "b")
                        .replace("/srv", drives.inside("").toString())
                        .replace("/var/lib/lockstep", drives.inside("data").toString()));
    }

    private String run(String host, String command) {
        return Tool.runIn(directory, (command + " --config " + directory.resolve(host + ".host")).split(" ", -1))
                .expectSuccess()
                .output();
    }
}
