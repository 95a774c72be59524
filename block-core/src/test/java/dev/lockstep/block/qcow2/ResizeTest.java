package dev.lockstep.block.qcow2;

import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.DiskModel;
import dev.lockstep.block.Host;
import dev.lockstep.block.MemoryTempDir;
import dev.lockstep.block.NeedsPeers;
import dev.lockstep.block.Seeds;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.crash.CrashStates;
import dev.lockstep.block.crash.RecordingDevice;
import dev.lockstep.block.format.Repair;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.memory.MemoryDevice;
import dev.lockstep.block.qcow2.check.Qcow2Checker;
import dev.lockstep.block.qcow2.layout.Header;
import dev.lockstep.block.qcow2.layout.SnapshotEntry;
import dev.lockstep.block.qcow2.snapshot.SnapshotList;
import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Instant;
import java.util.Arrays;
import java.util.List;
import java.util.Random;
import org.jspecify.annotations.Nullable;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.function.Executable;
import org.junit.jupiter.api.io.TempDir;

@NeedsPeers
class ResizeTest {
    private static final int SIZE = 128 << 10;
    private static final int SIZE_MAX = 1 << 20;

    /// The offset of the VM state size and the disk size in a snapshot table entry.
    private static final int SNAPSHOT_EXTRA = 40;

    private static final List<String> OPTIONS = List.of(
            "cluster_size=512",
            "cluster_size=512,compat=0.10",
            "cluster_size=4096,refcount_bits=1",
            "cluster_size=16384,extended_l2=on",
            "cluster_size=65536,lazy_refcounts=on");

    @TempDir(factory = MemoryTempDir.class)
    private Path directory;

    private byte[] create(String options, int size) throws Exception {
        Path image = directory.resolve("image");
        Host.run("qemu-img", "create", "-q", "-f", "qcow2", "-o", options, image.toString(), size + "");
        return Files.readAllBytes(image);
    }

    private static Qcow2Device open(RecordingDevice file, @Nullable Gate backing) throws BlockException {
        return Qcow2Device.open(new Gate(file), backing, null, Qcow2Options.DEFAULTS, false);
    }

    @Test
    void resize_preserves_data_and_zeroes_the_new_range_even_over_a_backing_file() throws Exception {
        Random random = new Random(Seeds.next("resizing"));
        byte[] below = new byte[SIZE_MAX / 2];
        random.nextBytes(below);
        Gate backing = new Gate(new MemoryDevice(below.length));
        backing.write(0, ByteBuffer.wrap(below), WriteFlag.NONE);
        for (String options : OPTIONS) {
            for (boolean over : new boolean[] {false, true}) {
                RecordingDevice file = new RecordingDevice(create(options, SIZE));
                byte[] model = over ? Arrays.copyOf(below, SIZE) : new byte[SIZE];
                for (int step = 0; step < 8; step++) {
                    try (Qcow2Device device = open(file, over ? backing : null)) {
                        Gate gate = new Gate(device);
                        int offset = random.nextInt(Math.max(1, model.length - 5000));
                        byte[] bytes = new byte[Math.min(5000, model.length - offset)];
                        random.nextBytes(bytes);
                        gate.write(offset, ByteBuffer.wrap(bytes), WriteFlag.NONE);
                        System.arraycopy(bytes, 0, model, offset, bytes.length);
                        int length = random.nextInt(SIZE_MAX) & -512;
                        gate.resize(length);
                        model = Arrays.copyOf(model, length);
                        assertEquals(length, gate.size());
                        assertArrayEquals(model, DiskModel.read(gate, 0, length), options);
                    }
                    Path image = directory.resolve("image");
                    Files.write(image, file.contents());
                    Peer.checkClean(options, image);
                }
            }
        }
    }

    @Test
    void an_invalid_size_is_rejected() throws Exception {
        RecordingDevice file = new RecordingDevice(create("cluster_size=512", SIZE));
        try (Qcow2Device device = open(file, null)) {
            assertKind(Kind.INVALID, () -> device.resize(1000));
            assertKind(Kind.INVALID, () -> device.resize(1L << 60));
            assertEquals(SIZE, device.size());
        }
    }

