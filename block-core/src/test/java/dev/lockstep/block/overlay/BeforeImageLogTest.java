package dev.lockstep.block.overlay;

import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.BlockDeviceContract;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.DiskModel;
import dev.lockstep.block.Rounds;
import dev.lockstep.block.Seeds;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.crash.CrashStates;
import dev.lockstep.block.crash.RecordingDevice;
import dev.lockstep.block.file.CacheMode;
import dev.lockstep.block.file.FileDevice;
import dev.lockstep.block.file.FileOptions;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.memory.MemoryDevice;
import java.nio.ByteBuffer;
import java.nio.file.Path;
import java.util.Arrays;
import java.util.Random;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

class BeforeImageLogTest {
    private static final int BLOCK = LogFile.BLOCK_BYTES;

    private final Random random = new Random(Seeds.get());

    @TempDir
    Path directory;

    private FileDevice file(String name, long size) throws BlockException {
        return FileDevice.create(FileOptions.of(directory.resolve(name)).with(CacheMode.UNSAFE), size);
    }

    private static BeforeImageLog open(Gate disk, Gate store) throws BlockException {
        return BeforeImageLog.openDurable(disk, store, ByteBudget.unlimited());
    }

    private void overwrite(BeforeImages log, Gate disk, int offset, int length) throws BlockException {
        boolean erasing = random.nextInt(4) == 0;
        if (erasing || !log.saveNow(offset, length)) {
            log.save(offset, length, erasing);
        }
        log.flush();
        byte[] bytes = erasing ? new byte[length] : BlockDeviceContract.randomBytes(random, length);
        disk.write(offset, ByteBuffer.wrap(bytes), WriteFlag.NONE);
    }

    @Test
    void it_shows_the_checkpoint_through_overwrites_drops_and_restarts() throws Exception {
        int size = 1500 * BLOCK + 512;
        try (FileDevice diskFile = file("disk", size);
                FileDevice logFile = file("log", 0)) {
            Gate disk = new Gate(diskFile);
            Gate store = new Gate(logFile);
            for (int part = 0; part < 30; part++) {
                byte[] data = BlockDeviceContract.randomBytes(random, 1 + random.nextInt(40 * BLOCK));
                disk.write(random.nextInt(size - data.length), ByteBuffer.wrap(data), WriteFlag.NONE);
            }
            for (int checkpoint = 0; checkpoint < Rounds.of(3); checkpoint++) {
                byte[] expected = DiskModel.read(disk, 0, size);
                BeforeImageLog log = BeforeImageLog.createDurable(disk, store, ByteBudget.unlimited());
                for (int step = 1; step <= 400; step++) {
                    int offset = step == 1 ? size - 1 : random.nextInt(size);
                    int most = step % 40 == 0 ? 200 * BLOCK : 2 * BLOCK;
                    overwrite(log, disk, offset, 1 + random.nextInt(Math.min(most, size - offset)));
                    log = step % 150 == 0 ? open(disk, store) : log;
                }
                assertArrayEquals(expected, DiskModel.read(log, 0, size));
                for (int step = 0; step < 200; step++) {
                    int offset = random.nextInt(1490) * BLOCK;
                    int length = (1 + random.nextInt(10)) * BLOCK;
                    assertArrayEquals(
                            Arrays.copyOfRange(expected, offset + 7, offset + length),
                            DiskModel.read(log, offset + 7, length - 7));
                    System.arraycopy(DiskModel.read(disk, offset, length), 0, expected, offset, length);
                    log.drop(offset, length);
                }
                log.flush();
                assertArrayEquals(expected, DiskModel.read(open(disk, store), 0, size));
            }
        }
    }

    @Test
    void two_power_failures_in_a_row_leave_the_checkpoint() throws Exception {
        int size = 24 * BLOCK;
        byte[] checkpoint = BlockDeviceContract.randomBytes(random, size);
        RecordingDevice empty = new RecordingDevice(new byte[0]);
        BeforeImageLog.createDurable(new Gate(new MemoryDevice(size)), new Gate(empty), ByteBudget.unlimited());
        crashWhileWriting(checkpoint, checkpoint, empty.contents(), 2);
    }

