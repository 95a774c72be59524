package dev.lockstep.repagent.agent;

import static org.junit.jupiter.api.Assertions.assertArrayEquals;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockDeviceContract;
import dev.lockstep.block.DiskModel;
import dev.lockstep.block.MemoryTempDir;
import dev.lockstep.block.Slow;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.memory.MemoryDevice;
import java.nio.file.Path;
import org.junit.jupiter.api.AutoClose;
import org.junit.jupiter.api.io.TempDir;

/// Runs the contract of devices on a protected disk, whose replica must then be equal.
@Slow
class AgentContractTest extends BlockDeviceContract {
    @TempDir(factory = MemoryTempDir.class)
    Path directory;

    @AutoClose
    private AgentFixture machine;

    @Override
    protected BlockDevice create(byte[] contents) throws Exception {
        Gate disk = new Gate(new MemoryDevice(contents.length));
        fill(disk, contents);
        machine = new AgentFixture(directory, disk);
        return machine.guest;
    }

    @Override
    protected void checkHealth(BlockDevice device) throws Exception {
        assertArrayEquals(DiskModel.read(device, 0, size()), machine.replica());
    }
}
