package dev.lockstep.it.volume;

import static dev.lockstep.it.cluster.DriveCluster.HOSTS;
import static dev.lockstep.it.cluster.DriveCluster.TIMEOUT;
import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.NeedsRoot;
import dev.lockstep.block.Rounds;
import dev.lockstep.block.Seeds;
import dev.lockstep.cluster.ClusterClient;
import dev.lockstep.cluster.report.VolumeStatus;
import dev.lockstep.cluster.snapshot.record.SnapshotStatus;
import dev.lockstep.it.Etcd;
import dev.lockstep.it.cluster.DriveCluster;
import dev.lockstep.it.cluster.TestSnapshots;
import dev.lockstep.nbd.client.RemoteDevice;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Random;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.concurrent.atomic.AtomicLong;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.api.extension.RegisterExtension;
import org.junit.jupiter.api.io.TempDir;

/// Cuts the power of a cluster's hosts while they take snapshots of two volumes, delete them, and revert.
///
/// A writer stores each number first in `left` and then in `right`, and never flushes. A snapshot is one instant
/// if `left` has the same numbers as `right`, or one more.
@NeedsRoot
class SnapshotPowerIT {
    private static final List<String> VOLUMES = List.of("left", "right");
    private static final int BLOCK = 4096;
    private static final int BLOCKS = 64;
    private static final int REVERTED_MIB = 6;

    /// The numbers that a snapshot may end with.
    private record Bounds(long least, long most) {}

    @TempDir
    Path directory;

    private final Random random = new Random(Seeds.get());
    private final ExecutorService background = Executors.newCachedThreadPool();

    /// The last number that both volumes have acknowledged.
    private final AtomicLong written = new AtomicLong();

    /// The snapshots that were reported as complete, and have not been deleted.
    private final Map<String, Bounds> complete = new ConcurrentHashMap<>();

    @RegisterExtension
    final DriveCluster cluster = new DriveCluster();

    @AfterEach
    void stop() {
        background.shutdownNow();
    }

    @Test
    @Timeout(value = 20, unit = TimeUnit.MINUTES)
    void a_complete_snapshot_is_one_instant_on_every_host_and_a_revert_completes() throws Exception {
        try (Etcd etcd = new Etcd(directory)) {
            cluster.create(directory, etcd, random);
            for (String volume : VOLUMES) {
                VolumeStatus _ = cluster.on("a").client().create(volume, BLOCK * BLOCKS, HOSTS.size());
            }
            for (int round = 0; round < Rounds.of(1); round++) {
                cutUnderSnapshots("r" + round + "-");
                verify();
            }
            cutUnderRevert();
        }
    }

    /// Cuts the power of a primary, and later that of the two other hosts at once.
    private void cutUnderSnapshots(String prefix) throws Exception {
        String first = Objects.requireNonNull(
                cluster.on("a").client().volume(VOLUMES.get(random.nextInt(2))).primary());
        List<String> others = HOSTS.stream().filter(it -> !it.equals(first)).toList();
        AtomicBoolean dark = new AtomicBoolean();
        TestSnapshots writerHost = cluster.on(others.getFirst());
        List<Future<?>> work = new ArrayList<>(List.of(background.submit(() -> write(writerHost, dark))));
        for (String host : List.of(first, others.getLast())) {
            TestSnapshots commands = cluster.on(host);
            work.add(background.submit(() -> takeSnapshots(commands, prefix + host, dark)));
        }
        awaitMoreSnapshots();
        cluster.cutPower(List.of(first));
        awaitMoreSnapshots();
        dark.set(true);
        cluster.cutPower(others);
        for (Future<?> done : work) {
            done.get();
        }
        cluster.boot();
    }

    private void awaitMoreSnapshots() {
        int wanted = complete.size() + 2 + random.nextInt(3);
        await().atMost(TIMEOUT)
                .pollInterval(Duration.ofMillis(10 + random.nextInt(200)))
                .until(() -> complete.size() >= wanted);
    }

    private Void write(TestSnapshots host, AtomicBoolean dark) throws IOException {
        try (RemoteDevice left = host.open("left");
                RemoteDevice right = host.open("right")) {
            // A power cut may have lost earlier writes, so the bounds hold only once every block has been written
            // again.
            for (long number = Math.max(1, written.get() - BLOCKS); ; number++) {
                for (RemoteDevice disk : List.of(left, right)) {
                    disk.write(number % BLOCKS * BLOCK, block(number), Set.of());
                }
                written.accumulateAndGet(number, Math::max);
            }
        } catch (IOException e) {
            if (!dark.get()) {
                throw e;
            }
            return null;
        }
    }

    private static ByteBuffer block(long number) {
        ByteBuffer block = ByteBuffer.allocate(BLOCK);
        while (block.hasRemaining()) {
            block.putLong(number);
        }
        return block.flip();
    }

