package dev.lockstep.it.combination;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.NeedsRoot;
import dev.lockstep.block.Rounds;
import dev.lockstep.block.Seeds;
import dev.lockstep.block.Slow;
import java.util.List;
import java.util.Random;
import java.util.Set;
import java.util.concurrent.TimeUnit;
import java.util.stream.Collectors;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;

/// Every view of a disk has the right data, in every combination.
///
/// A *case* has one value of each [Dimension], and [Rule] lists the combinations that cannot occur. A run consists of a
/// *cover*, whose cases contain every possible pair of values, and of random samples. `it/target/combinations-*` lists
/// the cases, and has the commands, requests and log of each failed one.
///
/// - `-Dlockstep.case=DIMENSION=VALUE,...` runs only samples with these values. With all values and the seed, as a
///   failure prints them, it repeats one case.
/// - `-Dlockstep.cover=N` runs N cases of the cover, after the first `-Dlockstep.skip=M`.
/// - `-Dlockstep.samples=N` sets the number of samples, and `-Dlockstep.proof.seconds=N` their minimum duration.
/// - `-Dlockstep.step=N` sets the step, such as a sync or a rename, before which a command of `lockstep disk` is
///   killed. [DiskStepsIT] visits every step.
class CombinationsIT {
    @Test
    @NeedsRoot
    @Timeout(value = 1, unit = TimeUnit.DAYS) // each case has its own limit
    void every_view_has_the_right_data() throws Exception {
        Generator generator = new Generator(Seeds.get());
        String selection = System.getProperty("lockstep.case", "");
        Case given = selection.isEmpty() ? Case.EMPTY : Case.parse(selection);
        CaseRunner runner = new CaseRunner();
        if (selection.isEmpty()) {
            for (Case chosen : generator.cover().stream()
                    .skip(Long.getLong("lockstep.skip", 0))
                    .limit(Long.getLong("lockstep.cover", Long.MAX_VALUE))
                    .toList()) {
                runner.run(chosen, null);
            }
        }
        int samples = Rounds.of("lockstep.samples", given.open().isEmpty() ? 1 : 50);
        long end = System.nanoTime() + TimeUnit.SECONDS.toNanos(Long.getLong("lockstep.proof.seconds", 0));
        for (int i = 0; i < samples || System.nanoTime() < end; i++) {
            runner.run(generator.sample(given), null);
        }
        runner.assertAllPassed();
        if (selection.isEmpty()) {
            runner.assertFaultsOccurred();
        }
    }

    @Test
    @NeedsRoot
    void each_listed_refusal_occurs() throws Exception {
        Generator generator = new Generator(Seeds.get());
        CaseRunner runner = new CaseRunner();
        for (Rule rule : Rule.ALL) {
            if (rule.isRefusal()) {
                runner.run(generator.refusedBy(rule), rule);
            }
        }
        runner.assertAllPassed();
    }

    /// Finds the possible pairs without the generator's search, by a random walk through the allowed cases.
    @Test
    @Slow
    void the_cover_has_every_value_and_every_possible_pair() {
        List<Case> cover = new Generator(Seeds.get()).cover();
        assertTrue(cover.stream().allMatch(it -> it.open().isEmpty() && Rule.allows(it)));
        Set<Case> covered = cover.stream().flatMap(it -> it.pairs().stream()).collect(Collectors.toSet());
        Random random = Seeds.scrambled(Seeds.get());
        List<Dimension> dimensions = List.of(Dimension.values());
        for (Dimension dimension : dimensions) {
            assertEquals(
                    Set.copyOf(dimension.choices()),
                    cover.stream().map(it -> it.get(dimension)).collect(Collectors.toSet()));
        }
        for (Case start : cover) {
            Case current = start;
            for (int i = 0; i < 500; i++) {
                Dimension dimension = dimensions.get(random.nextInt(dimensions.size()));
                String value = dimension
                        .choices()
                        .get(random.nextInt(dimension.choices().size()));
                if (Rule.allows(current.with(dimension, value))) {
                    current = current.with(dimension, value);
                    current.pairsWith(dimension, value).forEach(it -> assertTrue(covered.contains(it), it::toString));
                }
            }
        }
    }
}
