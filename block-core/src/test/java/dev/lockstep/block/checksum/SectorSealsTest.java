package dev.lockstep.block.checksum;

import static dev.lockstep.block.checksum.ChecksumFile.BLOCK_BYTES;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.Extent;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.format.HostFile;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.memory.MemoryDevice;
import java.nio.ByteBuffer;
import java.util.List;
import java.util.Map;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.EnumSource;
import org.junit.jupiter.params.provider.ValueSource;

/// How a damaged checksum is distinguished from damaged or stale data.
class SectorSealsTest extends ChecksumFixture {
    /// The position of the seals, behind three pages of checksums.
    private static final long SEALS = ChecksumHeader.BYTES + 3 * BLOCK_BYTES;

    /// What can leave the first sector of checksums without a matching seal.
    enum Event {
        UPGRADE,
        GARBAGE_IN_SEALS,
        ERASED_SEALS,
        BIT_FLIP_IN_SEAL,
        GARBAGE_IN_CHECKSUMS,
        GARBAGE_IN_BOTH,
        CRASH_BEFORE_SEAL
    }

    private void restartAfter(Event event) throws BlockException {
        device.sync();
        ByteBuffer seals = block(0).limit(512);
        file.read(SEALS, seals.duplicate());
        switch (event) {
            case UPGRADE -> {}
            case GARBAGE_IN_SEALS -> file.put(SEALS, 9);
            case ERASED_SEALS -> file.put(SEALS, 0);
            case BIT_FLIP_IN_SEAL -> file.write(SEALS, seals.put(0, (byte) (seals.get(0) ^ 1)), WriteFlag.NONE);
            case GARBAGE_IN_CHECKSUMS -> file.put(ChecksumHeader.BYTES, 9);
            case GARBAGE_IN_BOTH -> {
                file.put(ChecksumHeader.BYTES, 9);
                file.put(SEALS, 9);
            }
            case CRASH_BEFORE_SEAL -> {
                marks = List.of(Extent.of(2 * BLOCK_BYTES, BLOCK_BYTES, Extent.Kind.DATA));
                write(2 * BLOCK_BYTES, 5);
                device.writeBack();
                file.write(SEALS, seals, WriteFlag.NONE);
                device = open();
                settle();
            }
        }
        restart(event != Event.UPGRADE);
    }

    /// Overwrites the first block, which has the value 1, with 2 on a drive that drops the write.
    private void dropWrite() throws BlockException {
        write(0, 2);
        image.put(0, 1);
    }

    private void assertOnlyTheDroppedWriteIsRight() throws BlockException {
        offer(1);
        for (int restarts = 0; restarts < 2; restarts++) {
            assertBad(0);
            assertFalse(isConfirmed(0, block(1)));
            assertTrue(isConfirmed(0, block(2)));
            assertEquals(ChecksumFile.checksum(block(2), 0), device.evidence().proof(0));
            device.evidence().renewSeals();
            restart(true);
            offer(1);
        }
    }

    @ParameterizedTest
    @EnumSource
    void a_write_that_is_dropped_in_a_doubted_sector_is_recognised_after_a_restart(Event event) throws BlockException {
        write(0, 1);
        write(BLOCK_BYTES, 1);
        restartAfter(event);
        dropWrite();
        restart(true);
        assertOnlyTheDroppedWriteIsRight();
        if (event == Event.GARBAGE_IN_CHECKSUMS || event == Event.GARBAGE_IN_BOTH) {
            assertBad(BLOCK_BYTES);
            assertTrue(isConfirmed(BLOCK_BYTES, block(1)));
        } else {
            assertEquals(block(1), read(BLOCK_BYTES));
        }
    }

    @ParameterizedTest
    @EnumSource(
            mode = EnumSource.Mode.EXCLUDE,
            names = {"GARBAGE_IN_CHECKSUMS", "GARBAGE_IN_BOTH"})
    void the_loss_of_its_seal_does_not_excuse_a_dropped_write(Event event) throws BlockException {
        dropWrite();
        restartAfter(event);
        assertOnlyTheDroppedWriteIsRight();
    }

    @Test
    void checksums_receive_their_first_seal_when_they_are_read() throws BlockException {
        write(0, 1);
        restart(false);
        assertEquals(block(1), read(0));
        restartAfter(Event.GARBAGE_IN_CHECKSUMS);
        assertBad(0);
        assertTrue(isConfirmed(0, block(1)));
    }

    @ParameterizedTest
    @EnumSource(names = {"GARBAGE_IN_CHECKSUMS", "GARBAGE_IN_BOTH"})
    void damage_that_is_found_while_the_cache_is_full_is_known_after_a_restart(Event event) throws BlockException {
        write(0, 1);
        restartAfter(event);
        // The cache has space for one changed page.
        write(4 << 20, 2);
        assertBad(0);
        restart(true);
        assertBad(0);
        assertTrue(isConfirmed(0, block(1)));
    }

    @Test
    void a_comparison_with_the_image_ends_the_doubt() throws BlockException {
        write(0, 1);
        restartAfter(Event.GARBAGE_IN_SEALS);
        assertEquals(block(1), read(0));
        assertTrue(device.evidence().hasDoubtedChecksums());
        device.evidence().renewSeals();
        restart(true);
        assertEquals(block(1), read(0));
        assertFalse(device.evidence().hasDoubtedChecksums());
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
        file.put(SEALS, 9);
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
        restart(true);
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
        write(0, 1);
        write(BLOCK_BYTES, 1);
        image.put(BLOCK_BYTES, 9);
        for (long unreadable : new long[] {-1, SEALS}) {
            device.sync();
            file.put(SEALS, 9);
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

    @ParameterizedTest
    @ValueSource(ints = {64 << 10, 4 << 20, SIZE})
    void an_outdated_copy_does_not_confirm_the_data_of_a_dropped_discard(int length) throws BlockException {
        write(0, 1);
        device.discard(0, length);
        device.discard(0, length);
        restart(true);
        assertTrue(device.extents(0, SIZE).stream().noneMatch(it -> it.kind() == Extent.Kind.DATA));
        image.put(0, 1);
        offer(1);
        assertBad(0);
        assertFalse(isConfirmed(0, block(1)));
        assertTrue(isConfirmed(0, block(0)));
        offer(0);
        assertEquals(block(0), read(0));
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
