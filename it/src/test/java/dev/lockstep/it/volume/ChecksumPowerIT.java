package dev.lockstep.it.volume;

import static dev.lockstep.block.checksum.ChecksumFile.BLOCK_BYTES;
import static dev.lockstep.block.intent.WriteIntentFile.REGION_BYTES;
import static dev.lockstep.it.cluster.DriveCluster.HOSTS;
import static dev.lockstep.it.cluster.DriveCluster.TIMEOUT;
import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.NeedsRoot;
import dev.lockstep.block.Rounds;
import dev.lockstep.block.Seeds;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.intent.WriteIntentFile;
import dev.lockstep.cluster.ClusterClient;
import dev.lockstep.cluster.ClusterStatus.HostStatus;
import dev.lockstep.cluster.report.VolumeStatus;
import dev.lockstep.it.Etcd;
import dev.lockstep.it.FlushingGuest;
import dev.lockstep.it.FlushingGuest.Connection;
import dev.lockstep.it.cluster.DriveCluster;
import dev.lockstep.it.cluster.TestCluster;
import dev.lockstep.it.cluster.TestSnapshots;
import dev.lockstep.nbd.NbdUri;
import dev.lockstep.nbd.client.RemoteDevice;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.channels.FileChannel;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.StandardCopyOption;
import java.nio.file.StandardOpenOption;
import java.nio.file.attribute.FileTime;
import java.util.ArrayList;
import java.util.List;
import java.util.Random;
import java.util.Set;
import java.util.TreeSet;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.regex.Pattern;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.api.extension.RegisterExtension;
import org.junit.jupiter.api.io.TempDir;

/// Cuts the power of a cluster's hosts while clients write, and damages an idle block of each volume during the outage.
/// The hosts must report exactly those blocks: a write that has lost its checksum is not damage.
///
/// `-Dlockstep.powerCuts=N` sets the number of cuts, of which each host's counts as one.
@NeedsRoot
class ChecksumPowerIT {
    private static final int CUTS = Integer.getInteger("lockstep.powerCuts", Rounds.isSoak() ? 100 : 4);

    /// The idle regions follow those of the guest. Each round damages another one, because a repair may mark it.
    private static final long IDLE_OFFSET = 4L * FlushingGuest.DISK_BYTES;

    private static final long SIZE = idleOffset(CUTS);
    private static final Pattern BAD_BLOCK = Pattern.compile("(single|triple)\\S*: .*block at offset (\\d+)");

    private record Volume(String name, String directory, List<String> hosts, FlushingGuest guest) {}

    @TempDir
    Path directory;

    @RegisterExtension
    final DriveCluster cluster = new DriveCluster();

    /// Each batch of `it/durations.txt` has other writes and cuts.
    private final Random random = new Random(Seeds.get() + (Long.getLong("lockstep.batch", 1) - 1) * 100_000);

    private final ExecutorService background = Executors.newCachedThreadPool();
    private final List<Volume> volumes = new ArrayList<>();

    /// The blocks that the test has damaged, each as its host, volume and offset.
    private final Set<String> damaged = new TreeSet<>();

    @AfterEach
    void stop() {
        background.shutdownNow();
    }

    @Test
    @Timeout(value = 60, unit = TimeUnit.MINUTES)
    void power_cuts_cause_no_false_mismatch_and_hide_no_damage_in_idle_regions() throws Exception {
        try (Etcd etcd = new Etcd(directory)) {
            cluster.create(directory, etcd, random);
            create("single", 1);
            create("triple", 3);
            for (int round = 0, cuts = 0; cuts < CUTS; round++) {
                long idle = idleOffset(round);
                await().atMost(TIMEOUT).until(() -> isUnmarked(idle));
                List<String> victims = round % 8 == 1 ? List.of(any(HOSTS)) : HOSTS;
                cutUnderLoad(victims);
                for (Volume volume : volumes) {
                    List<String> down =
                            volume.hosts().stream().filter(victims::contains).toList();
                    if (!down.isEmpty()) {
                        damage(any(down), volume, idle);
                    }
                }
                cluster.start();
                for (Volume volume : volumes) {
                    verify(volume, idle);
                }
                await().atMost(TIMEOUT).until(() -> reportedBlocks().containsAll(damaged));
                assertEquals(damaged, reportedBlocks());
                // The log omits a block that follows another within a second.
                long repaired = cluster.on("a").client().status().hosts().stream()
                        .mapToLong(HostStatus::repairedBlocks)
                        .sum();
                assertTrue(repaired <= damaged.size(), repaired + " blocks were repaired, for " + damaged);
                cuts += victims.size();
                System.out.printf("%d power cuts, %d damaged blocks found%n", cuts, damaged.size());
            }
        }
    }

    private String any(List<String> hosts) {
        return hosts.get(random.nextInt(hosts.size()));
    }

    private static long idleOffset(int round) {
        return IDLE_OFFSET + (long) round * REGION_BYTES;
    }

    private static ByteBuffer idleBlock(long offset) {
        return ByteBuffer.allocate(BLOCK_BYTES).putLong(0, offset);
    }

    private void create(String name, int replicas) throws Exception {
        TestSnapshots host = cluster.on("a");
        VolumeStatus status = host.client().create(name, SIZE, replicas);
        volumes.add(new Volume(
                name,
                "pool/%s@%s/".formatted(name, status.id()),
                List.copyOf(TestCluster.members(status)),
                new FlushingGuest(random.nextLong())));
        try (RemoteDevice disk = host.open(name)) {
            for (long offset = IDLE_OFFSET; offset < SIZE; offset += REGION_BYTES) {
                disk.write(offset, idleBlock(offset), WriteFlag.NONE);
            }
            disk.flush();
        }
    }

