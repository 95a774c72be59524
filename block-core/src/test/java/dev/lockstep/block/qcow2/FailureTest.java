package dev.lockstep.block.qcow2;

import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockDeviceContract;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.DiskModel;
import dev.lockstep.block.MemoryTempDir;
import dev.lockstep.block.NeedsPeers;
import dev.lockstep.block.Rounds;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.crash.RecordingDevice;
import dev.lockstep.block.filter.FilterDevice;
import dev.lockstep.block.filter.fault.Fault;
import dev.lockstep.block.filter.fault.Fault.Operation;
import dev.lockstep.block.filter.fault.FaultDevice;
import dev.lockstep.block.format.CheckResult;
import dev.lockstep.block.format.Repair;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.graph.Resizable;
import dev.lockstep.block.qcow2.check.Qcow2Checker;
import dev.lockstep.block.qcow2.layout.SnapshotEntry;
import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Instant;
import java.util.Arrays;
import java.util.List;
import java.util.Random;
import org.junit.jupiter.api.Order;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

/// Tests the state of a qcow2 image after its underlying file fails in the middle of a request.
@NeedsPeers
@Order(1)
class FailureTest {
    private static final int SIZE = 1 << 20;
    private static final int CLUSTER = 512;

    /// An L2 table maps 32 KiB here, and the smallest cache holds eight.
    private static final int TABLE_COVERAGE = CLUSTER * CLUSTER / Long.BYTES;

    /// The number of clusters that one refcount block covers. No request allocates more at once.
    private static final int ALLOCATED_MAX = CLUSTER / Short.BYTES;

    @TempDir(factory = MemoryTempDir.class)
    private Path directory;

    /// Writes the whole disk, whose L2 tables do not fit in the cache, and fails each table read in turn.
    /// This covers the reads that look up the old mappings and those that precede setting the new ones.
    @Test
    void a_write_that_cannot_read_a_table_loses_no_data_and_the_next_write_succeeds() throws Exception {
        byte[] before = new byte[SIZE];
        byte[] image = imageWithEveryTable(before);
        byte[] fresh = BlockDeviceContract.randomBytes(new Random(2), SIZE);
        int failures = 0;
        int halfway = 0;
        for (boolean failed = true; failed; ) {
            RecordingDevice file = new RecordingDevice(image);
            FaultDevice faults = new FaultDevice(new Gate(file));
            try (Qcow2Device device = open(faults)) {
                Gate gate = new Gate(device);
                FaultDevice.Rule rule = faults.add(
                        Fault.error(Kind.IO).on(Operation.READ).after(failures).times(1));
                failed = fails(gate, fresh);
                rule.remove();
                byte[] found = DiskModel.read(gate, 0, SIZE);
                halfway += checkEachIsOldOrNew(found, before, fresh) ? 1 : 0;
                gate.write(0, ByteBuffer.wrap(fresh), WriteFlag.NONE);
                gate.flush();
                assertArrayEquals(fresh, DiskModel.read(gate, 0, SIZE), "failure " + failures);
            }
            CheckResult result = Qcow2Checker.check(new Gate(file), Repair.NONE, _ -> {});
            assertEquals(0, result.corruptions(), "failure " + failures);
            assertTrue(result.leaks() <= ALLOCATED_MAX, () -> result.leaks() + " clusters leaked");
            failures += failed ? 1 : 0;
        }
        assertTrue(failures > SIZE / TABLE_COVERAGE, failures + " reads");
        assertTrue(halfway > 0, "no write ended half-way");
    }

    private static boolean fails(Gate gate, byte[] bytes) {
        try {
            gate.write(0, ByteBuffer.wrap(bytes), WriteFlag.NONE);
            return false;
        } catch (BlockException e) {
            assertTrue(e.getMessage().contains("injected fault"), e::getMessage);
            return true;
        }
    }

    /// Asserts that each part holds its old or its new data, and returns whether both occur.
    private static boolean checkEachIsOldOrNew(byte[] found, byte[] before, byte[] fresh) {
        int written = 0;
        for (int at = 0; at < SIZE; at += CLUSTER) {
            boolean isNew = Arrays.equals(found, at, at + CLUSTER, fresh, at, at + CLUSTER);
            assertTrue(
                    isNew || Arrays.equals(found, at, at + CLUSTER, before, at, at + CLUSTER),
                    "the cluster at %d holds neither its old nor its new data".formatted(at));
            written += isNew ? 1 : 0;
        }
        return written > 0 && written < SIZE / CLUSTER;
    }

    /// Returns an image in a sufficiently large file. Each L2 table maps data that is shared with a snapshot,
    /// so no cluster can be written in place.
    private byte[] imageWithEveryTable(byte[] contents) throws Exception {
        Path image = directory.resolve("image.qcow2");
        ImageSpec spec = ImageSpec.of("cluster_size=" + CLUSTER, SIZE);
        spec.create(image);
        RecordingDevice file = new RecordingDevice(Files.readAllBytes(image));
        try (Qcow2Device device = open(file)) {
            for (int at = 0; at < SIZE; at += TABLE_COVERAGE) {
                byte[] bytes = BlockDeviceContract.randomBytes(new Random(at), CLUSTER);
                device.write(at, ByteBuffer.wrap(bytes), WriteFlag.NONE);
                System.arraycopy(bytes, 0, contents, at, CLUSTER);
            }
            SnapshotEntry _ = device.createSnapshot("before", Instant.EPOCH);
        }
        return Arrays.copyOf(file.contents(), 2 * SIZE);
    }

