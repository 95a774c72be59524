package dev.lockstep.it.pair;

import dev.lockstep.block.NeedsPeers;
import dev.lockstep.block.Rounds;
import dev.lockstep.block.Seeds;
import java.nio.file.Path;
import java.util.stream.LongStream;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.api.parallel.Execution;
import org.junit.jupiter.api.parallel.ExecutionMode;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.MethodSource;

/// Runs random histories on a real pair.
///
/// `-Dlockstep.seed=N` sets the first seed; `-Dlockstep.rounds=N` sets the number of histories.
@Execution(ExecutionMode.CONCURRENT)
@NeedsPeers
class PairHistoryIT {
    private static final int ROUNDS = Rounds.of(PairHistory.Ending.values().length);
    private static final long SEED = Seeds.get();

    @TempDir
    Path directory;

    static LongStream seeds() {
        return LongStream.range(SEED, SEED + ROUNDS);
    }

    @ParameterizedTest
    @MethodSource("seeds")
    void the_surviving_node_has_the_guaranteed_data_after_any_history(long seed) throws Exception {
        PairHistory.Ending[] endings = PairHistory.Ending.values();
        PairHistory.Ending ending = endings[Math.floorMod(seed, endings.length)];
        System.out.printf("history: -Dlockstep.seed=%d -Dlockstep.rounds=1 %s%n", seed, ending);
        try (PairHistory history = new PairHistory(directory, Seeds.scrambled(seed), ending)) {
            try {
                history.play(ending);
            } catch (AssertionError e) {
                throw new AssertionError("seed %d, %s\n%s".formatted(seed, ending, history), e);
            }
        }
    }
}
