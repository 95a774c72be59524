package dev.lockstep.image;

import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockDeviceContract;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.DiskModel;
import dev.lockstep.block.Rounds;
import dev.lockstep.block.Seeds;
import dev.lockstep.block.Slow;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.Zeroes;
import dev.lockstep.block.drive.SimulatedDrive;
import dev.lockstep.block.drive.SimulatedFile;
import dev.lockstep.block.filter.detectzeroes.DetectZeroesDevice;
import dev.lockstep.block.format.CheckResult;
import dev.lockstep.block.format.Layer;
import dev.lockstep.block.format.Repair;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.graph.Graph;
import dev.lockstep.block.graph.Node;
import dev.lockstep.block.open.Formats;
import dev.lockstep.block.open.Inherited;
import dev.lockstep.block.open.Options;
import dev.lockstep.block.qcow2.Qcow2Device;
import dev.lockstep.block.qcow2.check.Qcow2Checker;
import dev.lockstep.block.qed.QedChecker;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.time.Instant;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import java.util.Map;
import java.util.Random;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import java.util.stream.Stream;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.MethodSource;
import org.junit.jupiter.params.provider.ValueSource;

/// Tests images on storage that runs out of space or cannot grow.
class ImageSpaceTest {
    private static final int SIZE = 6 << 20;
    private static final int CLUSTER = 64 << 10;
    private static final long PLENTY = 1L << 40;

    private final Random random = new Random(Seeds.get());
    private final SimulatedDrive drive = new SimulatedDrive("drive");
    private SimulatedFile file = drive.sparseFile(0);
    private SimulatedFile data = drive.sparseFile(0);
    private final SimulatedFile base = drive.sparseFile(SIZE);
    private Options tree = Options.EMPTY;
    private String format = "";
    private byte[] model = new byte[SIZE];
    private boolean unmapsZeroes;

    /// LUKS has no metadata that a write changes.
    static Stream<String> images() {
        return Stream.concat(
                Formats.names().stream().filter(name -> !name.equals("luks")),
                Stream.of(
                        "qcow2 cluster_size=512 refcount_bits=64",
                        "qcow2 cluster_size=1024 compat=0.10",
                        "qcow2 cluster_size=1024 lazy_refcounts=on",
                        "qcow2 cluster_size=16384 extended_l2=on",
                        "qcow2 cluster_size=4096 preallocation=metadata",
                        "qcow2 cluster_size=1024 data_file=data",
                        "qed cluster_size=4096 table_size=2",
                        "vmdk subformat=streamOptimized",
                        "vmdk zeroed_grain=on",
                        "vhdx block_size=1M",
                        "parallels cluster_size=4096"));
    }

    @Slow
    @ParameterizedTest
    @MethodSource("images")
    void acknowledged_requests_survive_a_stop_on_a_full_disk(String image) throws Exception {
        for (int round = 0; round < Math.max(2, Rounds.of(4)); round++) {
            unmapsZeroes = round % 2 == 1;
            create(image);
            for (int start = 0; start < 3; start++) {
                punchZeroSectors();
                try (OpenImage opened = open()) {
                    Gate disk = opened.connect(false);
                    for (int step = 0; step < 25; step++) {
                        drive.setFreeBytes(random.nextInt(1 << random.nextInt(9, 23)));
                        request(disk, opened.find(Qcow2Device.class));
                        drive.setFreeBytes(0);
                        if (random.nextInt(10) == 0) {
                            disk.flush();
                        }
                    }
                }
                assertStored();
            }
            try (OpenImage opened = open()) {
                Gate disk = opened.connect(false);
                // The refcount table of the smallest clusters moves while little space is free.
                for (int at = 0; at < SIZE / 2; at += CLUSTER) {
                    drive.setFreeBytes(random.nextInt(CLUSTER));
                    write(disk, at, CLUSTER);
                    drive.setFreeBytes(PLENTY);
                    assertTrue(write(disk, at, CLUSTER));
                }
                drive.setFreeBytes(0);
            }
            assertStored();
        }
    }