    @Test
    void vm_state_restored_with_a_snapshot_is_not_visible_on_the_disk() throws Exception {
        byte[] state = new byte[70_000];
        Arrays.fill(state, (byte) 0x55);
        for (String options : OPTIONS) {
            if (options.contains("refcount_bits=1")) {
                continue; // it cannot have snapshots
            }
            for (int first : new int[] {SIZE, SIZE / 2 + 512}) {
                RecordingDevice file = new RecordingDevice(create(options, SIZE));
                Header header = Qcow2Device.header(new Gate(file));
                // As in QEMU, the VM state follows the range that the disk's last L2 table covers.
                long behind =
                        header.geometry().l1Entries(SIZE) * header.geometry().l2Coverage();
                try (Qcow2Device device = open(file, null)) {
                    new Gate(device).resize(behind + SIZE_MAX);
                    Gate gate = new Gate(device);
                    gate.write(0, ByteBuffer.wrap(state), WriteFlag.NONE);
                    gate.write(behind, ByteBuffer.wrap(state), WriteFlag.NONE);
                    device.createSnapshot("running", Instant.EPOCH);
                }
                declareVmState(file, state.length);
                try (Qcow2Device device = open(file, null)) {
                    device.applySnapshot("running");
                    assertEquals(SIZE, device.size());
                    if (header.version() < 3) {
                        device.deleteSnapshot("running");
                    }
                    Gate gate = new Gate(device);
                    gate.resize(first);
                    gate.resize(behind + SIZE_MAX);
                    int kept = Math.min(first, state.length);
                    assertArrayEquals(Arrays.copyOf(state, kept), DiskModel.read(gate, 0, kept));
                    assertTrue(gate.readsAsZeroNow(behind, SIZE_MAX), options);
                    assertArrayEquals(new byte[state.length], DiskModel.read(gate, behind, state.length), options);
                }
                if (header.version() >= 3) {
                    checkSnapshot(file, behind, state);
                }
                Path image = directory.resolve("image");
                Files.write(image, file.contents());
                Peer.checkClean(options, image);
            }
        }
    }

    private static void checkSnapshot(RecordingDevice file, long behind, byte[] state) throws BlockException {
        Gate gate = new Gate(file);
        SnapshotEntry entry = SnapshotList.read(gate, Qcow2Device.header(gate)).find(null, "running");
        try (Qcow2Device view = Qcow2Device.openSnapshot(gate, null, null, Qcow2Options.DEFAULTS, entry)) {
            assertArrayEquals(state, DiskModel.read(view, 0, state.length));
            assertArrayEquals(new byte[state.length], DiskModel.read(view, behind, state.length));
        }
    }

    /// Turns the snapshot of a larger disk into a snapshot of a disk of [#SIZE] bytes plus VM state.
    private static void declareVmState(RecordingDevice file, int stateBytes) throws BlockException {
        long entry = Qcow2Device.header(new Gate(file)).snapshotsOffset();
        ByteBuffer extra =
                ByteBuffer.allocate(16).putLong(stateBytes).putLong(SIZE).flip();
        new Gate(file).write(entry + SNAPSHOT_EXTRA, extra, WriteFlag.NONE);
    }

    private static void assertKind(Kind kind, Executable executable) {
        assertEquals(kind, assertThrows(BlockException.class, executable).kind());
    }

    @Test
    void a_crash_leaves_the_old_or_the_new_size() throws Exception {
        Random random = new Random(Seeds.next("crashes while resizing"));
        for (String options : OPTIONS) {
            for (int length : new int[] {SIZE / 4 + 512, SIZE_MAX}) {
                RecordingDevice before = new RecordingDevice(create(options, SIZE));
                byte[] content = new byte[SIZE];
                random.nextBytes(content);
                try (Qcow2Device device = open(before, null)) {
                    new Gate(device).write(0, ByteBuffer.wrap(content), WriteFlag.NONE);
                }
                RecordingDevice file = new RecordingDevice(before.contents());
                try (Qcow2Device device = open(file, null)) {
                    device.resize(length);
                }
                new CrashStates(file).verifyEach(random, 30, state -> {
                    RecordingDevice left = new RecordingDevice(state.contents());
                    int kept = Math.min(length, SIZE);
                    try (Qcow2Device device = open(left, null)) {
                        Gate gate = new Gate(device);
                        assertTrue(gate.size() == SIZE || gate.size() == length);
                        assertArrayEquals(Arrays.copyOf(content, kept), DiskModel.read(gate, 0, kept), state.choice());
                    }
                    assertTrue(Qcow2Checker.check(new Gate(left), Repair.NONE, _ -> {})
                            .isSound());
                });
            }
        }
    }
}
