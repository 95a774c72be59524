package dev.lockstep.block.checksum;

import static dev.lockstep.block.checksum.ChecksumFile.BLOCK_BYTES;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.Extent;
import dev.lockstep.block.Seeds;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.file.PageCache;
import dev.lockstep.block.filter.FilterDevice;
import dev.lockstep.block.format.HostFile;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.memory.MemoryDevice;
import java.nio.ByteBuffer;
import java.util.Arrays;
import java.util.List;
import java.util.Map;
import java.util.Random;
import java.util.Set;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.function.Executable;

class ChecksumDeviceTest {
    /// Three pages of checksums, and a partial last block.
    private static final int SIZE = (8 << 20) + 512;

    private final Drive image = new Drive(SIZE);
    private final Drive file = new Drive(3 << 20);
    private List<Extent> marks = List.of();
    private ChecksumDevice device;

    /// A drive that fails on request.
    private static final class Drive extends FilterDevice {
        long unreadable = -1;
        boolean failsAfterWriting;
        long fullFrom = Long.MAX_VALUE;
        boolean failsCachedReads;
        boolean failsFlushes;
        int flushes;

        Drive(int size) {
            super(new Gate(new MemoryDevice(size)));
        }

        void put(long offset, int value) throws BlockException {
            child.write(offset, block(value), WriteFlag.NONE);
        }

        private static void failIf(boolean fails) throws BlockException {
            if (fails) {
                throw new BlockException(BlockException.Kind.IO, "Input/output error");
            }
        }

        @Override
        public void read(long offset, ByteBuffer target) throws BlockException {
            failIf(offset <= unreadable && unreadable < offset + target.remaining());
            failIf(failsCachedReads && !PageCache.isBypassed());
            child.read(offset, target);
        }

        @Override
        public boolean readNow(long offset, ByteBuffer target) throws BlockException {
            return unreadable < 0 && child.readNow(offset, target);
        }

        @Override
        public void write(long offset, ByteBuffer source, Set<WriteFlag> flags) throws BlockException {
            failIf(offset >= fullFrom);
            child.write(offset, source, flags);
            failIf(failsAfterWriting);
        }

        @Override
        public boolean writeNow(long offset, ByteBuffer source) throws BlockException {
            return offset < fullFrom && child.writeNow(offset, source);
        }

        @Override
        public void zero(long offset, long length, Set<WriteFlag> flags) throws BlockException {
            child.zero(offset, Math.clamp(fullFrom - offset, 0, length), flags);
            failIf(offset + length > fullFrom);
        }

        @Override
        public void flush() throws BlockException {
            flushes++;
            failIf(failsFlushes);
        }
    }

    ChecksumDeviceTest() throws BlockException {
        device = open();
    }

    /// Opens the files again, which is a crash unless the device was stopped.
    private ChecksumDevice open() throws BlockException {
        ChecksumDevice opened = ChecksumDevice.open(image, new Gate(file), new ChecksumCache(1));
        opened.useMarks(() -> marks);
        return opened;
    }

    private static ByteBuffer block(int value) {
        byte[] bytes = new byte[BLOCK_BYTES];
        Arrays.fill(bytes, (byte) value);
        return ByteBuffer.wrap(bytes);
    }

    private void write(long offset, int value) throws BlockException {
        device.write(offset, block(value), WriteFlag.NONE);
    }

    private ByteBuffer read(long offset) throws BlockException {
        ByteBuffer data = block(0);
        device.read(offset, data);
        return data.flip();
    }

    private void assertBad(long offset) throws BlockException {
        assertFalse(device.readNow(offset, block(0)));
        assertTrue(BadBlock.isCauseOf(assertFails(() -> read(offset))));
    }

    private static BlockException assertFails(Executable request) {
        return assertThrows(BlockException.class, request);
    }

    private void markFirstBlock() {
        marks = List.of(Extent.of(0, BLOCK_BYTES, Extent.Kind.DATA));
    }

    private void settle() throws BlockException {
        for (int step = 0; device.settle(); step++) {
            assertTrue(step < 100);
        }
    }

    private boolean isConfirmed(long offset, ByteBuffer copy) throws BlockException {
        return device.evidence().weigh(offset, copy) == BlockCopy.Proof.CONFIRMED;
    }

    private void offer(int value) {
        device.repairFrom(_ -> Map.of(0L, block(value)), _ -> {});
    }