    /// The clusters that an unreadable table refers to would appear unused.
    @Test
    void a_repair_that_cannot_read_a_table_frees_nothing() throws Exception {
        byte[] contents = new byte[SIZE];
        byte[] image = imageWithEveryTable(contents);
        for (Repair repair : Rounds.sample(List.of(Repair.ALL, Repair.LEAKS), 2)) {
            int unreadable = 0;
            for (int at = CLUSTER; at < image.length; at += CLUSTER) {
                // Most of the file is padding, which refers to no cluster.
                boolean empty = Arrays.equals(image, at, at + CLUSTER, new byte[CLUSTER], 0, CLUSTER);
                if (empty && (at / CLUSTER) % Rounds.stride(64) != 0) {
                    continue;
                }
                RecordingDevice file = new RecordingDevice(image);
                FaultDevice faults = new FaultDevice(new Gate(file));
                FaultDevice.Rule rule =
                        faults.add(Fault.error(Kind.IO).on(Operation.READ).in(at, CLUSTER));
                repair(new Gate(faults), repair);
                unreadable += rule.hits() > 0 ? 1 : 0;
                CheckResult result = Qcow2Checker.check(new Gate(file), Repair.NONE, _ -> {});
                assertEquals(0, result.corruptions(), "without the cluster at " + at);
            }
            assertTrue(unreadable > SIZE / TABLE_COVERAGE, unreadable + " clusters were read");
        }
    }

    private static void repair(Gate file, Repair repair) {
        try {
            CheckResult _ = Qcow2Checker.check(file, repair, _ -> {});
        } catch (BlockException e) {
            assertTrue(e.getMessage().contains("injected fault"), e::getMessage);
        }
    }

    @Test
    void clusters_that_cannot_be_freed_immediately_are_freed_later() throws Exception {
        byte[] image = imageWithEveryTable(new byte[SIZE]);
        int failures = 0;
        for (boolean failed = true; failed; ) {
            RecordingDevice file = new RecordingDevice(image);
            try (Qcow2Device device = open(file)) {
                SnapshotEntry _ = device.deleteSnapshot("before");
            }
            FaultDevice faults = new FaultDevice(new Gate(file));
            try (Qcow2Device device = open(faults)) {
                device.discard(0, SIZE);
                FaultDevice.Rule rule = faults.add(
                        Fault.error(Kind.IO).on(Operation.READ).after(failures).times(1));
                failed = failsToFlush(device);
                rule.remove();
            }
            CheckResult result = Qcow2Checker.check(new Gate(file), Repair.NONE, _ -> {});
            assertTrue(result.isClean(), "failure %d: %s".formatted(failures, result));
            failures += failed ? 1 : 0;
        }
        assertTrue(failures > 0, "nothing was read");
    }

    private static boolean failsToFlush(Qcow2Device device) {
        try {
            device.flush();
            return false;
        } catch (BlockException e) {
            return true;
        }
    }

    private static final class Limited extends FilterDevice implements Resizable {
        private final Gate file;
        private long most;

        Limited(Gate file, long most) {
            super(file);
            this.file = file;
            this.most = most;
        }

        @Override
        public long remeasure() {
            return file.remeasure();
        }

        @Override
        public void resize(long bytes) throws BlockException {
            file.resize(bytes);
        }

        @Override
        public void grow(long bytes) throws BlockException {
            if (bytes > most) {
                throw new BlockException(Kind.NO_SPACE, "injected fault: the disk is full");
            }
            file.grow(bytes);
        }
    }

    /// Space may run out at any point near where the refcount table has to move.
    @Test
    void an_image_on_a_full_disk_recovers_when_space_is_available_again() throws Exception {
        Path path = directory.resolve("growing.qcow2");
        ImageSpec.of("cluster_size=512,refcount_bits=64", 4 * SIZE).create(path);
        byte[] image = Files.readAllBytes(path);
        byte[] wanted = BlockDeviceContract.randomBytes(new Random(3), 4 * SIZE);
        // One cluster of the refcount table covers 2 MiB.
        for (int clusters = -8; clusters < 8; clusters++) {
            RecordingDevice file = new RecordingDevice(image);
            Limited limited = new Limited(new Gate(file), 2 * SIZE + (long) clusters * CLUSTER);
            try (Qcow2Device device = open(limited)) {
                Gate gate = new Gate(device);
                assertTrue(fails(gate, wanted), "the file did not run out of space");
                limited.most = Long.MAX_VALUE;
                gate.write(0, ByteBuffer.wrap(wanted), WriteFlag.NONE);
                gate.flush();
                assertArrayEquals(wanted, DiskModel.read(gate, 0, 4 * SIZE));
            }
            CheckResult result = Qcow2Checker.check(new Gate(file), Repair.NONE, _ -> {});
            assertEquals(0, result.corruptions(), "%d clusters".formatted(clusters));
        }
    }

    private static Qcow2Device open(BlockDevice file) throws BlockException {
        return Qcow2Device.open(new Gate(file), null, null, OpenImage.TIGHT, false);
    }
}
