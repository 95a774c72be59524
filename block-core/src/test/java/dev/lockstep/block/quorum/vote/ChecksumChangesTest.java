package dev.lockstep.block.quorum.vote;

import static dev.lockstep.block.quorum.vote.ChecksumTable.PAGE_BLOCKS;
import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.RangeSet;
import dev.lockstep.block.Seeds;
import java.util.Arrays;
import java.util.Random;
import org.junit.jupiter.api.Test;

class ChecksumChangesTest {
    private static final int PAGES = 40;

    private final ChecksumChanges changes = new ChecksumChanges();
    private final int[][] stored = new int[PAGES][PAGE_BLOCKS];
    private final RangeSet unwritten = new RangeSet();

    @Test
    void the_stored_pages_with_the_changes_match_an_array() {
        Random random = new Random(Seeds.get());
        int[][] expected = new int[PAGES][PAGE_BLOCKS];
        for (int step = 0; step < 1500; step++) {
            int page = random.nextInt(PAGES);
            int end = page + 1 + random.nextInt(PAGES - page);
            // The first steps fill the lists, so that overwritten changes are dropped.
            switch (step < 500 ? -1 : random.nextInt(20)) {
                case 0 -> {
                    changes.zero(page, end);
                    Arrays.stream(expected, page, end).forEach(it -> Arrays.fill(it, 0));
                    unwritten.add(page, end);
                }
                case 1 -> store(changes.take(page, 1 + random.nextInt(PAGES)));
                default -> {
                    int index = random.nextInt(PAGE_BLOCKS);
                    int[] written =
                            random.ints(1 + random.nextInt(PAGE_BLOCKS - index)).toArray();
                    changes.put(page, index, written, 0, written.length);
                    System.arraycopy(written, 0, expected[page], index, written.length);
                    unwritten.add(page, page + 1);
                }
            }
            int checked = random.nextInt(PAGES);
            int[] present = stored[checked].clone();
            changes.applyTo(checked, present);
            assertArrayEquals(expected[checked], present);
            assertEquals(
                    unwritten.within(page, end).runs(),
                    changes.changedPages(page, end).runs());
        }
        store(changes.take(0, PAGES));
        assertArrayEquals(expected, stored);
        assertTrue(changes.isEmpty());
        assertEquals(0, changes.bytes());
    }

    private void store(ChecksumChanges batch) {
        RangeSet pages = batch.zeroed.within(0, PAGES);
        Arrays.stream(batch.pages()).forEach(it -> pages.add(it, it + 1));
        for (int page = 0; page < PAGES; page++) {
            if (pages.intersects(page, page + 1)) {
                batch.applyTo(page, stored[page]);
            }
        }
        // A page that became zero may have later changes, which stay.
        unwritten.removeAll(pages);
        Arrays.stream(changes.pages()).forEach(it -> unwritten.add(it, it + 1));
    }

    @Test
    void a_change_in_each_page_of_a_tebibyte_takes_little_memory() {
        for (long page = 0; page < (1L << 40) / ChecksumTable.REGION_BYTES; page++) {
            changes.put(page, 0, new int[] {1}, 0, 1);
        }
        assertTrue(changes.bytes() < 4 << 20, () -> changes.bytes() + " bytes");
    }
}
