package dev.lockstep.block.luks;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockDeviceContract;
import dev.lockstep.block.Slow;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.memory.MemoryDevice;
import java.nio.ByteBuffer;
import java.time.Duration;

@Slow
class LuksContractTest extends BlockDeviceContract {
    private static final byte[] PASSWORD = {1, 2, 3};

    private Gate file = new Gate(new MemoryDevice(0));

    @Override
    protected BlockDevice create(byte[] contents) throws Exception {
        file = new Gate(new MemoryDevice(LuksVolume.OVERHEAD_BYTES + contents.length));
        LuksVolume _ = LuksVolume.create(file, 0, new LuksLock(ByteBuffer.wrap(PASSWORD), Duration.ofMillis(1)));
        LuksDevice device = LuksDevice.open(file, PASSWORD);
        new Gate(device).write(0, ByteBuffer.wrap(contents), WriteFlag.NONE);
        return device;
    }

    @Override
    protected BlockDevice reopen(BlockDevice device) throws Exception {
        return LuksDevice.open(file, PASSWORD);
    }
}
