package dev.lockstep.block.journal;

import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.Seeds;
import java.util.ArrayList;
import java.util.List;
import java.util.Random;
import org.junit.jupiter.api.Test;

class SegmentSummaryTest {
    private static final long CLUSTERS = 1L << 24;

    private final Random random = new Random(Seeds.next("PlacesTest"));

    private SavedRun run(int longest) {
        long key = SavedRun.key(random.nextInt(3), random.nextLong(CLUSTERS));
        return new SavedRun(key, 1 + random.nextInt(longest), 0);
    }

    @Test
    void the_summary_matches_every_part_of_a_run() {
        for (int longest : new int[] {1, 300, 1 << 20}) {
            SegmentSummary summary = new SegmentSummary();
            List<SavedRun> runs = new ArrayList<>();
            for (int count = 0; count < 100; count++) {
                runs.add(run(longest));
                summary.add(runs.getLast());
            }
            for (SavedRun run : runs) {
                long inside = run.key() + random.nextInt(run.count());
                assertTrue(summary.mayHave(inside, inside + 1));
                assertTrue(summary.mayHave(inside - random.nextInt(2000), inside + 1));
                assertTrue(summary.mayHave(inside, inside + 1 + random.nextLong(CLUSTERS)));
            }
        }
    }

    @Test
    void false_positives_are_rare() {
        SegmentSummary summary = new SegmentSummary();
        for (int count = 0; count < 100; count++) {
            summary.add(run(1));
        }
        int useless = 0;
        for (int count = 0; count < 1000; count++) {
            long key = run(1).key();
            useless += summary.mayHave(key, key + 1) ? 1 : 0;
        }
        assertTrue(useless < 200, "of 1000: " + useless);
    }
}
