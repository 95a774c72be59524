package dev.lockstep.block.checksum;

import static dev.lockstep.block.checksum.ChecksumFile.BLOCK_BYTES;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.Extent;
import dev.lockstep.block.Seeds;
import dev.lockstep.block.WriteFlag;
import java.nio.ByteBuffer;
import java.util.Arrays;
import java.util.List;
import java.util.Random;
import org.junit.jupiter.api.Test;

/// Requests, repairs and crashes.
class ChecksumDeviceTest extends ChecksumFixture {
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
        for (int offset = 0; offset < SIZE; offset += BLOCK_BYTES) {
            ByteBuffer block = ByteBuffer.wrap(expected, offset, Math.min(BLOCK_BYTES, SIZE - offset))
                    .slice();
            assertEquals(BlockCopy.Check.CHECKED, device.evidence().check(offset, block));
        }
        ByteBuffer all = ByteBuffer.allocate(SIZE);
        device.read(0, all);
        assertEquals(ByteBuffer.wrap(expected), all.flip());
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
    void the_checksums_of_flushed_writes_outlast_the_process() throws BlockException {
        marks = List.of(Extent.of(0, SIZE, Extent.Kind.DATA));
        write(0, 1);
        device.flush();
        assertEquals(BlockCopy.Check.MATCHING, open().evidence().check(0, block(1)));
        device.write(0, block(2), WriteFlag.DURABLE);
        assertEquals(BlockCopy.Check.MATCHING, open().evidence().check(0, block(2)));
    }

    @Test
    void a_full_checksum_file_fails_no_flush() throws BlockException {
        file.fullFrom = 0;
        device.write(0, block(1), WriteFlag.DURABLE);
        assertEquals(0, device.integrity().uncheckedBytes());
        assertTrue(device.needsWriteBack());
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
        assertEquals(new Integrity(1, 0, 0, List.of(), 0, 0), device.integrity());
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
        assertEquals(new Integrity(0, 0, 0, List.of(), 0, 0), device.integrity());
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
    void a_failed_write_is_repeated_until_it_succeeds_and_changes_only_an_unreadable_block() throws BlockException {
        write(0, 1);
        write(BLOCK_BYTES, 1);
        image.unreadable = BLOCK_BYTES;
        image.fullFrom = 0;
        ByteBuffer both = ByteBuffer.allocate(2 * BLOCK_BYTES).put(block(2)).put(block(3));
        assertFails(() -> device.write(0, both.flip(), WriteFlag.NONE));
        assertFails(device::repeatFailedWrite);

        image.fullFrom = Long.MAX_VALUE;
        device.repeatFailedWrite();

        image.unreadable = -1;
        assertEquals(block(1), read(0));
        assertEquals(block(3), read(BLOCK_BYTES));
    }

    @Test
    void a_repeated_write_does_not_undo_a_later_one() throws BlockException {
        image.fullFrom = 0;
        assertFails(() -> write(0, 1));
        image.fullFrom = Long.MAX_VALUE;
        write(0, 2);
        image.unreadable = 0;

        device.repeatFailedWrite();

        image.unreadable = -1;
        assertEquals(block(2), read(0));
    }

    @Test
    void a_bad_sector_after_a_failed_flush_fails_the_test_only_while_no_other_block_can_be_written()
            throws BlockException {
        write(0, 1);
        image.failsFlushes = true;
        assertFails(device::flush);
        image.failsFlushes = false;
        image.unreadable = 0;
        image.fullFrom = 0;

        assertFails(device::repeatFailedWrite);

        image.fullFrom = Long.MAX_VALUE;
        device.repeatFailedWrite();
        image.unreadable = -1;
        assertEquals(block(1), read(0));
    }

    @Test
    void a_failed_flush_is_repeated_with_a_write() throws BlockException {
        write(0, 1);
        image.failsFlushes = true;
        assertFails(device::flush);
        image.failsFlushes = false;
        image.fullFrom = 0;

        assertFails(device::repeatFailedWrite);

        image.fullFrom = Long.MAX_VALUE;
        device.repeatFailedWrite();
        assertEquals(block(1), read(0));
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
}
