package dev.lockstep.block.intent;

import static dev.lockstep.block.intent.WriteIntentFile.REGION_BYTES;
import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertDoesNotThrow;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.Rounds;
import dev.lockstep.block.Seeds;
import dev.lockstep.block.bitmap.ClusterBitmap;
import dev.lockstep.block.filter.FilterDevice;
import dev.lockstep.block.filter.fault.CrashDevice;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.memory.MemoryDevice;
import java.nio.file.Path;
import java.util.BitSet;
import java.util.Random;
import java.util.UUID;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.concurrent.atomic.AtomicLong;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

/// Tests what writes all over 200 GiB cost in syncs of the bitmap, and in regions to resynchronise after a power cut.
class ScatteredWritesTest {
    private static final int ZONES = 200;
    private static final int ZONE_REGIONS = 256;
    private static final long DISK_BYTES = (long) ZONES * ZONE_REGIONS * REGION_BYTES;
    private static final long SYNC_NANOS = 2_000_000;
    private static final int BURST_SYNCS = (int) (ReservationPolicy.BURST_NANOS / SYNC_NANOS);

    @TempDir
    Path directory;

    private final Random random = new Random(Seeds.get());

    /// An empty bitmap on a drive with a volatile cache. Only its syncs and the test advance its clock.
    private final class Node {
        final Gate medium = new Gate(new MemoryDevice(WriteIntentFile.fileBytes(DISK_BYTES)));
        final CrashDevice drive = new CrashDevice(medium);
        final AtomicLong nanos = new AtomicLong();
        final AtomicInteger syncs = new AtomicInteger();
        final BitSet written = new BitSet();
        final WriteIntentFile file;
        final WriteIntentBitmap bitmap;
        volatile long syncNanos = SYNC_NANOS;
        volatile Runnable duringSync = () -> {};

        Node() throws BlockException {
            file = WriteIntentFile.open(
                    new FilterDevice(drive) {
                        @Override
                        public void flush() throws BlockException {
                            duringSync.run();
                            super.flush();
                            syncs.incrementAndGet();
                            nanos.addAndGet(syncNanos);
                        }
                    },
                    DISK_BYTES);
            bitmap = new WriteIntentBitmap(directory.resolve("regions"), file, DISK_BYTES, _ -> {}, nanos::get);
            bitmap.settle(new UUID(1, 2));
            syncs.set(0);
        }

        /// Writes to even regions only, so that no write looks sequential.
        void scatter(int writes, long gapNanos) throws BlockException {
            for (int done = 0; done < writes; done++) {
                int region = random.nextInt(ZONES * ZONE_REGIONS) & ~1;
                bitmap.mark((long) region * REGION_BYTES, 4096);
                written.set(region);
                nanos.addAndGet(gapNanos);
            }
        }

        ClusterBitmap stored() throws BlockException {
            return WriteIntentFile.open(medium, DISK_BYTES).marks();
        }

        /// Checks that a power cut leaves every written region marked, and returns the number of marks.
        long cutPower() throws BlockException {
            drive.crash(random);
            bitmap.close();
            ClusterBitmap marks = stored();
            assertTrue(written.stream().allMatch(marks::get), "a written region has no mark");
            return marks.count();
        }
    }

    @Test
    void a_burst_syncs_once_for_each_zone_and_leaves_only_the_written_regions() throws BlockException {
        Node node = new Node();
        node.scatter(2000, SYNC_NANOS);
        assertTrue(node.syncs.get() < 2000 / 6, node.syncs + " syncs");
        assertEquals(node.written.cardinality(), node.bitmap.markedRegions(), "what a survivor reports");
        await().untilAsserted(() -> {
            node.nanos.addAndGet(1_000_000_000);
            assertEquals(node.written.cardinality(), node.stored().count());
        });
        assertEquals(node.written.cardinality(), node.cutPower());
    }

    @Test
    void a_power_cut_in_a_burst_adds_at_most_one_zone_for_each_of_its_writes() throws BlockException {
        for (int inBurst : new int[] {0, 1, 30}) {
            Node node = new Node();
            node.scatter(BURST_SYNCS + inBurst, 0);
            assertTrue(node.cutPower() <= BURST_SYNCS + (long) inBurst * ZONE_REGIONS);
        }
    }

    @Test
    void a_power_cut_under_a_light_load_leaves_only_the_written_regions() throws BlockException {
        Node node = new Node();
        node.scatter(200, 20 * SYNC_NANOS);
        assertEquals(node.written.cardinality(), node.cutPower());
    }

    @Test
    void a_power_cut_after_brief_waits_on_a_fast_drive_leaves_only_the_written_regions() throws BlockException {
        Node node = new Node();
        node.syncNanos = SYNC_NANOS / 10;
        node.scatter(300, 0);
        assertEquals(node.written.cardinality(), node.cutPower());
    }

    @Test
    void a_stop_in_a_burst_leaves_only_the_written_regions() throws BlockException {
        Node node = new Node();
        node.scatter(200, 0);
        node.bitmap.close();
        assertFalse(node.bitmap.markNow((long) (node.written.nextSetBit(0) + 1) * REGION_BYTES, 1));
        assertEquals(node.written.cardinality(), node.cutPower());
    }

    /// Reserves, releases, writes and clears in random order, also between a store's write and its sync.
    @Test
    void a_written_region_is_durably_marked_at_every_step() throws BlockException {
        Node node = new Node();
        BitSet reserved = new BitSet();
        AtomicInteger savedSyncs = new AtomicInteger();
        Runnable steps = () -> {
            for (int left = random.nextInt(8); left > 0; left--) {
                // The zones have two regions, and lie in different pages of the file.
                int zone = random.nextInt(2) * 40_000;
                int region = zone + random.nextInt(2);
                int action = random.nextInt(3);
                if (action == 0) {
                    toggle(node.file, reserved, zone);
                } else if (action == 1) {
                    node.file.clear(region);
                    node.written.clear(region);
                } else if (node.bitmap.markNow((long) region * REGION_BYTES, 1)) {
                    node.written.set(region);
                    savedSyncs.incrementAndGet();
                }
            }
            assertTrue(node.written.stream().allMatch(assertDoesNotThrow(node::stored)::get));
        };
        node.duringSync = steps;
        for (int round = Rounds.of(500); round > 0; round--) {
            steps.run();
            node.file.flush();
        }
        assertTrue(savedSyncs.get() > 0);
        assertTrue(node.cutPower() <= 4);
    }

    private static void toggle(WriteIntentFile file, BitSet reserved, int zone) {
        reserved.flip(zone);
        if (reserved.get(zone)) {
            file.reserve(zone, zone + 2L);
        } else {
            file.release(zone, zone + 2L);
        }
    }
}
