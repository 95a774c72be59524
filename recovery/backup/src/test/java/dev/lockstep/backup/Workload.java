package dev.lockstep.backup;

import static dev.lockstep.backup.RepositoryFixture.CLUSTER;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.Extent;
import dev.lockstep.block.Host;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.filter.FilterDevice;
import dev.lockstep.block.memory.MemoryDevice;
import java.io.IOException;
import java.io.InputStream;
import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.time.Instant;
import java.time.ZoneOffset;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.SplittableRandom;
import java.util.concurrent.atomic.AtomicLong;
import java.util.stream.IntStream;
import java.util.zip.CRC32C;

/// Daily backups and prunes of a disk of which 1 % changes each day. The caller counts the storage's traffic.
final class Workload {
    private static final int RUNS = 100;
    private static final int CONVERSIONS_MAX = 15;

    /// Which clusters change.
    enum Changes {
        SCATTERED,
        REPEATED,
        SEQUENTIAL
    }

    final AtomicLong readBytes = new AtomicLong();
    final AtomicLong writtenBytes = new AtomicLong();

    private final RepositoryFixture fixture;
    private final SplittableRandom random;

    /// The checksums of the disk's clusters in each backup.
    private final List<long[]> states = new ArrayList<>();

    Workload(RepositoryFixture fixture) {
        this.fixture = fixture;
        random = new SplittableRandom(fixture.random.nextLong());
    }

    /// Returns the repository, whose reads of images are counted from now on.
    Repository countReads(Repository repository) {
        repository.filterReads(image -> new FilterDevice(image) {
            @Override
            public void read(long offset, ByteBuffer target) throws BlockException {
                readBytes.addAndGet(target.remaining());
                super.read(offset, target);
            }

            @Override
            public boolean readNow(long offset, ByteBuffer target) {
                return false;
            }
        });
        return repository;
    }

    /// Takes a full backup and the increments, and asserts the bounds of traffic and size.
    ///
    /// @param changed the clusters that each run changes
    void assertBounds(int changed, Changes changes, Retention retention) throws Exception {
        long[] state = new long[100 * changed];
        double size = 0;
        try (MemoryDevice disk = new MemoryDevice((long) state.length * CLUSTER)) {
            backUp(disk, state, IntStream.range(0, state.length));
            readBytes.set(0);
            writtenBytes.set(0);
            for (int run = 0; run < RUNS; run++) {
                IntStream clusters = switch (changes) {
                    case SCATTERED -> random.ints(0, state.length).distinct();
                    case REPEATED -> IntStream.range(0, changed);
                    case SEQUENTIAL -> IntStream.range(run * changed, state.length);
                };
                backUp(disk, state, clusters.limit(changed).sorted());
                size = Math.max(size, prune(new RetentionPolicy(retention, ZoneOffset.UTC, List.of())));
            }
        }
        double total = (double) RUNS * changed * storedClusterBytes();
        String result = "%s, %s: writes %.2f, reads %.2f, size %.2f"
                .formatted(changes, retention, writtenBytes.get() / total, readBytes.get() / total, size);
        System.out.println(result);
        assertTrue(writtenBytes.get() >= total && writtenBytes.get() <= 4 * total, result);
        assertTrue(readBytes.get() <= 4 * total && size <= 2.5, result);
    }

    private int storedClusterBytes() {
        return fixture.compress ? CLUSTER * 3 / 4 : CLUSTER;
    }

    private void backUp(MemoryDevice disk, long[] state, IntStream clusters) throws Exception {
        List<Extent> ranges = new ArrayList<>();
        byte[] noise = new byte[storedClusterBytes()];
        for (int cluster : clusters.toArray()) {
            random.nextBytes(noise);
            ByteBuffer data = ByteBuffer.allocate(CLUSTER).put(0, noise);
            state[cluster] = checksum(data.array());
            disk.write((long) cluster * CLUSTER, data, WriteFlag.NONE);
            ranges.add(Extent.of((long) cluster * CLUSTER, CLUSTER, Extent.Kind.DATA));
        }
        int day = states.size();
        states.add(state.clone());
        SnapshotBackup.Disk source =
                new SnapshotBackup.Disk("a", "a", "a", disk, "s" + (day - 1), at -> at == 0 ? ranges : List.of());
        try (Repository repository = fixture.open(Repository.Access.CREATE)) {
            var _ = new SnapshotBackup(
                            "s" + day,
                            Instant.EPOCH.plus(Duration.ofDays(day)),
                            List.of(source),
                            Map.of("settings", new byte[1]),
                            fixture.compress)
                    .writeTo(repository, fixture.reported::add);
        }
    }

    /// Returns the lengths of all images, divided by the distinct data of the kept backups.
    private double prune(RetentionPolicy policy) throws Exception {
        try (Repository repository = fixture.open(Repository.Access.PRUNE)) {
            int selected = policy.select(repository.manifest(), _ -> true).size();
            new Pruner(repository, _ -> true, fixture.reported::add).prune(policy);
            Manifest manifest = repository.manifest();
            assertEquals(selected, manifest.backups().size());
            assertEquals(List.of(), manifest.garbage());
            long retained = 0;
            long[] previous = new long[states.getFirst().length];
            for (Manifest.Backup backup : manifest.backups()) {
                long[] state = states.get(backup.id() - 1);
                for (int index = 0; index < state.length; index++) {
                    retained += state[index] == previous[index] ? 0 : storedClusterBytes();
                }
                previous = state;
            }
            return manifest.images().values().stream()
                            .mapToDouble(Manifest.Image::bytes)
                            .sum()
                    / retained;
        }
    }

    /// Asserts that qemu-img reads the right data from the backups in a directory, or from a sample of many.
    ///
    /// @param keyFile is used for encrypted images
    void assertReadByQemu(Path directory, Path keyFile) throws IOException, InterruptedException {
        Manifest manifest = Repository.readManifest(Location.parse(directory.toString(), null));
        Path raw = fixture.tempDir.resolve("converted");
        List<Manifest.Backup> backups = manifest.backups();
        for (int index = backups.size() - 1; index >= 0; index -= Math.ceilDiv(backups.size(), CONVERSIONS_MAX)) {
            Manifest.Backup backup = backups.get(index);
            String file = backup.disks().getFirst().file();
            StringBuilder options = new StringBuilder("file.filename=" + directory.resolve(file));
            for (int depth = 0;
                    fixture.key != null && depth < manifest.chain(file).size();
                    depth++) {
                options.append(',').append("backing.".repeat(depth)).append("encrypt.key-secret=k");
            }
            Host.run(
                    "qemu-img",
                    "convert",
                    "--object=secret,id=k,file=" + keyFile,
                    "--image-opts",
                    options.toString(),
                    raw.toString());
            try (InputStream data = Files.newInputStream(raw)) {
                byte[] cluster = new byte[CLUSTER];
                for (long expected : states.get(backup.id() - 1)) {
                    assertEquals(CLUSTER, data.readNBytes(cluster, 0, CLUSTER));
                    assertEquals(expected, checksum(cluster), file);
                }
            }
            Files.delete(raw);
        }
    }

    private static long checksum(byte[] bytes) {
        CRC32C crc = new CRC32C();
        crc.update(bytes);
        return crc.getValue();
    }
}
