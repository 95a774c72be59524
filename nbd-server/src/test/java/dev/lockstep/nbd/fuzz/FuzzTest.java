package dev.lockstep.nbd.fuzz;

import dev.lockstep.block.Fuzzing;
import dev.lockstep.block.Slow;
import org.junit.jupiter.api.Order;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;

@Slow
@Order(1)
class FuzzTest {
    @ParameterizedTest
    @CsvSource({
        "dev.lockstep.nbd.CodecFuzz, 20000",
        "dev.lockstep.nbd.server.ServerFuzz, 100",
        "dev.lockstep.nbd.client.ClientFuzz, 40"
    })
    void fuzzing_finds_no_failure(String target, int runs) throws Exception {
        Fuzzing.run(target, "dev.lockstep.nbd.**", 2048, runs);
    }
}
