package dev.lockstep.cluster.simulation.history;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.Rounds;
import dev.lockstep.block.Seeds;
import dev.lockstep.block.Slow;
import dev.lockstep.cluster.simulation.history.HistoryProcess.Outcome;
import java.util.List;
import java.util.Set;
import java.util.concurrent.TimeUnit;
import java.util.stream.Collectors;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;

/// Runs random histories of the real cluster services. `docs/design/simulation.md` explains how to repeat one.
@Slow
class ClusterSimulationTest {
    /// The first history of seed 1 is history 1. Each batch of `it/durations.txt` has other histories.
    static final long FIRST = 1 + (Seeds.get() - 1) * 1_000_000 + (Long.getLong("lockstep.batch", 1) - 1) * 100_000;

    /// The rarest move succeeds in about 2 % of the histories, so a smaller batch may lack it by chance.
    private static final int HISTORIES_FOR_ALL_MOVES = 1000;

    private static final int HISTORIES_FOR_ALL_RECOVERIES = 200;

    private static void assertAllPass(List<Outcome> outcomes) {
        assertEquals(
                "",
                outcomes.stream()
                        .map(Outcome::failure)
                        .filter(it -> !it.isEmpty())
                        .collect(Collectors.joining("\n")),
                "The traces are in cluster/service/target/histories. Repeat one with -Dlockstep.history=SEED");
    }

    @Test
    void a_seed_repeats_its_history_in_another_jvm_and_after_other_histories() throws Exception {
        Long chosen = Long.getLong("lockstep.history");
        long last = chosen == null ? FIRST + 1 : chosen;
        List<Outcome> outcomes = HistoryProcess.run(chosen == null ? FIRST : last, chosen == null ? 2 : 1);
        assertAllPass(outcomes);
        assertEquals(List.of(outcomes.getLast()), HistoryProcess.run(last, 1));
    }

    @Test
    @Timeout(value = 6, unit = TimeUnit.HOURS)
    void random_histories_keep_the_invariants() throws Exception {
        List<Outcome> outcomes = HistoryProcess.runInParallel(FIRST, Rounds.of("lockstep.clusterHistories", 200));
        assertAllPass(outcomes);
        if (outcomes.size() < HISTORIES_FOR_ALL_RECOVERIES) {
            return;
        }
        assertTrue(
                outcomes.stream().filter(it -> it.moves().contains("restore")).count() >= outcomes.size() / 8,
                "Too few restores succeed");
        String required = outcomes.size() < HISTORIES_FOR_ALL_MOVES ? CrashMoves.PREFIX : "";
        Set<String> moves = outcomes.stream().flatMap(it -> it.moves().stream()).collect(Collectors.toSet());
        assertEquals(
                List.of(),
                moves.stream()
                        .filter(it -> it.startsWith("-" + required) && !moves.contains(it.substring(1)))
                        .toList(),
                "These moves never succeed");
    }
}
