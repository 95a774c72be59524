package dev.lockstep.block.qcow2.layout;

import dev.lockstep.block.Fuzzing;
import dev.lockstep.block.Slow;
import org.junit.jupiter.api.Test;

@Slow
class LayoutFuzzTest {
    @Test
    void fuzzed_headers_and_tables_are_handled_safely() throws Exception {
        Fuzzing.run("dev.lockstep.block.qcow2.layout.LayoutFuzz", "dev.lockstep.block.qcow2.layout.**", 2048, 50_000);
    }
}