    /// Takes snapshots until the power fails, and deletes every third one from the middle of the history.
    private Void takeSnapshots(TestSnapshots host, String prefix, AtomicBoolean dark) throws InterruptedException {
        long start = written.get();
        await().atMost(TIMEOUT).until(() -> written.get() > start + BLOCKS);
        for (int index = 0; !dark.get(); index++) {
            String name = prefix + index;
            try {
                long least = written.get();
                List<SnapshotStatus> _ = host.create("left@" + name, "right@" + name);
                complete.put(name, new Bounds(least, written.get() + 1));
                String older = prefix + (index - 1);
                if (index % 3 == 2 && complete.remove(older) != null) {
                    host.delete("left@" + older);
                    host.delete("right@" + older);
                }
            } catch (IOException _) {
                // A host has lost its power.
                await().atMost(TIMEOUT).until(() -> dark.get() || servesVolumes(host));
            }
        }
        return null;
    }

    private static boolean servesVolumes(TestSnapshots host) throws InterruptedException {
        try {
            return host.client().status().volumes().stream()
                    .noneMatch(it -> it.health() == VolumeStatus.Health.UNAVAILABLE);
        } catch (IOException _) {
            return false;
        }
    }

    /// Checks every snapshot on each host, which reads its own copy, and also those whose reply was lost.
    private void verify() throws Exception {
        TestSnapshots first = cluster.on("a");
        for (String volume : VOLUMES) {
            first.awaitHolders(volume, HOSTS.toArray(String[]::new));
        }
        List<String> names = new ArrayList<>(first.names("left"));
        names.retainAll(first.names("right"));
        assertTrue(names.containsAll(complete.keySet()), () -> names + " lacks one of " + complete.keySet());
        for (String name : names) {
            long left = lastNumber(first, "left@" + name);
            long right = lastNumber(first, "right@" + name);
            Bounds bounds = complete.getOrDefault(name, new Bounds(0, Long.MAX_VALUE));
            assertTrue(
                    bounds.least() <= right && right <= left && left <= Math.min(right + 1, bounds.most()),
                    "%s has %d and %d, with %s".formatted(name, left, right, bounds));
            for (String host : HOSTS.subList(1, HOSTS.size())) {
                assertEquals(left, lastNumber(cluster.on(host), "left@" + name), name + " on " + host);
                assertEquals(right, lastNumber(cluster.on(host), "right@" + name), name + " on " + host);
            }
        }
    }

    /// Returns the highest number in a snapshot, after checking that it has exactly the numbers up to that one.
    private static long lastNumber(TestSnapshots host, String name) throws IOException {
        ByteBuffer content = ByteBuffer.allocate(BLOCK * BLOCKS);
        try (RemoteDevice disk = host.open(name)) {
            disk.read(0, content);
        }
        long last = 0;
        for (int index = 0; index < BLOCKS; index++) {
            last = Math.max(last, content.getLong(index * BLOCK));
        }
        for (long number = last - BLOCKS + 1; number <= last; number++) {
            assertEquals(block(number), content.slice((int) (number % BLOCKS) * BLOCK, BLOCK), name + " up to " + last);
        }
        return last;
    }

    /// Cuts the power of all hosts as soon as a revert is recorded, and while another volume uses its redo logs.
    private void cutUnderRevert() throws Exception {
        TestSnapshots host = cluster.on("a");
        int[] old = random.ints(REVERTED_MIB, 1, 100).toArray();
        int[] newer = random.ints(REVERTED_MIB, 100, 200).toArray();
        VolumeStatus _ = host.client().create("data", (long) REVERTED_MIB * TestSnapshots.MIB, HOSTS.size());
        host.fill("data", old);
        List<SnapshotStatus> _ = host.create("data@old");
        host.fill("data", newer);
        List<SnapshotStatus> _ = host.create("data@newer");
        commitAfterSnapshot(host);
        Future<?> revert = background.submit(() -> {
            host.revert("data@old");
            return null;
        });
        ClusterClient observer = cluster.on("b").client();
        await().atMost(TIMEOUT)
                .pollInterval(Duration.ofMillis(1))
                .until(() -> revert.state() == Future.State.SUCCESS
                        || observer.volume("data").notes().toString().contains("being reverted"));
        cluster.cutPower(HOSTS);
        cluster.boot();
        for (String reader : HOSTS) {
            await().atMost(TIMEOUT)
                    .ignoreExceptionsInstanceOf(IOException.class)
                    .until(() -> {
                        cluster.on(reader).assertFilled("data", old);
                        return true;
                    });
            cluster.on(reader).assertFilled("data@newer", newer);
            assertBlocks(cluster.on(reader), "left@logged", -1);
            assertBlocks(cluster.on(reader), "left", -2);
        }
    }

    /// Overwrites `left` with writes of which most are durable only in the redo logs.
    private static void commitAfterSnapshot(TestSnapshots host) throws Exception {
        try (RemoteDevice disk = host.open("left")) {
            for (long index = 0; index < BLOCKS; index++) {
                disk.write(index * BLOCK, block(-1), Set.of());
            }
            List<SnapshotStatus> _ = host.create("left@logged");
            for (long index = 0; index < BLOCKS; index++) {
                disk.write(index * BLOCK, block(-2), Set.of());
                disk.flush();
            }
        }
    }

    private static void assertBlocks(TestSnapshots host, String name, long number) throws IOException {
        try (RemoteDevice disk = host.open(name)) {
            for (long index = 0; index < BLOCKS; index++) {
                ByteBuffer found = ByteBuffer.allocate(BLOCK);
                disk.read(index * BLOCK, found);
                assertEquals(block(number), found.flip(), "block %d of %s".formatted(index, name));
            }
        }
    }
}
