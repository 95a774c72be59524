package dev.lockstep.block;

import dev.lockstep.block.graph.Gate;
import java.util.Random;
import org.junit.jupiter.api.Test;

/// Contract tests for a block device whose test can simulate a power failure.
public abstract class CrashSafeDeviceContract extends BlockDeviceContract {
    /// Simulates a power failure and reopens the device.
    protected abstract BlockDevice crash(BlockDevice device, Random random) throws Exception;

    @Test
    void after_a_crash_every_byte_has_its_flushed_value_or_a_later_one() throws Exception {
        long seed = Seeds.next(getClass().getSimpleName());
        Random random = new Random(seed);
        byte[] contents = randomContents(random);
        Gate gate = open(contents);
        gate.flush();
        DiskModel model = new DiskModel(contents);
        for (int round = 0; round < 5; round++) {
            for (int step = random.nextInt(operations() / 5); step >= 0; step--) {
                randomOperation(random, gate, model);
            }
            BlockDevice survivor = crash(gate.device(), random);
            opened = survivor;
            gate = new Gate(survivor);
            checkHealth(survivor);
            model.adoptCrashed(DiskModel.read(survivor, 0, size()));
        }
    }
}
