package dev.lockstep.block.checksum;

import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.Seeds;
import dev.lockstep.block.filter.FilterDevice;
import dev.lockstep.block.format.HostFile;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.memory.MemoryDevice;
import java.nio.ByteBuffer;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import java.util.Random;
import java.util.stream.IntStream;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;

class ChecksumFileTest {
    private static final int CLUSTERS = 6000;

    private boolean isCached;
    private boolean isUnreadable;

    private final HostFile file = HostFile.ofData(new Gate(new FilterDevice(new MemoryDevice(1 << 20)) {
        @Override
        public boolean readNow(long offset, ByteBuffer target) throws BlockException {
            return isCached && super.readNow(offset, target);
        }

        @Override
        public void read(long offset, ByteBuffer target) throws BlockException {
            if (isUnreadable) {
                throw new BlockException(BlockException.Kind.IO, "a bad sector");
            }
            super.read(offset, target);
        }
    }));

    @Test
    void a_limited_number_of_writes_do_not_wait_for_their_pages() throws BlockException {
        ChecksumFile checksums = new ChecksumFile(file, 4096, new ChecksumCache(100));
        for (long page = 0; page < 32; page++) {
            assertTrue(checksums.write(page * 1024, new int[] {7}, false));
        }
        assertNull(checksums.read(1, 1, false));
        assertFalse(checksums.write(32 * 1024, new int[] {7}, false));
        isCached = true;
        assertTrue(checksums.write(32 * 1024, new int[] {7}, false));
        isCached = false;
        assertArrayEquals(new int[] {7, 0}, checksums.read(0, 2, false));
    }

    @Test
    void a_sync_reports_an_unreadable_page_that_a_write_has_not_waited_for() throws BlockException {
        List<Long> lost = new ArrayList<>();
        ChecksumFile checksums = new ChecksumFile(file, 4096, new ChecksumCache(2), (first, _, _) -> lost.add(first));
        isUnreadable = true;
        assertTrue(checksums.write(1030, new int[] {7}, true));
        assertEquals(List.of(), lost);
        checksums.sync();
        assertEquals(List.of(1024L), lost);
    }

    @ParameterizedTest
    @ValueSource(booleans = {false, true})
    void it_matches_an_array_across_pages_and_syncs(boolean defersReads) throws BlockException {
        Random random = new Random(Seeds.get());
        isCached = !defersReads;
        ChecksumFile checksums = new ChecksumFile(file, 4096, new ChecksumCache(2));
        int[] expected = new int[CLUSTERS];
        for (int step = 0; step < 300; step++) {
            int first = random.nextInt(CLUSTERS);
            int end = first + random.nextInt(CLUSTERS - first + 1);
            switch (random.nextInt(4)) {
                case 0 -> {
                    int[] written = random.ints(Math.min(end - first, 1500)).toArray();
                    if (defersReads) {
                        assertTrue(checksums.write(first, written, true));
                    } else {
                        checksums.write(first, written);
                    }
                    System.arraycopy(written, 0, expected, first, written.length);
                }
                case 1 -> {
                    checksums.zero(first, end);
                    Arrays.fill(expected, first, end, 0);
                }
                case 2 -> {
                    checksums.sync();
                    checksums = new ChecksumFile(file, 4096, new ChecksumCache(2));
                }
                default ->
                    assertEquals(
                            IntStream.range(first, end)
                                    .filter(at -> expected[at] != 0)
                                    .findFirst()
                                    .orElse(end),
                            checksums.nextNonZero(first, end));
            }
            // A read completes the pages, which the other operations must also meet incomplete.
            if (!defersReads || step % 5 == 4) {
                assertArrayEquals(expected, checksums.read(0, CLUSTERS));
            }
        }
    }
}