    @Test
    void it_matches_an_array_at_any_alignment_and_across_restarts() throws BlockException {
        Random random = new Random(Seeds.get());
        byte[] expected = new byte[SIZE];
        for (int step = 0; step < 400; step++) {
            int unit = random.nextBoolean() ? 1 : BLOCK_BYTES;
            int offset = (SIZE - 1 - random.nextInt(random.nextBoolean() ? SIZE : 9000)) / unit * unit;
            int length = Math.min(SIZE - offset, unit + random.nextInt(1 << random.nextInt(21)) / unit * unit);
            ByteBuffer data = ByteBuffer.allocate(length);
            switch (random.nextInt(6)) {
                case 0, 1 -> {
                    random.nextBytes(data.array());
                    data.get(0, expected, offset, length);
                    if (random.nextBoolean() || !device.writeNow(offset, data)) {
                        device.write(offset, data, WriteFlag.NONE);
                    }
                }
                case 2 -> {
                    device.discard(offset, length);
                    Arrays.fill(expected, offset, offset + length, (byte) 0);
                }
                case 3 -> {
                    device.sync();
                    device = open();
                }
                default -> {
                    if (random.nextBoolean() || !device.readNow(offset, data)) {
                        device.read(offset, data);
                    }
                    assertEquals(ByteBuffer.wrap(expected, offset, length), data.flip());
                }
            }
        }
        assertEquals(
                Set.of(BlockState.GOOD),
                Set.copyOf(device.inspect(image, 0, ByteBuffer.allocate(SIZE)).states()));
    }

    @Test
    void the_fast_paths_work_and_a_flush_does_not_sync_the_checksums() throws BlockException {
        int before = file.flushes;
        assertTrue(device.writeNow(0, block(1)));
        assertTrue(device.readNow(512, block(0)));
        device.write(0, block(2), WriteFlag.DURABLE);
        device.flush();
        assertEquals(before, file.flushes);
    }

    @Test
    void only_a_copy_that_matches_repairs_a_block() throws BlockException {
        write(0, 1);
        image.zero(0, SIZE, WriteFlag.UNMAP);
        assertEquals(Extent.Kind.DATA, device.extents(0, SIZE).getFirst().kind());
        offer(2);
        assertBad(0);
        assertEquals(
                List.of(new Integrity.Range(0, BLOCK_BYTES)), device.integrity().lost());
        offer(1);
        assertEquals(block(1), read(0));
        assertEquals(new Integrity(1, 0, 0, List.of()), device.integrity());
    }

    @Test
    void a_partial_write_repairs_first_or_loses_the_block() throws BlockException {
        write(0, 1);
        offer(1);
        image.put(0, 9);
        device.zero(8, 8, WriteFlag.NONE);
        assertEquals(block(1).putLong(8, 0), read(0));
        image.put(0, 9);
        device.zero(16, 8, WriteFlag.NONE);
        image.write(0, block(1).putLong(8, 0), WriteFlag.NONE);
        assertBad(0);
    }

    @Test
    void a_crash_excuses_a_mismatch_only_in_marked_ranges_until_they_are_settled() throws BlockException {
        markFirstBlock();
        write(0, 1);
        image.put(BLOCK_BYTES, 9);
        open().stop();
        marks = List.of();
        device = open();
        assertEquals(block(1), read(0));
        assertBad(BLOCK_BYTES);
        settle();
        markFirstBlock();
        device.stop();
        image.put(0, 9);
        device = open();
        assertBad(0);
    }

    @Test
    void a_loss_and_its_end_survive_a_crash() throws BlockException {
        markFirstBlock();
        device.markLost(0, BLOCK_BYTES, _ -> 0);
        file.put(0, 9);
        device = open();
        settle();
        assertBad(0);
        assertEquals(Extent.Kind.DATA, device.extents(0, SIZE).getFirst().kind());
        device.write(0, block(1), WriteFlag.DURABLE);
        device = open();
        assertEquals(block(1), read(0));
    }

    @Test
    void a_lost_block_is_recognised_by_the_checksum_that_came_with_its_mark() throws BlockException {
        markFirstBlock();
        write(0, 1);
        device.markLost(0, BLOCK_BYTES, _ -> ChecksumFile.checksum(block(2), 0));
        device = open();
        settle();
        assertFalse(isConfirmed(0, block(1)));
        assertBad(0);
        offer(2);
        assertEquals(block(2), read(0));
        assertEquals(new Integrity(0, 0, 0, List.of()), device.integrity());
    }

