package dev.lockstep.block.intent;

import static dev.lockstep.block.intent.WriteIntentFile.REGION_BYTES;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.memory.MemoryDevice;
import java.util.UUID;
import org.junit.jupiter.api.Test;

class ReservationPolicyTest {
    private static final long MILLI = 1_000_000;
    private static final int BURST_SYNCS = (int) (ReservationPolicy.BURST_NANOS / MILLI);
    private static final int LARGE = 25_600;
    private static final int ZONE = 256;

    /// A policy with its file and its clock.
    private static final class Disk {
        final long bytes;
        final MemoryDevice device;
        final WriteIntentFile file;
        final ReservationPolicy policy;
        long now;

        Disk(long regions) throws BlockException {
            bytes = regions * REGION_BYTES;
            device = new MemoryDevice(WriteIntentFile.fileBytes(bytes));
            file = WriteIntentFile.open(device, bytes);
            file.settle(new UUID(1, 2));
            policy = new ReservationPolicy(file, 0);
        }

        /// Records syncs, for each of which 32 writers wait, and then a mark of the first region.
        Disk sync(int count, long waitMillis, long gapMillis) {
            for (int sync = 0; sync < count; sync++) {
                for (int writer = 0; writer < 32; writer++) {
                    boolean _ = policy.recordWait(now, now + waitMillis * MILLI);
                }
                now += (waitMillis + gapMillis) * MILLI;
            }
            policy.recordMark(0);
            return this;
        }

        /// Records marks during one second, and returns whether the burst continues.
        boolean markForOneSecond(int count, long region) {
            for (int mark = 0; mark < count; mark++) {
                policy.recordMark(region);
            }
            now += 1000 * MILLI;
            return policy.review(now);
        }

        long storedRegions() throws BlockException {
            file.flush();
            return WriteIntentFile.open(device, bytes).marks().count();
        }
    }

    @Test
    void zones_are_reserved_only_if_writers_keep_waiting() throws BlockException {
        assertEquals(ZONE, new Disk(LARGE).sync(BURST_SYNCS, 1, 0).storedRegions());
        assertEquals(0, new Disk(LARGE).sync(BURST_SYNCS - 1, 1, 0).storedRegions(), "a few writes");
        assertEquals(0, new Disk(LARGE).sync(1000, 1, 20).storedRegions(), "occasional writes");
        assertEquals(0, new Disk(LARGE).sync(1000, 500, 100).storedRegions(), "few slow syncs");
        assertEquals(4, new Disk(256).sync(1000, 1, 0).storedRegions(), "a small disk");
    }

    @Test
    void a_burst_reserves_no_further_zone_once_its_waits_are_rare() throws BlockException {
        Disk disk = new Disk(LARGE).sync(BURST_SYNCS, 1, 0).sync(5, 1, 20);
        assertTrue(disk.markForOneSecond(200, ZONE));
        assertEquals(ZONE, disk.storedRegions());
    }

    @Test
    void a_burst_ends_when_its_zones_save_little() throws BlockException {
        Disk disk = new Disk(LARGE).sync(BURST_SYNCS, 1, 0);
        assertTrue(disk.markForOneSecond(110, 0));
        assertFalse(disk.markForOneSecond(90, 0));
        assertEquals(0, disk.storedRegions());
    }

    @Test
    void a_long_burst_releases_the_zones_that_it_has_left() throws BlockException {
        Disk disk = new Disk(LARGE + 3).sync(BURST_SYNCS, 1, 0);
        for (int second = 1; second <= 20; second++) {
            assertTrue(disk.markForOneSecond(200, LARGE));
            assertEquals(second < 20 ? ZONE + 3 : 3, disk.storedRegions());
        }
    }

    @Test
    void a_burst_begins_with_the_zones_of_a_recent_one() throws BlockException {
        Disk disk = new Disk(LARGE).sync(BURST_SYNCS, 1, 0);
        assertFalse(disk.markForOneSecond(1, ZONE));
        assertEquals(2 * ZONE, disk.sync(BURST_SYNCS, 1, 0).storedRegions());
        assertFalse(disk.markForOneSecond(1, ZONE));
        disk.now += 20_000 * MILLI;
        assertEquals(ZONE, disk.sync(BURST_SYNCS, 1, 0).storedRegions());
    }
}
