package dev.lockstep.block.checksum;

import static dev.lockstep.block.checksum.ChecksumFile.BLOCK_BYTES;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.format.HostFile;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.memory.MemoryDevice;
import java.util.Map;
import org.junit.jupiter.api.Test;

/// How a damaged checksum is distinguished from damaged or stale data.
class SectorSealsTest extends ChecksumFixture {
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
}
