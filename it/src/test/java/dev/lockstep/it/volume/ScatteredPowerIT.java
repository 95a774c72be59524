package dev.lockstep.it.volume;

import static dev.lockstep.block.checksum.ChecksumFile.BLOCK_BYTES;
import static dev.lockstep.block.intent.WriteIntentFile.REGION_BYTES;
import static dev.lockstep.it.cluster.DriveCluster.HOSTS;
import static dev.lockstep.it.cluster.DriveCluster.TIMEOUT;
import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.NeedsRoot;
import dev.lockstep.block.Seeds;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.intent.WriteIntentFile;
import dev.lockstep.cluster.ClusterClient;
import dev.lockstep.it.Etcd;
import dev.lockstep.it.cluster.DriveCluster;
import dev.lockstep.it.cluster.TestSnapshots;
import dev.lockstep.nbd.client.RemoteDevice;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.channels.FileChannel;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.StandardCopyOption;
import java.util.ArrayList;
import java.util.BitSet;
import java.util.Collections;
import java.util.List;
import java.util.Objects;
import java.util.Random;
import java.util.concurrent.Callable;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import java.util.concurrent.TimeUnit;
import java.util.stream.IntStream;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.api.extension.RegisterExtension;
import org.junit.jupiter.api.io.TempDir;

/// Cuts the power of a cluster's hosts during and after a burst of scattered writes, most of which rely on the
/// reservations of the write-intent bitmaps.
@NeedsRoot
class ScatteredPowerIT {
    private static final int REGIONS = 8192;
    private static final long SIZE = (long) REGIONS * REGION_BYTES;
    private static final int BATCH_WRITES = 200;
    private static final int WRITERS = 10;

    @TempDir
    Path directory;

    @RegisterExtension
    final DriveCluster cluster = new DriveCluster();

    private final Random random = new Random(Seeds.get());

    @Test
    @Timeout(value = 15, unit = TimeUnit.MINUTES)
    void the_replicas_become_equal_and_a_finished_burst_leaves_only_its_writes_to_compare() throws Exception {
        try (Etcd etcd = new Etcd(directory)) {
            cluster.create(directory, etcd, random);
            Volume finished = new Volume("finished");
            Volume busy = new Volume("busy");
            Volume failover = new Volume("failover");
            for (Volume volume : List.of(finished, busy, failover)) {
                // A new volume has marked everything.
                await().atMost(TIMEOUT).until(() -> volume.hostsWithUnwrittenMarks() == 0);
            }

            try (RemoteDevice first = finished.connect();
                    RemoteDevice second = busy.connect()) {
                finished.writeBurst(first);
                await().atMost(TIMEOUT).until(() -> finished.hostsWithUnwrittenMarks() == 0);
                busy.writeBurst(second);
                cutPower(HOSTS, finished, busy);
            }
            assertEquals(0, finished.hostsWithUnwrittenMarks());
            cluster.start();
            finished.verify();
            busy.verify();

            failover.verify();
            String primary = Objects.requireNonNull(
                    cluster.on("a").client().volume(failover.name).primary());
            try (RemoteDevice disk = failover.connect()) {
                failover.writeBurst(disk);
                cutPower(List.of(primary), failover);
            }
            cluster.start();
            failover.verify();
            HOSTS.forEach(host -> assertFalse(cluster.log(host).contains("does not match its checksum"), host));
        }
    }

    /// Cuts the power after the kernel has written back random parts of the images.
    private void cutPower(List<String> hosts, Volume... volumes) {
        cluster.cutPower(hosts, host -> {
            for (Volume volume : volumes) {
                cluster.drives(host).run("scatter data %sdisk.raw".formatted(volume.path));
            }
        });
    }

    private static ByteBuffer block(long offset) {
        return ByteBuffer.allocate(BLOCK_BYTES).putLong(0, ~offset);
    }

