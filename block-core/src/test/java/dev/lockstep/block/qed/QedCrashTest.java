package dev.lockstep.block.qed;

import static dev.lockstep.block.Units.SECTOR_BYTES;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.BlockDeviceContract;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.DiskModel;
import dev.lockstep.block.Host;
import dev.lockstep.block.MemoryTempDir;
import dev.lockstep.block.NeedsPeers;
import dev.lockstep.block.Rounds;
import dev.lockstep.block.Seeds;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.crash.CrashStates;
import dev.lockstep.block.crash.CrashStates.State;
import dev.lockstep.block.crash.GuestHistory;
import dev.lockstep.block.crash.RecordingDevice;
import dev.lockstep.block.format.CheckResult;
import dev.lockstep.block.format.Repair;
import dev.lockstep.block.graph.Gate;
import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;
import java.util.Random;
import java.util.function.IntPredicate;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

/// Tests the crash consistency of QED images. Whichever unsynced sectors survive a power failure, the image
/// must open, hold all flushed data and at worst have leaked clusters.
@NeedsPeers
class QedCrashTest {

    private static final int STATES_MAX = 40;
    private static final int QEMU_EVERY = 60;
    private static final int WRITERS = 3;
    private static final int STRIPE_BYTES = 3 * SECTOR_BYTES;

    private static final List<Geometry> GEOMETRIES = List.of(
            new Geometry(4096, 2, 400_896, 0),
            new Geometry(4096, 2, 400_896, 400_896),
            new Geometry(65536, 2, 700_416, 300_032),
            // Larger than the 1024 clusters that one L2 table maps.
            new Geometry(4096, 2, (4 << 20) + (64 << 10), 0));

    @TempDir(factory = MemoryTempDir.class)
    private Path directory;

    private long judged;

    @Test
    void no_crash_loses_flushed_data_or_corrupts_the_image() throws Exception {
        Random seeds = new Random(Seeds.next("QedCrashTest"));
        IntPredicate more = Rounds.atLeast(GEOMETRIES.size());
        int histories = 0;
        for (; more.test(histories); histories++) {
            long seed = seeds.nextLong();
            Geometry geometry = GEOMETRIES.get(histories % GEOMETRIES.size());
            try {
                checkCrashes(geometry, seed);
            } catch (AssertionError | Exception e) {
                throw new AssertionError("seed %d: %s".formatted(seed, geometry), e);
            }
        }
        System.out.printf("QedCrashTest: %d histories, %d states%n", histories, judged);
        assertTrue(judged > 30L * histories, "hardly any states");
    }

    private void checkCrashes(Geometry geometry, long seed) throws Exception {
        Random random = new Random(seed);
        RecordingDevice disk = new RecordingDevice(geometry.made());
        GuestHistory guest = new GuestHistory(geometry.contents());
        QedDevice device = QedDevice.open(new Gate(disk), geometry.below(), false);
        Gate gate = new Gate(device);
        BlockDeviceContract.runAll(
                WRITERS, writer -> write(geometry, gate, guest, disk, new Random(seed + writer), writer));
        guest.check(0, DiskModel.read(gate, 0, geometry.size()));
        if (random.nextBoolean()) {
            device.close();
        }
        new CrashStates(disk).verifyEach(random, STATES_MAX, state -> verify(geometry, state, guest));
    }

    /// Each writer uses its own stripes, so writers share clusters but not sectors.
    private static void write(
            Geometry geometry, Gate gate, GuestHistory guest, RecordingDevice clock, Random random, int writer)
            throws BlockException {
        for (int step = 3 + random.nextInt(20); step > 0; step--) {
            int position = random.nextInt(geometry.size() - STRIPE_BYTES * WRITERS);
            int from = (position / STRIPE_BYTES / WRITERS * WRITERS + writer) * STRIPE_BYTES;
            int offset = from + random.nextInt(3) * SECTOR_BYTES;
            int length = from + STRIPE_BYTES - offset;
            long began = clock.tick();
            switch (random.nextInt(5)) {
                case 0 -> {
                    gate.flush();
                    guest.flushed(began, clock.tick());
                }
                case 1 -> {
                    gate.zero(offset, length, WriteFlag.UNMAP);
                    guest.changed(began, clock.tick(), offset, new byte[length], false);
                }
                default -> {
                    byte[] bytes = BlockDeviceContract.randomBytes(random, length);
                    boolean fua = random.nextInt(5) == 0;
                    ByteBuffer source = ByteBuffer.wrap(bytes);
                    if (fua || !gate.writeNow(offset, source)) {
                        gate.write(offset, source, fua ? WriteFlag.DURABLE : WriteFlag.NONE);
                    }
                    guest.changed(began, clock.tick(), offset, bytes, fua);
                }
            }
        }
    }

    private void verify(Geometry geometry, State state, GuestHistory guest) throws Exception {
        Gate file = new Gate(new RecordingDevice(state.contents()));
        CheckResult found = QedChecker.check(file, Repair.NONE, _ -> {});
        assertEquals(0, found.corruptions(), state.choice());
        QedDevice device = QedDevice.open(file, geometry.below(), false);
        guest.checkCrashed(state.instant(), DiskModel.read(device, 0, geometry.size()));
        device.close();
        if (judged++ % QEMU_EVERY == 0) {
            Path image = directory.resolve("image.qed");
            Files.write(image, state.contents());
            Files.write(directory.resolve("base.raw"), geometry.backing());
            Host.run("qemu-io", "-f", "qed", "-c", "read -q 0 512", image.toString());
            Host.Outcome check = Host.outcome("qemu-img", "check", "-r", "all", image.toString());
            assertTrue(check.status() == 0 || check.status() == 3, check.output());
        }
    }
}
