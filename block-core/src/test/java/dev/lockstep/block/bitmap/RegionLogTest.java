package dev.lockstep.block.bitmap;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.io.IOException;
import java.nio.file.Path;
import java.util.UUID;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

@SuppressWarnings("deprecation") // tests the released class
class RegionLogTest {
    private static final long REGION = RegionLog.REGION_BYTES;

    @Test
    void marks_and_the_baseline_survive_a_reopen(@TempDir Path directory) throws IOException {
        Path path = directory.resolve("disk.regions");
        UUID generation = new UUID(1, 2);
        try (RegionLog log = RegionLog.open(path, 4 * REGION)) {
            log.settle(generation);
            assertFalse(log.markNow(2 * REGION, 1));
            log.mark(REGION, 2 * REGION);
            assertFalse(log.rests(1));
            assertTrue(log.rests(1));
            log.clear(1);
            log.flush();
        }
        try (RegionLog log = RegionLog.open(path, 4 * REGION)) {
            assertEquals(generation, log.baseline());
            assertEquals(2, log.nextMarked(0));
            assertEquals(log.regions(), log.nextMarked(3));
            log.rebase(new UUID(3, 4));
            assertEquals(0, log.nextMarked(0));
            log.disown();
            assertEquals(RegionLog.NOTHING, log.baseline());
        }
    }
}