    /// A volume whose client writes to the first block of even regions, so that no write looks sequential.
    private final class Volume {
        final String name;
        final String path;
        final BitSet written = new BitSet();
        final BitSet flushed = new BitSet();
        final List<Integer> unwritten = new ArrayList<>(
                IntStream.range(0, REGIONS / 2).mapToObj(it -> 2 * it).toList());

        Volume(String name) throws Exception {
            this.name = name;
            path = "pool/%s@%s/"
                    .formatted(
                            name,
                            cluster.on("a")
                                    .client()
                                    .create(name, SIZE, HOSTS.size())
                                    .id());
            Collections.shuffle(unwritten, random);
        }

        RemoteDevice connect() throws Exception {
            TestSnapshots host = cluster.on("a");
            return await().atMost(TIMEOUT)
                    .ignoreExceptionsInstanceOf(BlockException.class)
                    .until(() -> host.open(name), _ -> true);
        }

        /// Writes until every host has reservations, and then some more without a flush.
        void writeBurst(RemoteDevice disk) throws Exception {
            // A burst begins only if the writers wait for syncs for a tenth of the time.
            HOSTS.forEach(host -> cluster.drives(host).run("slow data"));
            do {
                writeBatch(disk);
            } while (hostsWithUnwrittenMarks() < HOSTS.size());
            writeBatch(disk);
            disk.flush();
            flushed.or(written);
            writeBatch(disk);
        }

        /// Several writers keep each host syncing. One would leave a host idle while it waits for the others.
        private void writeBatch(RemoteDevice disk) throws Exception {
            assertTrue(unwritten.size() >= BATCH_WRITES, "not every host has begun a burst");
            List<Callable<Long>> writes = new ArrayList<>();
            for (int done = 0; done < BATCH_WRITES; done++) {
                int region = unwritten.removeLast();
                long offset = (long) region * REGION_BYTES;
                written.set(region);
                writes.add(() -> {
                    disk.write(offset, block(offset), WriteFlag.NONE);
                    return offset;
                });
            }
            try (ExecutorService writers = Executors.newFixedThreadPool(WRITERS)) {
                for (Future<Long> write : writers.invokeAll(writes)) {
                    Long _ = write.get();
                }
            }
        }

        private Path file(String host, String file) {
            return cluster.drives(host).outside("data/" + path + file);
        }

        /// Returns how many hosts would have a region compared that the client has not written.
        int hostsWithUnwrittenMarks() throws IOException {
            int hosts = 0;
            for (String host : HOSTS) {
                Path copy = Files.copy(
                        file(host, "state.regions"), directory.resolve("regions"), StandardCopyOption.REPLACE_EXISTING);
                try (WriteIntentFile marks = WriteIntentFile.open(copy, SIZE)) {
                    if (IntStream.range(0, REGIONS).anyMatch(it -> !written.get(it) && marks.nextMarked(it) == it)) {
                        hosts++;
                    }
                }
            }
            return hosts;
        }

        /// Checks that a client reads every flushed write, and that each replica has what the client reads.
        void verify() throws Exception {
            ClusterClient client = cluster.on("a").client();
            await().atMost(TIMEOUT)
                    .ignoreExceptionsInstanceOf(IOException.class)
                    .until(() -> client.volume(name).settled());
            try (RemoteDevice disk = connect()) {
                for (int region : written.stream().toArray()) {
                    verifyBlock(disk, (long) region * REGION_BYTES, flushed.get(region));
                }
            }
        }

        private void verifyBlock(RemoteDevice disk, long offset, boolean isFlushed) throws IOException {
            ByteBuffer served = ByteBuffer.allocate(BLOCK_BYTES);
            disk.read(offset, served.duplicate());
            if (isFlushed) {
                assertEquals(block(offset), served, "%s at %d".formatted(name, offset));
            }
            for (String host : HOSTS) {
                try (FileChannel image = FileChannel.open(file(host, "disk.raw"))) {
                    ByteBuffer stored = ByteBuffer.allocate(BLOCK_BYTES);
                    image.read(stored, offset);
                    assertEquals(served, stored.flip(), "%s at %d on %s".formatted(name, offset, host));
                }
            }
        }
    }
}