    @ParameterizedTest
    @ValueSource(strings = {"qcow2", "qed", "vmdk", "vpc", "overlay"})
    void a_flush_needs_no_space_and_failed_writes_leak_none(String image) throws Exception {
        create(image);
        try (OpenImage opened = open()) {
            Gate disk = opened.connect(false);
            assertTrue(write(disk, 0, CLUSTER));
            drive.setFreeBytes(0);
            for (int retry = 0; retry < 20; retry++) {
                assertFalse(write(disk, SIZE / 2, 4 * CLUSTER));
            }
        }
        assertTrue(file.size() < SIZE / 2, () -> file.size() + " bytes");
        assertStored();
        if (image.equals("qed")) {
            assertTrue(QedChecker.check(new Gate(file), Repair.NONE, _ -> {}).isClean());
        }
    }

    @Slow
    @ParameterizedTest
    @ValueSource(
            strings = {
                "qcow2",
                "qcow2 extended_l2=on",
                "qcow2 compat=0.10 cluster_size=1024",
                "qcow2 data_file=data",
                "qed",
                "qcow",
                "vmdk",
                "overlay"
            })
    void copy_on_read_on_a_full_disk_fails_no_read_and_no_flush(String image) throws Exception {
        create(image);
        model = BlockDeviceContract.randomBytes(random, SIZE);
        Arrays.fill(model, SIZE / 2, SIZE, (byte) 0);
        base.write(0, ByteBuffer.wrap(model, 0, SIZE * 3 / 4), WriteFlag.DURABLE);
        tree = tree.with("backing", "base");
        try (OpenImage opened = open()) {
            opened.cover(Options.EMPTY.with("driver", "copy-on-read"));
            Gate disk = opened.connect(false);
            assertTrue(write(disk, 0, CLUSTER));
            for (int step = 0; step < 30; step++) {
                int at = random.nextInt(SIZE - CLUSTER);
                drive.setFreeBytes(random.nextInt(1 << random.nextInt(9, 20)));
                assertArrayEquals(Arrays.copyOfRange(model, at, at + CLUSTER), DiskModel.read(disk, at, CLUSTER));
                drive.setFreeBytes(0);
                assertTrue(write(disk, 0, 512));
                disk.flush();
            }
            assertArrayEquals(model, DiskModel.read(disk, 0, SIZE));
            assertTrue(disk.extents(0, SIZE).stream().anyMatch(it -> it.depth() == 2), "every copy has succeeded");
        }
        assertStored();
    }

    @ParameterizedTest
    @ValueSource(strings = {"qcow2", "vdi", "vpc", "parallels"})
    void a_device_keeps_the_writes_that_fit(String image) throws Exception {
        // Two blocks of a VHD fit exactly, without its footer.
        file = drive.usedDevice((4 << 20) + 3072);
        create(image);
        try (OpenImage opened = open()) {
            Gate disk = opened.connect(false);
            int at = 0;
            while (write(disk, at, CLUSTER)) {
                at += CLUSTER;
            }
            assertTrue(at >= 2 << 20);
        }
        assertStored();
    }

    @Test
    void discarded_clusters_are_reused_without_a_flush() throws Exception {
        create("qcow2");
        try (OpenImage opened = open()) {
            churn(opened.connect(false), 0, 60);
        }
        assertTrue(file.size() < 2 << 20, () -> file.size() + " bytes");
        assertStored();
    }

    @Test
    void concurrent_writers_reuse_the_last_clusters_of_a_device() throws Exception {
        file = drive.usedDevice(10L * CLUSTER);
        create("qcow2");
        try (OpenImage opened = open();
                var threads = Executors.newFixedThreadPool(4)) {
            Gate disk = opened.connect(false);
            List<Future<?>> writers = new ArrayList<>();
            for (int each = 0; each < 4; each++) {
                int at = each * CLUSTER;
                writers.add(threads.submit(() -> {
                    churn(disk, at, 50);
                    return null;
                }));
            }
            for (Future<?> writer : writers) {
                writer.get();
            }
        }
        assertStored();
    }

