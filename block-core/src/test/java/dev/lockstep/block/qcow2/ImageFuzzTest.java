package dev.lockstep.block.qcow2;

import dev.lockstep.block.Fuzzing;
import dev.lockstep.block.Slow;
import org.junit.jupiter.api.Test;

@Slow
class ImageFuzzTest {
    @Test
    void fuzzed_images_are_handled_safely() throws Exception {
        Fuzzing.run("dev.lockstep.block.qcow2.ImageFuzz", "dev.lockstep.block.qcow2.**", 8192, 30);
    }
}