    /// Stops the filter, and opens it again with a header in which the seals are valid or not.
    private void restart(boolean hasSeals) throws BlockException {
        device.stop();
        HostFile host = HostFile.ofData(new Gate(file));
        ChecksumHeader last = ChecksumHeader.read(host).orElseThrow();
        new ChecksumHeader(SIZE, 0, last.serial(), false, false, hasSeals, last.entries(), last.wrongData())
                .write(host);
        device = open();
    }

    @Test
    void checksums_without_a_seal_yield_to_an_equal_copy_until_they_have_been_compared() throws BlockException {
        write(0, 1);
        write(BLOCK_BYTES, 1);
        restart(false);
        image.put(0, 9);
        image.put(BLOCK_BYTES, 0);
        assertBad(0);
        assertBad(BLOCK_BYTES);
        device.evidence().renewSeals();
        restart(true);
        assertTrue(isConfirmed(0, block(1)));
        assertTrue(isConfirmed(0, block(9)));
        assertFalse(isConfirmed(BLOCK_BYTES, block(0)), "an empty image has zeroes too");

        write(0, 1);
        write(BLOCK_BYTES, 1);
        while (device.evidence().hasDoubtedChecksums()) {
            device.evidence().renewSeals();
        }
        restart(true);
        image.put(0, 9);
        assertBad(0);
        assertFalse(isConfirmed(0, block(9)));
    }

    @Test
    void a_write_that_is_dropped_after_an_upgrade_does_not_pass_as_a_damaged_checksum() throws BlockException {
        write(0, 1);
        for (boolean isFoundAtOnce : new boolean[] {true, false}) {
            restart(false);
            write(0, isFoundAtOnce ? 2 : 3);
            image.put(0, 1);
            if (isFoundAtOnce) {
                assertBad(0);
                assertFalse(isConfirmed(0, block(1)));
            }
            restart(true);
            assertBad(0);
            assertFalse(isConfirmed(0, block(1)));
            write(0, 1);
        }
    }

    @Test
    void a_write_that_is_dropped_under_a_broken_seal_does_not_pass_as_a_damaged_checksum() throws BlockException {
        write(0, 1);
        device.sync();
        file.put(ChecksumHeader.BYTES + 3 * BLOCK_BYTES, 9);
        restart(true);
        write(0, 2);
        image.put(0, 1);
        device.sync();
        // This displaces the first page of checksums from the cache.
        assertEquals(block(0), read(4 << 20));
        assertBad(0);
        assertFalse(isConfirmed(0, block(1)));
        assertTrue(isConfirmed(0, block(2)));
        while (device.evidence().hasDoubtedChecksums()) {
            device.evidence().renewSeals();
        }
        restart(true);
        assertBad(0);
        assertFalse(isConfirmed(0, block(1)));
        assertTrue(isConfirmed(0, block(2)));
    }

    @Test
    void a_write_does_not_seal_the_damaged_checksums_beside_it() throws BlockException {
        write(BLOCK_BYTES, 1);
        device.sync();
        file.put(ChecksumHeader.BYTES, 9);
        restart(true);
        write(0, 2);
        device.evidence().renewSeals();
        restart(true);
        assertBad(BLOCK_BYTES);
        assertTrue(isConfirmed(BLOCK_BYTES, block(1)));
    }

    @Test
    void neither_a_write_nor_a_repair_seals_checksums_that_may_be_damaged() throws BlockException {
        write(0, 1);
        write(BLOCK_BYTES, 1);
        device.sync();
        file.put(ChecksumHeader.BYTES, 9);
        restart(false);
        assertBad(0);
        offer(1);
        assertEquals(block(1), read(0));
        restart(true);
        device.repairFrom(_ -> Map.of(), _ -> {});
        assertBad(BLOCK_BYTES);
        write(2 * BLOCK_BYTES, 2);
        restart(true);
        assertTrue(isConfirmed(BLOCK_BYTES, block(1)));
    }

