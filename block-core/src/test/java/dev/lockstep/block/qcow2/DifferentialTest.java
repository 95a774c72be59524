package dev.lockstep.block.qcow2;

import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTimeoutPreemptively;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.DiskModel;
import dev.lockstep.block.Extent;
import dev.lockstep.block.MemoryTempDir;
import dev.lockstep.block.NeedsPeers;
import dev.lockstep.block.Rounds;
import dev.lockstep.block.Seeds;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.qcow2.ImageSpec.Backing;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import java.util.Random;
import java.util.function.IntPredicate;
import java.util.stream.Stream;
import org.junit.jupiter.api.Order;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;

/// Applies the same operations with Lockstep and with qemu-io to two identical qcow2 images, and compares the
/// results.
@NeedsPeers
@Order(1)
class DifferentialTest {

    /// The timeout that fails a hanging round. A round normally takes a second.
    private static final Duration ROUND_TIMEOUT = Duration.ofMinutes(2);

    @TempDir(factory = MemoryTempDir.class)
    private Path directory;

    @Test
    void random_operations_on_random_images_match_qemu_io() throws Exception {
        Random seeds = new Random(Seeds.next("DifferentialTest"));
        IntPredicate more = Rounds.atLeast(Rounds.isSoak() ? 12 : 6);
        int rounds = 0;
        for (; more.test(rounds); rounds++) {
            long seed = seeds.nextLong();
            Random random = new Random(seed);
            ImageSpec spec = ImageSpec.random(random);
            compare(seed, spec, random);
        }
        System.out.println("DifferentialTest: %d images".formatted(rounds));
    }

    /// Regression: a discard also removed the start of the next cluster of the data file.
    @ParameterizedTest
    @ValueSource(longs = {5994105615258567802L, 5849487289179717861L})
    void regression_seeds_match_qemu_io(long seed) {
        Random random = new Random(seed);
        compare(seed, ImageSpec.random(random), random);
    }

    @ParameterizedTest
    @ValueSource(
            strings = {
                "cluster_size=512,compat=0.10",
                "cluster_size=65536,compat=0.10",
                "cluster_size=512,refcount_bits=64",
                "cluster_size=512,refcount_bits=1",
                "cluster_size=1024,refcount_bits=2,lazy_refcounts=on",
                "cluster_size=4096,refcount_bits=4",
                "cluster_size=2097152,refcount_bits=8",
                "cluster_size=2097152,extended_l2=on,refcount_bits=32",
                "cluster_size=16384,extended_l2=on",
                "cluster_size=4096,compression_type=zstd",
                "cluster_size=4096,data_file_raw=off",
                "cluster_size=4096,data_file_raw=on",
                "cluster_size=16384,extended_l2=on,data_file_raw=on",
                "cluster_size=4096,preallocation=metadata",
                "cluster_size=4096,preallocation=falloc",
                "cluster_size=4096,preallocation=full"
            })
    void every_feature_matches_qemu_io(String options) throws Exception {
        long seed = Seeds.next("DifferentialTest " + options) + options.hashCode();
        ImageSpec spec = ImageSpec.of(options, (5 << 20) - 512);
        compare(seed, spec, new Random(seed));
        if (!options.contains("preallocation") && !options.contains("raw=on")) {
            Backing below = List.of(Backing.SHORT_RAW, Backing.LONG_QCOW2, Backing.OLD_COMPRESSED)
                    .get(new Random(seed).nextInt(3));
            compare(seed, spec.above(below), new Random(seed));
        }
    }

    private void compare(long seed, ImageSpec spec, Random random) {
        assertTimeoutPreemptively(ROUND_TIMEOUT, () -> compareInTime(seed, spec, random));
    }

    private void compareInTime(long seed, ImageSpec spec, Random random) throws Exception {
        List<Operation> operations = Stream.generate(() -> Operation.random(random, spec))
                .limit(5 + random.nextInt(60))
                .toList();
        try {
            Path ours = directory.resolve("ours.qcow2");
            Path theirs = directory.resolve("theirs.qcow2");
            spec.create(ours);
            spec.create(theirs);
            int half = operations.size() / 2;
            applyOurs(spec, ours, operations.subList(0, half));
            Peer.apply(operations.subList(0, half), theirs);
            verify(spec, ours, theirs);
            // Each implementation continues on the image that the other wrote.
            applyOurs(spec, theirs, operations.subList(half, operations.size()));
            Peer.apply(operations.subList(half, operations.size()), ours);
            verify(spec, theirs, ours);
        } catch (AssertionError | IOException e) {
            throw new AssertionError("seed %d, %s, %s".formatted(seed, spec, operations), e);
        }
        try (Stream<Path> files = Files.list(directory)) {
            for (Path file : files.toList()) {
                Files.delete(file);
            }
        }
    }

    private static void applyOurs(ImageSpec spec, Path image, List<Operation> operations) throws IOException {
        try (OpenImage opened = OpenImage.open(spec, image, false)) {
            Gate gate = opened.gate();
            for (Operation operation : operations) {
                operation.apply(gate);
            }
            gate.flush();
        }
    }

    private static void verify(ImageSpec spec, Path ours, Path theirs) throws Exception {
        Peer.checkClean("last written by ours", ours);
        Peer.checkClean("last written by qemu-io", theirs);
        assertArrayEquals(read(spec, theirs), read(spec, ours), "what a guest finds");
        Peer.compare(ours, theirs);
        if (!spec.rawData()) {
            assertEquals(Peer.present(theirs), Peer.present(ours), "the images' own contents");
        }
        if (!spec.mapQueriesFile()) {
            verifyExtents(spec, ours);
            verifyExtents(spec, theirs);
        }
    }

    /// Compares the extents with QEMU's. The only allowed difference is that Lockstep may detect that a range
    /// which QEMU reports as data was never written.
    private static void verifyExtents(ImageSpec spec, Path image) throws Exception {
        List<Extent> qemus = Peer.data(image);
        byte[] contents = read(spec, image);
        for (Extent data : data(spec, image)) {
            assertTrue(
                    qemus.stream()
                            .anyMatch(one -> one.depth() == data.depth()
                                    && one.offset() <= data.offset()
                                    && data.end() <= one.end()),
                    () -> "%s of %s is not data in %s".formatted(data, image, qemus));
            Arrays.fill(contents, (int) data.offset(), (int) data.end(), (byte) 0);
        }
        assertArrayEquals(new byte[contents.length], contents, "the ranges without data");
    }

    private static byte[] read(ImageSpec spec, Path image) throws IOException {
        try (OpenImage opened = OpenImage.open(spec, image, true)) {
            return DiskModel.read(opened.gate(), 0, spec.size());
        }
    }

    private static List<Extent> data(ImageSpec spec, Path image) throws IOException {
        List<Extent> data = new ArrayList<>();
        try (OpenImage opened = OpenImage.open(spec, image, true)) {
            Gate gate = opened.gate();
            for (long at = 0; at < spec.size(); ) {
                for (Extent extent : gate.extents(at, spec.size() - at)) {
                    at = extent.end();
                    if (extent.kind() == Extent.Kind.DATA) {
                        Peer.append(data, extent);
                    }
                }
            }
        }
        return data;
    }
}
