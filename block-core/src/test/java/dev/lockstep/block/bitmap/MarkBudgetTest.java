package dev.lockstep.block.bitmap;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.BlockException;
import java.util.stream.Stream;
import org.junit.jupiter.api.Test;

class MarkBudgetTest {
    @Test
    void scattered_writes_invalidate_the_largest_idle_bitmap_and_stay_within_the_limit() throws BlockException {
        long size = 8L << 30;
        DirtyBitmap idle = DirtyBitmap.fresh("idle", 9, size, false);
        DirtyBitmap busy = DirtyBitmap.fresh("busy", 9, size, false);
        DirtyBitmap coarse = DirtyBitmap.fresh("coarse", 20, size, false);
        DirtyBitmap[] all = {busy, idle, coarse};
        busy.use();
        MarkBudget budget = new MarkBudget("disk", 3 << 20);
        for (long offset = 0; offset < size; offset += 32 << 20) {
            budget.reserve(all);
            for (DirtyBitmap each : all) {
                each.mark(offset, 1);
            }
            assertTrue(Stream.of(all).mapToLong(DirtyBitmap::allocatedBytes).sum() <= 3 << 20);
        }
        assertFalse(idle.isConsistent());
        assertEquals(256, busy.bits().count());
        assertEquals(256, coarse.bits().count());
    }
}