    @Test
    void damaged_or_unreadable_seals_cost_no_block_and_hide_no_rot() throws BlockException {
        long seals = ChecksumHeader.BYTES + 3 * BLOCK_BYTES;
        write(0, 1);
        write(BLOCK_BYTES, 1);
        image.put(BLOCK_BYTES, 9);
        for (long unreadable : new long[] {-1, seals}) {
            device.sync();
            file.put(seals, 9);
            file.unreadable = unreadable;
            restart(true);
            assertEquals(block(1), read(0));
            assertBad(BLOCK_BYTES);
        }
        offer(1);
        image.put(0, 9);
        assertEquals(block(1), read(0));
    }

    @Test
    void seals_follow_the_checksums_when_the_file_grows() throws BlockException {
        // The second size moves the table by less than its length.
        for (long blocks : new long[] {1 << 19, 300 * 1024 + 1}) {
            HostFile host = HostFile.ofData(new Gate(new MemoryDevice(8 << 20)));
            ChecksumFile checksums = new ChecksumFile(host, ChecksumHeader.BYTES, new ChecksumCache(1));
            checksums.seals.open(300 * 1024, false);
            for (long page = 0; page < 300; page++) {
                checksums.write(page * 1024, new int[] {(int) page + 1});
            }
            checksums.sync();
            checksums.grow(blocks);
            checksums.dropPages();
            assertEquals(blocks, checksums.nextNonZero(300 * 1024, blocks));
            int[] _ = checksums.read(0, (int) blocks);
            assertEquals(Long.MAX_VALUE, checksums.seals.nextDoubted(0));
            host.zero(ChecksumHeader.BYTES, 4, WriteFlag.NONE);
            checksums.dropPages();
            int[] _ = checksums.read(0, 1);
            assertEquals(SectorSeals.Seal.BROKEN, checksums.seals.of(0));
        }
    }

    @Test
    void written_zeroes_are_told_from_an_erased_checksum() throws BlockException {
        write(0, 0);
        image.put(0, 1);
        assertBad(0);
        assertTrue(isConfirmed(0, block(0)));
        assertFalse(isConfirmed(0, block(1)));

        write(0, 1);
        device.stop();
        file.put(ChecksumHeader.BYTES, 0);
        device = open();
        assertBad(0);
        assertFalse(isConfirmed(0, block(0)));
        assertTrue(isConfirmed(0, block(1)));
    }

    @Test
    void an_unreadable_block_keeps_its_checksum_across_a_crash() throws BlockException {
        markFirstBlock();
        write(0, 1);
        image.unreadable = 0;
        assertBad(0);
        device.writeBack();
        device = open();
        assertTrue(isConfirmed(0, block(1)));
    }

    @Test
    void a_damaged_block_stays_bad_when_its_checksum_becomes_unreadable() throws BlockException {
        write(0, 1);
        image.put(0, 0);
        assertBad(0);
        device.stop();
        file.unreadable = ChecksumHeader.BYTES;
        device = open();
        assertBad(0);
    }

    @Test
    void a_salvaged_page_of_the_checksum_file_costs_no_block() throws BlockException {
        for (long offset : new long[] {0, ChecksumHeader.BYTES, ChecksumHeader.BYTES + 3 * BLOCK_BYTES}) {
            write(0, 1);
            device.sync();
            file.unreadable = offset;
            file.put(offset, 9);
            ByteBuffer page = block(0);
            device.salvageFilePage(offset, page);
            assertEquals(block(SectorSeals.NO_SEAL), page.flip());
            file.unreadable = -1;
            if (offset != ChecksumHeader.BYTES) {
                file.write(offset, page, WriteFlag.NONE);
            }
            restart(true);
            assertEquals(block(1), read(0));
            device.adopt(0, SIZE);
            image.put(0, 9);
            assertBad(0);
        }
    }

    @Test
    void another_writer_ends_only_the_losses_that_it_overwrites() throws BlockException {
        device.markLost(0, 2 * BLOCK_BYTES, _ -> 0);
        for (long block = 2; block < 4; block++) {
            image.put(block * BLOCK_BYTES, 9);
            assertBad(block * BLOCK_BYTES);
        }
        device.stop();
        image.put(BLOCK_BYTES, 1);
        image.put(3 * BLOCK_BYTES, 3);
        open().acceptChanges();
        device = open();
        device.adopt(0, SIZE);
        assertBad(0);
        assertEquals(block(1), read(BLOCK_BYTES));
        assertBad(2 * BLOCK_BYTES);
        assertEquals(block(3), read(3 * BLOCK_BYTES));
    }

