package dev.lockstep.block.checksum;

import static dev.lockstep.block.checksum.ChecksumFile.BLOCK_BYTES;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.WriteFlag;
import java.nio.ByteBuffer;
import java.util.List;
import org.junit.jupiter.api.Test;

/// I/O errors of the image and of the checksum file.
class ChecksumIoErrorTest extends ChecksumFixture {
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
    void an_image_whose_few_allocated_blocks_are_zeroes_is_checked_at_once() throws BlockException {
        image.put(0, 0);
        image.put(4 << 20, 0);
        device.invalidate(0);
        assertEquals(List.of(), device.unchecked());
        image.put(4 << 20, 1);
        assertBad(4 << 20);

        device.invalidate(0);
        assertEquals(SIZE, device.integrity().uncheckedBytes());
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
