package dev.lockstep.block.intent;

import static org.junit.jupiter.api.Assertions.assertEquals;

import org.junit.jupiter.api.Test;

class MarkWidthTest {
    private static final long MILLI = 1_000_000;

    /// Returns the width after 1000 marks that each take `waitMillis`, with `gapMillis` before the next.
    private static long widthAfter(long diskRegions, long waitMillis, long gapMillis, long idleMillis) {
        MarkWidth width = new MarkWidth(diskRegions, 0);
        long now = 0;
        for (int mark = 0; mark < 1000; mark++) {
            width.waited(now, now + waitMillis * MILLI);
            now += (waitMillis + gapMillis) * MILLI;
        }
        return width.regions(now + idleMillis * MILLI);
    }

    @Test
    void marks_widen_only_while_writers_keep_waiting_for_them() {
        assertEquals(256, widthAfter(25_600, 1, 0, 0));
        assertEquals(1, widthAfter(25_600, 1, 0, 3000), "after an idle period");
        assertEquals(1, widthAfter(25_600, 1, 20, 0), "occasional writes");
        assertEquals(1, widthAfter(25_600, 500, 100, 0), "few slow syncs");
        assertEquals(4, widthAfter(256, 1, 0, 0), "a small disk");
    }
}
