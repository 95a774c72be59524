package dev.lockstep.block.job;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.TrackerContract;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.filter.FilterDevice;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.memory.MemoryDevice;
import java.nio.ByteBuffer;
import org.junit.jupiter.api.Test;

class MirrorFilterTest extends TrackerContract {
    private MirrorFilter tracker;

    @Override
    protected BlockDevice track(Gate disk) {
        tracker = new MirrorFilter(disk, LENGTH);
        return tracker;
    }

    @Override
    protected boolean isTracked() {
        return tracker.dirty().take().get(OFFSET / LENGTH);
    }

    @Test
    void a_write_blocking_write_is_not_acknowledged_on_the_fast_path_unless_the_target_has_it() throws Exception {
        MemoryDevice target = new MemoryDevice(1 << 20);
        MirrorFilter filter = new MirrorFilter(new Gate(new MemoryDevice(1 << 20)), 4096);
        filter.writeTo(
                new Gate(new FilterDevice(target) {
                    @Override
                    public boolean writeNow(long offset, ByteBuffer source) {
                        return false;
                    }
                }),
                4096,
                false,
                false);
        filter.endCopy();
        ByteBuffer data = ByteBuffer.allocate(512).put(0, (byte) 7);

        assertFalse(filter.writeNow(0, data));
        filter.write(0, data, WriteFlag.NONE);

        ByteBuffer copied = ByteBuffer.allocate(512);
        target.read(0, copied);
        assertEquals(7, copied.get(0));
    }
}
