package dev.lockstep.block.luks;

import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.DiskModel;
import dev.lockstep.block.file.FileDevice;
import dev.lockstep.block.filter.fault.Fault;
import dev.lockstep.block.filter.fault.Fault.Operation;
import dev.lockstep.block.filter.fault.FaultDevice;
import dev.lockstep.block.graph.Gate;
import java.nio.ByteBuffer;
import java.time.Duration;
import org.junit.jupiter.api.Test;

class LuksDeviceTest {
    private static final byte[] PASSWORD = {1, 2, 3};
    private static final int GROWN_BYTES = 64 << 10;

    @Test
    void a_grown_range_reads_as_zeroes_after_a_larger_grow_ran_out_of_space() throws Exception {
        try (FileDevice memory = FileDevice.inMemory("luks", LuksVolume.OVERHEAD_BYTES)) {
            FaultDevice file = new FaultDevice(new Gate(memory));
            LuksVolume _ =
                    LuksVolume.create(new Gate(file), 0, new LuksLock(ByteBuffer.wrap(PASSWORD), Duration.ofMillis(1)));
            Gate disk = new Gate(LuksDevice.open(new Gate(file), PASSWORD));
            FaultDevice.Rule full = file.add(Fault.error(Kind.NO_SPACE).on(Operation.WRITE));
            BlockException failure = assertThrows(BlockException.class, () -> disk.grow(1 << 20));
            assertEquals(Kind.NO_SPACE, failure.kind());
            full.remove();
            disk.grow(GROWN_BYTES);
            assertArrayEquals(new byte[GROWN_BYTES], DiskModel.read(disk, 0, GROWN_BYTES));
        }
    }

    @Test
    void a_resize_that_runs_out_of_space_keeps_the_size() throws Exception {
        try (FileDevice memory = FileDevice.inMemory("luks", LuksVolume.OVERHEAD_BYTES)) {
            FaultDevice file = new FaultDevice(new Gate(memory));
            LuksVolume _ =
                    LuksVolume.create(new Gate(file), 0, new LuksLock(ByteBuffer.wrap(PASSWORD), Duration.ofMillis(1)));
            Gate disk = new Gate(LuksDevice.open(new Gate(file), PASSWORD));
            disk.resize(GROWN_BYTES);
            FaultDevice.Rule _ = file.add(Fault.error(Kind.NO_SPACE).on(Operation.WRITE));
            assertThrows(BlockException.class, () -> disk.resize(1 << 20));
            assertEquals(GROWN_BYTES, LuksDevice.open(new Gate(file), PASSWORD).size());
        }
    }
}
