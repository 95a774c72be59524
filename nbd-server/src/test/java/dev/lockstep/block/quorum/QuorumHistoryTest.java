package dev.lockstep.block.quorum;

import static org.junit.jupiter.api.Assertions.assertEquals;

import dev.lockstep.block.MemoryTempDir;
import dev.lockstep.block.Rounds;
import dev.lockstep.block.Seeds;
import dev.lockstep.block.Slow;
import dev.lockstep.block.quorum.QuorumHistory.Variant;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.TreeMap;
import org.jspecify.annotations.Nullable;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

/// Runs [QuorumHistory]s with consecutive seeds. `-Dlockstep.quorumHistories=N` sets their number, so add
/// `-Dlockstep.quorumHistories=1` to the seed of a failed history to repeat it.
///
/// Each move declares whether it permits a failed request, a refused start, `--force` or `--prefer`. Any other fails
/// the history as a false alarm. Two controls plant a refusal and a loss, and each must break its own [Invariant].
class QuorumHistoryTest {
    private static final int CONTROL_HISTORIES_MAX = 100;

    /// @param invariant the name of the violated [Invariant], or that of an unexpected exception
    private record Failure(String invariant, AssertionError report) {}

    private final long seed = Seeds.next("QuorumHistoryTest");

    @TempDir(factory = MemoryTempDir.class)
    private Path directory;

    @Test
    void no_acknowledged_write_is_lost() throws IOException {
        runAll(Rounds.of("lockstep.quorumHistories", Rounds.isSoak() ? 300 : 13), Variant.USUAL);
    }

    @Test
    @Slow
    void no_acknowledged_write_is_lost_when_drives_hang() throws IOException {
        runAll(Rounds.of("lockstep.quorumHistories", Rounds.isSoak() ? 10 : 2), Variant.HANGS);
    }

    @Test
    @Slow
    void a_planted_refusal_is_noticed() throws IOException {
        assertFirstFailure(Invariant.CONSENT, Variant.PLANTED_REFUSAL);
    }

    @Test
    @Slow
    void a_planted_loss_is_noticed() throws IOException {
        assertFirstFailure(Invariant.DATA, Variant.PLANTED_LOSS);
    }

    private void assertFirstFailure(Invariant expected, Variant variant) throws IOException {
        for (long next = seed; next < seed + CONTROL_HISTORIES_MAX; next++) {
            Failure failure = run(next, variant);
            if (failure != null) {
                assertEquals(expected.name(), failure.invariant, failure.report.getMessage());
                return;
            }
        }
        throw new AssertionError("no history notices " + variant);
    }

    /// Fails with the seeds of all failed histories, and the moves of the first for each invariant.
    private void runAll(int histories, Variant variant) throws IOException {
        Map<String, List<Long>> failedSeeds = new TreeMap<>();
        Map<String, AssertionError> reports = new TreeMap<>();
        for (long next = seed; next < seed + histories; next++) {
            Failure failure = run(next, variant);
            if (failure != null) {
                failedSeeds
                        .computeIfAbsent(failure.invariant, _ -> new ArrayList<>())
                        .add(next);
                reports.putIfAbsent(failure.invariant, failure.report);
            }
        }
        if (!failedSeeds.isEmpty()) {
            var summary = new AssertionError("of %d histories, these seeds fail: %s".formatted(histories, failedSeeds));
            reports.values().forEach(summary::addSuppressed);
            throw summary;
        }
    }

    private @Nullable Failure run(long next, Variant variant) throws IOException {
        try (var history = new QuorumHistory(next, Files.createDirectory(directory.resolve("h" + next)), variant)) {
            try {
                history.run();
                return null;
            } catch (IOException | RuntimeException | AssertionError e) {
                return new Failure(
                        e instanceof Invariant.Violation violation
                                ? violation.invariant.name()
                                : e.getClass().getSimpleName(),
                        new AssertionError("%s\nseed %d, %s".formatted(e.getMessage(), next, history.describe()), e));
            }
        }
    }
}