    @Test
    void a_reused_cluster_never_shows_at_its_old_offset_after_a_power_cut() throws Exception {
        file = drive.usedDevice(6L * CLUSTER);
        create("qcow2");
        Gate disk = open().connect(false);
        assertTrue(write(disk, 0, CLUSTER));
        disk.flush();
        disk.discard(0, CLUSTER);
        assertTrue(write(disk, CLUSTER, CLUSTER));
        drive.cutPower(random);
        try (OpenImage opened = open()) {
            assertArrayEquals(new byte[CLUSTER], DiskModel.read(opened.connect(true), 0, CLUSTER));
        }
    }

    @Test
    void a_bitmap_keeps_its_marks_on_a_full_disk() throws Exception {
        create("qcow2");
        try (OpenImage opened = open()) {
            opened.image().bitmaps().add("backup", CLUSTER, true);
            opened.image().storeBitmaps();
            assertTrue(write(opened.connect(false), CLUSTER, 512));
            drive.setFreeBytes(0);
        }
        assertStored();
        try (OpenImage opened = open()) {
            assertTrue(opened.bitmap("backup").bits().get(1));
        }
    }

    @Test
    void an_overlay_keeps_its_writes_if_its_header_finds_no_space() throws Exception {
        create("overlay");
        try (OpenImage opened = open()) {
            assertTrue(write(opened.connect(false), 0, CLUSTER));
            drive.setFreeBytes(0);
            assertFalse(fits(() -> opened.find(Layer.class).changeBacking("other", "raw")));
        }
        assertStored();
    }

    @ParameterizedTest
    @ValueSource(strings = {"compat=1.1", "preallocation=metadata", "preallocation=falloc", "data_file_raw=on"})
    void a_used_device_can_be_the_data_file(String option) throws Exception {
        data = drive.usedDevice(2L * SIZE);
        create("qcow2 data_file=data " + option);
        Arrays.fill(model, 0, SIZE / 2, option.contains("raw") ? SimulatedFile.STALE_BYTE : 0);
        try (OpenImage opened = open()) {
            Gate disk = opened.connect(false);
            assertTrue(write(disk, 1000, CLUSTER));
            disk.resize(SIZE / 2);
            disk.resize(SIZE);
        }
        assertStored();
    }

    @ParameterizedTest
    @ValueSource(strings = {"qcow2 data_file=data", "overlay"})
    void a_data_device_can_end_inside_a_cluster(String image) throws Exception {
        model = new byte[SIZE - 512];
        data = drive.usedDevice(model.length);
        create(image);
        try (OpenImage opened = open()) {
            assertTrue(write(opened.connect(false), model.length - 1000, 100));
        }
        assertStored();
    }

    private void churn(Gate disk, int offset, int times) throws BlockException {
        for (int turn = 0; turn < times; turn++) {
            disk.discard(offset, CLUSTER);
            assertTrue(write(disk, offset, CLUSTER));
        }
    }

    private void request(Gate disk, Qcow2Device qcow2) throws BlockException {
        int length = 1 + random.nextInt(1 << random.nextInt(9, 19));
        int offset = random.nextInt(SIZE - length);
        boolean hasSnapshots = qcow2 != null && qcow2.compressedUnit() > 0;
        switch (random.nextInt(hasSnapshots ? 9 : 6)) {
            case 0 -> {
                var flags = random.nextBoolean() ? WriteFlag.UNMAP : WriteFlag.NONE;
                expect(disk, offset, new byte[length], fits(() -> disk.zero(offset, length, flags)));
            }
            case 1 -> {
                fits(() -> disk.discard(offset, length));
                expect(disk, offset, new byte[length], false);
            }
            case 6 -> fits(() -> qcow2.createSnapshot("snapshot", Instant.EPOCH));
            case 7 -> {
                if (!qcow2.snapshots().isEmpty()) {
                    fits(() -> qcow2.deleteSnapshot("snapshot"));
                }
            }
            case 8 -> {
                byte[] unit = new byte[qcow2.compressedUnit()];
                Arrays.fill(unit, (byte) length);
                try (var compressed = qcow2.compress(offset & -unit.length, ByteBuffer.wrap(unit))) {
                    expect(disk, offset & -unit.length, unit, fits(compressed::store));
                }
            }
            default -> write(disk, offset, length);
        }
    }