    private Path file(String host, Volume volume, String name) {
        return cluster.drives(host).outside("data/" + volume.directory() + name);
    }

    /// Whether no replica's write-intent bitmap marks an offset.
    private boolean isUnmarked(long offset) throws IOException {
        for (Volume volume : volumes) {
            for (String host : volume.hosts()) {
                Path copy = Files.copy(
                        file(host, volume, "state.regions"),
                        directory.resolve("regions"),
                        StandardCopyOption.REPLACE_EXISTING);
                try (WriteIntentFile marks = WriteIntentFile.open(copy, SIZE)) {
                    if (marks.nextMarked(offset / REGION_BYTES) == offset / REGION_BYTES) {
                        return false;
                    }
                }
            }
        }
        return true;
    }

    /// Connects as soon as a host has found the volume's primary.
    private Connection connect(String host, Volume volume) throws Exception {
        String uri = new NbdUri(cluster.on(host).export(), volume.name()).toString();
        return await().atMost(TIMEOUT)
                .ignoreExceptionsInstanceOf(BlockException.class)
                .until(() -> volume.guest().connect(uri), _ -> true);
    }

    /// Cuts the power after the kernel has written back random parts of the images and of the checksums.
    private void cutUnderLoad(List<String> victims) throws Exception {
        AtomicBoolean dark = new AtomicBoolean();
        CountDownLatch writing = new CountDownLatch(volumes.size());
        List<Future<?>> writers = new ArrayList<>();
        for (Volume volume : volumes) {
            Connection client = connect(any(victims), volume);
            int flushes = 1 + random.nextInt(5);
            writers.add(background.submit(() -> write(client, flushes, writing, dark)));
        }
        await().atMost(TIMEOUT)
                .until(() -> writing.getCount() == 0 || writers.stream().anyMatch(Future::isDone));
        dark.set(true);
        cluster.cutPower(victims, host -> {
            for (Volume volume : volumes) {
                if (volume.hosts().contains(host)) {
                    cluster.drives(host).run("scatter data %sdisk.raw".formatted(volume.directory()));
                    cluster.drives(host).run("scatter data %sstate.crc".formatted(volume.directory()));
                }
            }
        });
        for (Future<?> writer : writers) {
            writer.get();
        }
    }

    /// Writes until the power fails, and counts the latch down after a number of flushes.
    private static void write(Connection client, int flushes, CountDownLatch writing, AtomicBoolean dark) {
        try (client) {
            for (int done = 0; ; done++) {
                client.write(20);
                if (done == flushes) {
                    writing.countDown();
                }
                client.flush();
            }
        } catch (BlockException e) {
            if (!dark.get()) {
                throw new AssertionError("a request has failed before the power cut", e);
            }
        }
    }

    /// Changes one bit as a drive would, without a new modification time.
    private void damage(String host, Volume volume, long offset) throws IOException {
        Path image = file(host, volume, "disk.raw");
        FileTime modified = Files.getLastModifiedTime(image);
        try (FileChannel channel = FileChannel.open(image, StandardOpenOption.WRITE)) {
            channel.write(ByteBuffer.wrap(new byte[] {1}), offset + random.nextInt(Long.BYTES, BLOCK_BYTES));
            Files.setLastModifiedTime(image, modified);
            channel.force(true);
        }
        damaged.add(describe(host, volume.name(), offset));
    }

    private static String describe(String host, String volume, long offset) {
        return "%s %s %d".formatted(host, volume, offset);
    }

    /// Reads the volume as a client, and then every replica with a scrub.
    private void verify(Volume volume, long idle) throws Exception {
        TestSnapshots host = cluster.on("a");
        ClusterClient client = host.client();
        await().atMost(TIMEOUT)
                .ignoreExceptionsInstanceOf(IOException.class)
                .until(() ->
                        client.volume(volume.name()).inSync() == volume.hosts().size());
        try (Connection guest = connect("a", volume);
                RemoteDevice disk = host.open(volume.name())) {
            guest.check();
            ByteBuffer found = ByteBuffer.allocate(BLOCK_BYTES);
            if (volume.hosts().stream().allMatch(it -> damaged.contains(describe(it, volume.name(), idle)))) {
                assertEquals(
                        BlockException.Kind.IO,
                        assertThrows(BlockException.class, () -> disk.read(idle, found))
                                .kind());
                disk.write(idle, idleBlock(idle), WriteFlag.DURABLE);
            }
            disk.read(idle, found.clear());
            assertEquals(idleBlock(idle), found.flip());
        }
        await().atMost(TIMEOUT).ignoreExceptionsInstanceOf(IOException.class).untilAsserted(() -> {
            for (long offset = 0; offset < SIZE; ) {
                offset = TestCluster.verify(client, volume.name(), offset, true).endBytes();
            }
            for (String member : volume.hosts()) {
                try (FileChannel image = FileChannel.open(file(member, volume, "disk.raw"))) {
                    ByteBuffer stored = ByteBuffer.allocate(BLOCK_BYTES);
                    image.read(stored, idle);
                    assertEquals(idleBlock(idle), stored.flip(), member);
                }
            }
        });
    }

    private Set<String> reportedBlocks() {
        Set<String> reported = new TreeSet<>();
        for (String host : HOSTS) {
            BAD_BLOCK
                    .matcher(cluster.log(host))
                    .results()
                    .forEach(it -> reported.add(describe(host, it.group(1), Long.parseLong(it.group(2)))));
        }
        return reported;
    }
}
