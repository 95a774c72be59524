package dev.lockstep.block.file;

import static org.junit.jupiter.api.Assertions.assertEquals;

import dev.lockstep.block.Seeds;
import java.util.BitSet;
import java.util.Random;
import org.junit.jupiter.api.Test;

class UnsyncedRangesTest {
    private static final long UNIT_BYTES = 64 << 10;
    private static final int UNITS = 1 << 17;

    private final UnsyncedRanges ranges = new UnsyncedRanges();
    private final Random random = new Random(Seeds.get());

    @Test
    void a_failed_sync_loses_the_units_that_were_written_since_the_last_one() {
        write(new BitSet());
        var _ = ranges.beginSync();
        BitSet lost = new BitSet();
        write(lost);
        var covered = ranges.beginSync();
        write(lost);
        ranges.syncFailed(covered);
        for (int unit = 0; unit < UNITS; unit++) {
            assertEquals(lost.get(unit), ranges.mayBeLost(unit * UNIT_BYTES, UNIT_BYTES));
        }
    }

    private void write(BitSet written) {
        for (int i = 0; i < 20; i++) {
            int count = 1 + random.nextInt(3000);
            int first = random.nextInt(UNITS - count);
            ranges.add(first * UNIT_BYTES, count * UNIT_BYTES);
            written.set(first, first + count);
        }
    }
}