    private boolean write(Gate disk, int offset, int length) throws BlockException {
        byte[] bytes = BlockDeviceContract.randomBytes(random, length);
        boolean done = fits(() -> {
            if (!disk.writeNow(offset, ByteBuffer.wrap(bytes))) {
                disk.write(offset, ByteBuffer.wrap(bytes), WriteFlag.NONE);
            }
        });
        expect(disk, offset, bytes, done);
        return done;
    }

    /// Updates the model. After a failed request, each byte has its old or its new value.
    private void expect(Gate disk, int offset, byte[] bytes, boolean done) throws BlockException {
        byte[] found = done ? bytes : DiskModel.read(disk, offset, bytes.length);
        for (int at = 0; at < bytes.length; at++) {
            assertTrue(found[at] == bytes[at] || found[at] == model[offset + at]);
            model[offset + at] = found[at];
        }
    }

    private interface Request {
        void run() throws BlockException;
    }

    private static boolean fits(Request request) {
        try {
            request.run();
            return true;
        } catch (BlockException e) {
            assertEquals(BlockException.Kind.NO_SPACE, e.kind(), e::getMessage);
            return false;
        }
    }

    /// Makes the file as sparse as `cp --sparse=always` would.
    private void punchZeroSectors() throws BlockException {
        for (long at = 0; at + 512 <= file.size(); at += 512) {
            if (Zeroes.fill(ByteBuffer.wrap(file.peek(at, 512)))) {
                file.discard(at, 512);
            }
        }
    }

    private void assertStored() throws IOException {
        drive.setFreeBytes(PLENTY);
        if (format.equals("qcow2")) {
            List<String> findings = new ArrayList<>();
            CheckResult result = Qcow2Checker.check(new Gate(file), Repair.NONE, findings::add);
            assertTrue(result.isClean(), findings::toString);
        }
        try (OpenImage opened = open()) {
            assertArrayEquals(model, DiskModel.read(opened.connect(true), 0, model.length));
        }
    }

    /// @param image the format and its creation options, separated by spaces
    private void create(String image) throws IOException {
        List<String> words = List.of(image.split(" "));
        format = words.getFirst();
        Arrays.fill(model, (byte) 0);
        boolean overlay = format.equals("overlay");
        tree = Options.EMPTY.with("driver", format).with("file", "image");
        tree = overlay || image.contains("data_file") ? tree.with("data-file", "data") : tree;
        tree = overlay ? tree.with("backing", "base") : tree;
        var request = new NewImage.Request(
                format, words.subList(1, words.size()), model.length, overlay ? "base" : null, overlay ? "raw" : null);
        NewImage.of(request, new NewImage.Unchecked("image", UserObjects.NONE))
                .write(new TwoFiles(new Gate(file), "image", new Gate(data)));
    }

    private record TwoFiles(Gate file, String filename, Gate data) implements ImageFiles {
        @Override
        public void make(String name, Writing writing) throws BlockException {
            writing.to(data);
        }

        @Override
        public void look(String name, Writing reading) {
            throw new AssertionError(name);
        }
    }

    private OpenImage open() throws BlockException {
        Graph graph = new Graph();
        BlockDevice image = unmapsZeroes ? new DetectZeroesDevice(new Gate(file), true) : file;
        graph.add(new Node("image", "file", "", image, Map.of()));
        graph.add(new Node("data", "file", "", data, Map.of()));
        graph.add(new Node("base", "file", "", base, Map.of()));
        return OpenImage.open(graph, tree, Inherited.NOTHING.withUnmap(true), Drivers.all());
    }
}