    @Test
    void failed_writes_and_flushes_cause_no_mismatch() throws BlockException {
        markFirstBlock();
        image.failsAfterWriting = true;
        assertFails(() -> write(0, 1));
        image.failsAfterWriting = false;
        assertEquals(block(1), read(0));
        write(0, 2);
        image.failsFlushes = true;
        assertFails(device::flush);
        image.put(0, 1);
        assertEquals(block(1), read(0));
    }

    @Test
    void a_rejected_write_does_not_excuse_damage() throws BlockException {
        write(0, 1);
        image.put(0, 9);
        image.fullFrom = 0;
        assertFalse(device.writeNow(0, block(2)));
        assertFails(() -> write(0, 2));
        assertBad(0);
    }

    @Test
    void a_failed_zero_request_excuses_only_the_blocks_that_it_has_zeroed() throws BlockException {
        long zeroed = 5 << 20;
        long rotten = zeroed + BLOCK_BYTES;
        long intact = rotten + BLOCK_BYTES;
        for (long offset : new long[] {0, zeroed, rotten, intact}) {
            write(offset, 1);
        }
        image.zero(rotten, 512, WriteFlag.NONE);
        image.fullFrom = rotten;
        assertFails(() -> device.discard(0, SIZE));
        assertEquals(block(0), read(0));
        assertEquals(block(0), read(zeroed));
        assertBad(rotten);
        assertEquals(block(1), read(intact));
        for (long offset : new long[] {BLOCK_BYTES, intact}) {
            image.put(offset, 9);
            assertBad(offset);
        }
    }

    @Test
    void a_failed_zero_request_excuses_nothing_that_is_unreadable() throws BlockException {
        write(0, 1);
        image.fullFrom = 0;
        image.unreadable = 0;
        assertFails(() -> device.zero(0, BLOCK_BYTES, WriteFlag.NONE));
        image.unreadable = -1;
        image.put(0, 9);
        assertBad(0);
    }

    @Test
    void a_lost_block_can_be_overwritten_although_the_checksum_file_is_full() throws BlockException {
        file.fullFrom = ChecksumHeader.BYTES;
        device.markLost(0, BLOCK_BYTES, _ -> 0);
        device.write(0, block(1), WriteFlag.DURABLE);
        device = open();
        assertEquals(block(1), read(0));
    }

    @Test
    void a_bad_sector_costs_one_block_although_the_page_cache_fails_its_neighbours() throws BlockException {
        write(BLOCK_BYTES, 1);
        image.unreadable = 0;
        image.failsCachedReads = true;
        assertFails(() -> device.read(0, ByteBuffer.allocate(4 * BLOCK_BYTES)));
        device.zero(BLOCK_BYTES, 8, WriteFlag.NONE);
        assertEquals(block(1).putLong(0, 0), read(BLOCK_BYTES));
        assertEquals(BLOCK_BYTES, device.integrity().lostBytes());
    }

    @Test
    void unmarked_writes_survive_a_crash() throws BlockException {
        device.setWritesUnmarked(true);
        write(0, 1);
        device = open();
        assertEquals(block(1), read(0));
        settle();
        assertEquals(SIZE, device.integrity().uncheckedBytes(), "only a comparison may vouch for them");
    }

    @Test
    void failures_of_the_checksum_file_leave_ranges_unchecked() throws BlockException {
        markFirstBlock();
        write(0, 1);
        file.failsFlushes = true;
        assertFails(device::sync);
        file.put(ChecksumHeader.BYTES, 0);
        file.unreadable = ChecksumHeader.BYTES + BLOCK_BYTES;
        assertEquals(block(1), read(0));
        assertEquals(block(0), read(4 << 20));
        assertEquals(BLOCK_BYTES + (4 << 20), device.integrity().uncheckedBytes());
    }

    @Test
    void adoption_passes_a_sector_that_is_unreadable_for_a_while() throws BlockException {
        image.put(0, 1);
        image.put(BLOCK_BYTES, 2);
        device.invalidate(0);
        assertEquals(SIZE, device.integrity().uncheckedBytes());
        image.unreadable = 0;
        device.adopt(0, SIZE);
        settle();
        assertEquals(List.of(), device.unchecked());
        assertBad(0);
        assertEquals(block(2), read(BLOCK_BYTES));
        image.unreadable = -1;
        assertEquals(block(1), read(0));
        image.put(BLOCK_BYTES, 9);
        assertBad(BLOCK_BYTES);
    }
}
