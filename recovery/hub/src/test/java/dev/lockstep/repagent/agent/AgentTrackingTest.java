package dev.lockstep.repagent.agent;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.DiskModel;
import dev.lockstep.block.MemoryTempDir;
import dev.lockstep.block.Slow;
import dev.lockstep.block.TrackerContract;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.graph.Gate;
import java.nio.ByteBuffer;
import java.nio.file.Path;
import java.util.Arrays;
import org.junit.jupiter.api.AutoClose;
import org.junit.jupiter.api.io.TempDir;

@Slow
class AgentTrackingTest extends TrackerContract {
    @TempDir(factory = MemoryTempDir.class)
    Path directory;

    @AutoClose
    private AgentFixture machine;

    @Override
    protected BlockDevice track(Gate disk) throws Exception {
        machine = new AgentFixture(directory, disk);
        // This marks the region in the write-intent bitmap.
        machine.guest.write(0, ByteBuffer.wrap(DiskModel.read(disk, 0, LENGTH)), WriteFlag.NONE);
        return machine.guest;
    }

    @Override
    protected boolean isTracked() throws Exception {
        return Arrays.equals(machine.replica(), OFFSET, OFFSET + LENGTH, new byte[LENGTH], 0, LENGTH);
    }
}