    private void crashWhileWriting(byte[] checkpoint, byte[] diskBytes, byte[] logBytes, int crashes) throws Exception {
        RecordingDevice disk = new RecordingDevice(diskBytes);
        RecordingDevice store = disk.beside(logBytes);
        BeforeImageLog log = open(new Gate(disk), new Gate(store));
        assertArrayEquals(checkpoint, DiskModel.read(log, 0, checkpoint.length));
        if (crashes > 0) {
            for (int step = 0; step < 3; step++) {
                overwrite(log, new Gate(disk), random.nextInt(20 * BLOCK), 1 + random.nextInt(4 * BLOCK));
            }
            new CrashStates(disk, store)
                    .verifyEach(
                            random,
                            4,
                            state -> crashWhileWriting(
                                    checkpoint,
                                    state.files().get(0),
                                    state.files().get(1),
                                    crashes - 1));
        }
    }

    @Test
    void corruption_anywhere_yields_an_error_or_correct_data() throws Exception {
        int size = 6 * BLOCK;
        byte[] checkpoint = BlockDeviceContract.randomBytes(random, size);
        Gate disk = new Gate(new RecordingDevice(checkpoint));
        RecordingDevice store = new RecordingDevice(new byte[0]);
        BeforeImageLog log = BeforeImageLog.createDurable(disk, new Gate(store), ByteBudget.unlimited());
        overwrite(log, disk, 0, 3 * BLOCK);
        overwrite(log, disk, 3 * BLOCK, 3 * BLOCK);
        byte[] intact = store.contents();
        for (int at = 0; at < 8 * BLOCK; at += at % BLOCK < 256 && at < 2 * BLOCK ? 1 : 256) {
            byte[] flipped = intact.clone();
            flipped[at] ^= 1;
            boolean matters = at < 76 || (at >= BLOCK && at < BLOCK + 6 * 32) || at >= 2 * BLOCK;
            assertEquals(matters, isRejected(disk, flipped, checkpoint), "bit flip at " + at);
        }
        for (int blocks = 0; blocks < 8; blocks++) {
            assertTrue(isRejected(disk, Arrays.copyOf(intact, blocks * BLOCK), checkpoint), "truncated to " + blocks);
        }
    }

    private static boolean isRejected(Gate disk, byte[] logBytes, byte[] checkpoint) {
        try {
            BeforeImageLog log = open(disk, new Gate(new RecordingDevice(logBytes)));
            assertArrayEquals(checkpoint, DiskModel.read(log, 0, checkpoint.length));
            return false;
        } catch (BlockException _) {
            return true;
        }
    }

    @Test
    void holes_take_no_space_and_a_small_write_saves_one_block() throws Exception {
        try (FileDevice diskFile = file("disk", 1L << 40);
                FileDevice logFile = file("log", 0)) {
            Gate disk = new Gate(diskFile);
            disk.write(0, ByteBuffer.wrap(BlockDeviceContract.randomBytes(random, 16 * BLOCK)), WriteFlag.NONE);
            ByteBudget budget = new ByteBudget(4 * BLOCK, () -> {});
            BeforeImageLog log = BeforeImageLog.createDurable(disk, new Gate(logFile), budget);
            log.save(BLOCK, BLOCK, false);
            assertEquals(BLOCK, log.usedBytes());
            assertFalse(log.isSynced());
            log.save(1 << 20, (1L << 40) - (1 << 20), true);
            log.flush();
            assertTrue(log.isSynced());
            assertEquals(2 * BLOCK, budget.used());
            assertTrue(logFile.allocatedBytes() <= 8 * BLOCK, () -> logFile.allocatedBytes() + " bytes");
            assertEquals(
                    Kind.NO_SPACE,
                    assertThrows(BlockException.class, () -> log.save(0, 16 * BLOCK, true))
                            .kind());
        }
    }
}
