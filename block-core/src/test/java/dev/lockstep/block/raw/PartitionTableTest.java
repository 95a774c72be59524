package dev.lockstep.block.raw;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.Rounds;
import dev.lockstep.block.Seeds;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.filter.fault.Fault;
import dev.lockstep.block.filter.fault.FaultDevice;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.memory.MemoryDevice;
import java.nio.ByteBuffer;
import java.nio.ByteOrder;
import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.util.Random;
import java.util.zip.CRC32;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;
import org.junit.jupiter.params.provider.ValueSource;

/// Damaged and unusual tables, which no partitioning program writes. `PartitionIT` has those of sfdisk and sgdisk.
class PartitionTableTest {
    private static final int SECTOR = 512;
    private static final int SECTORS = 2048;
    private static final int EXTENDED = 5;
    private static final int LINUX = 0x83;

    private final ByteBuffer image = ByteBuffer.allocate(SECTORS * SECTOR).order(ByteOrder.LITTLE_ENDIAN);

    private void putMbrEntry(int sector, int slot, int type, int first, int sectors) {
        int at = sector * SECTOR + 446 + 16 * slot;
        image.put(at + 4, (byte) type).putInt(at + 8, first).putInt(at + 12, sectors);
        image.putShort(sector * SECTOR + 510, (short) 0xaa55);
    }

    /// Creates an extended partition at sector 100 whose logical partitions have one sector each.
    private void putChain(int logical) {
        putMbrEntry(0, 0, LINUX, 10, 20);
        putMbrEntry(0, 1, EXTENDED, 100, 1900);
        for (int index = 0; index < logical; index++) {
            putMbrEntry(100 + 2 * index, 0, LINUX, 1, 1);
            if (index < logical - 1) {
                putMbrEntry(100 + 2 * index, 1, EXTENDED, 2 * index + 2, 2);
            }
        }
    }

    /// Creates a GPT of four entries, of which the third is used.
    private void putGpt() {
        putMbrEntry(0, 0, 0xee, 1, -1);
        for (int header : new int[] {1, SECTORS - 1}) {
            int at = header * SECTOR;
            int array = header == 1 ? 2 : header - 1;
            image.put(at, "EFI PART".getBytes(StandardCharsets.US_ASCII)).putInt(at + 12, 92);
            image.putLong(at + 24, header).putLong(at + 32, SECTORS - header).putLong(at + 72, array);
            image.putInt(at + 80, 4).putInt(at + 84, 128);
            int entry = array * SECTOR + 256;
            image.putLong(entry, 1).putLong(entry + 32, 64).putLong(entry + 40, 127);
            seal(header, array);
        }
    }

    private void seal(int header, int array) {
        int at = header * SECTOR;
        image.putInt(at + 88, crc(array * SECTOR, SECTOR)).putInt(at + 16, 0);
        image.putInt(at + 16, crc(at, 92));
    }

    private int crc(int offset, int length) {
        CRC32 crc = new CRC32();
        crc.update(image.slice(offset, length));
        return (int) crc.getValue();
    }

    private Gate disk() throws BlockException {
        Gate disk = new Gate(new MemoryDevice(image.limit()));
        disk.write(0, image.duplicate(), WriteFlag.NONE);
        return disk;
    }

    private String range(int number) throws BlockException {
        RawDevice partition = new PartitionTable(disk(), 0).open(number);
        return partition.locate(0, 1).position() / SECTOR + "+" + partition.size() / SECTOR;
    }

    private void assertRejected(int number, String... fragments) {
        String message = String.valueOf(
                assertThrows(BlockException.class, () -> range(number)).getMessage());
        for (String fragment : fragments) {
            assertTrue(message.contains(fragment), message);
        }
    }

    @Test
    void logical_partitions_begin_at_five_and_an_error_lists_all() throws BlockException {
        putChain(3);
        assertEquals("10+20", range(1));
        assertEquals("101+1", range(5));
        assertEquals("105+1", range(7));
        assertRejected(2, "an extended partition");
        assertRejected(
                3,
                "no such partition. The partitions are 1 (offset 5120, size 10240), 2 (extended, offset 51200, size"
                        + " 972800), 5 (offset 51712, size 512), 6 (");
    }

    @Test
    void a_record_without_a_partition_takes_no_number() throws BlockException {
        putChain(3);
        putMbrEntry(100, 0, 0, 0, 0);
        assertEquals("103+1", range(5));
    }

    @Test
    void an_entry_of_type_0_takes_a_number() throws BlockException {
        putChain(3);
        putMbrEntry(0, 0, 0, 0, 20);
        putMbrEntry(100, 0, 0, 1, 1);
        assertEquals("0+20", range(1));
        assertEquals("101+1", range(5));
        assertEquals("103+1", range(6));
    }

    @Test
    void garbage_in_the_last_entries_of_a_record_and_a_second_link_are_ignored() throws BlockException {
        putChain(3);
        putMbrEntry(100, 2, EXTENDED, 4, 2);
        putMbrEntry(102, 3, LINUX, 50, 1);
        assertEquals("103+1", range(6));
        assertEquals("105+1", range(7));
    }

    /// The only partition has 64 sectors. An expected size of 0 means that the command must ask.
    @ParameterizedTest
    @CsvSource({
        // first sector, the device's sector size, offsets of file systems, expected sector size
        "500, 0, '', 512",
        "63, 0, '', 512",
        "8, 0, '', 0",
        "8, 0, 4096, 512",
        "63, 0, 258048, 0",
        "8, 0, 4096 32768, 0",
        "8, 512, '', 512",
        "8, 4096, '', 4096",
        "8, 4096, 4096, 0"
    })
    void the_sector_size_of_an_mbr_is_asked_for_only_in_doubt(int first, int device, String contents, int expected)
            throws BlockException {
        putMbrEntry(0, 0, LINUX, first, 64);
        for (String offset : contents.split(" ", -1)) {
            if (!offset.isEmpty()) {
                image.put(Integer.parseInt(offset), "XFSB".getBytes(StandardCharsets.US_ASCII));
            }
        }
        if (expected == 0) {
            BlockException error = assertThrows(BlockException.class, () -> PartitionTable.detect(disk(), device));
            assertTrue(String.valueOf(error.getMessage()).contains("--sector-size"), error::toString);
        } else {
            assertEquals(
                    64L * expected,
                    PartitionTable.detect(disk(), device).open(1).size());
        }
    }

    @ParameterizedTest
    @CsvSource({"1, 5, 0, 2", "1, 5, 700, 2", "1, 5, -1, 2", "0, 131, 1, 1900", "0, 131, 0, 1"})
    void a_loop_a_dangling_link_and_a_misplaced_logical_partition_are_damage(int slot, int type, int first, int sectors)
            throws BlockException {
        putChain(2);
        putMbrEntry(102, slot, type, first, sectors);
        assertRejected(slot == 0 ? 6 : 7, "the chain of logical partitions is damaged", "5 (offset 51712, size 512)");
        assertEquals("10+20", range(1));
        assertEquals("101+1", range(5));
    }

    @Test
    void a_chain_that_only_a_wrong_sector_size_breaks_blocks_every_partition() {
        putChain(2);
        BlockException error = assertThrows(BlockException.class, () -> new PartitionTable(disk(), 4096).open(1));
        assertTrue(String.valueOf(error.getMessage()).contains("Check the sector size"), error::toString);
    }

    @Test
    void a_misplaced_logical_partition_takes_its_number() throws BlockException {
        putChain(3);
        putMbrEntry(102, 0, LINUX, 1, 1900);
        assertRejected(6, "is damaged at offset 52224");
        assertEquals("105+1", range(7));
    }

    @Test
    void a_damaged_gpt_entry_does_not_block_another() throws BlockException {
        putGpt();
        image.putLong(2 * SECTOR, 1);
        seal(1, 2);
        assertRejected(1, "entry 1 of the GPT is damaged");
        assertEquals("64+64", range(3));
    }

    @Test
    void a_chain_that_is_cut_off_does_not_decide_the_sector_size() throws BlockException {
        putMbrEntry(0, 0, LINUX, 8, 64);
        putMbrEntry(0, 1, EXTENDED, SECTORS, 64);
        byte[] magic = "XFSB".getBytes(StandardCharsets.US_ASCII);
        image.put(8 * 4096, magic);
        BlockException error = assertThrows(BlockException.class, () -> PartitionTable.detect(disk(), 0));
        assertTrue(String.valueOf(error.getMessage()).contains("--sector-size 4096"), error::toString);

        image.putInt(8 * 4096, 0).put(8 * SECTOR, magic);
        assertEquals(64 * SECTOR, PartitionTable.detect(disk(), 0).open(1).size());
    }

    @Test
    void a_truncated_disk_with_large_sectors_is_not_read_with_small_ones() throws BlockException {
        putMbrEntry(0, 0, LINUX, 8, 64);
        putMbrEntry(0, 1, LINUX, 72, 1000);
        assertEquals(64 * SECTOR, PartitionTable.detect(disk(), 0).open(1).size());

        image.put(8 * 4096, "XFSB".getBytes(StandardCharsets.US_ASCII));
        BlockException error = assertThrows(BlockException.class, () -> PartitionTable.detect(disk(), 0));
        assertTrue(String.valueOf(error.getMessage()).contains("--sector-size 4096"), error::toString);
    }

    @Test
    void a_second_chain_does_not_take_the_numbers_of_a_broken_one() throws BlockException {
        putChain(2);
        putMbrEntry(0, 2, EXTENDED, 2000, 48);
        putMbrEntry(2000, 0, LINUX, 1, 1);
        assertEquals("2001+1", range(7));
        image.putShort(102 * SECTOR + 510, (short) 0);
        assertRejected(6, "is damaged at offset 52224");
    }

    @Test
    void a_long_chain_costs_a_bounded_number_of_reads() throws BlockException {
        putChain(900);
        FaultDevice counted = new FaultDevice(disk());
        FaultDevice.Rule reads = counted.add(Fault.delay(Duration.ZERO));
        PartitionTable _ = new PartitionTable(new Gate(counted), 0);
        assertEquals(257, reads.hits());
        assertRejected(261, "is damaged", " and 226 more");
        assertEquals("611+1", range(260));
    }

    @Test
    void a_cut_off_disk_serves_only_its_complete_partitions() throws BlockException {
        putMbrEntry(0, 0, LINUX, 10, 20);
        putMbrEntry(0, 3, LINUX, 2000, 49);
        assertEquals("10+20", range(1));
        assertRejected(4, "ends after the disk's 1048576 bytes");
    }

    @ParameterizedTest
    @ValueSource(ints = {0, 100, 512, SECTORS * SECTOR})
    void a_blank_disk_has_no_partitions(int bytes) {
        image.limit(bytes);
        assertRejected(1, "no MBR or GPT");
    }

    @Test
    void boot_code_is_not_a_table() {
        putMbrEntry(0, 0, LINUX, 10, 20);
        image.put(462, (byte) 'B');
        assertRejected(1, "no MBR or GPT");
    }

    @Test
    void a_gpt_needs_no_backup_and_precedes_a_hybrid_mbr() throws BlockException {
        putGpt();
        putMbrEntry(0, 2, LINUX, 10, 20);
        image.limit(128 * SECTOR);
        assertEquals("64+64", range(3));
        assertRejected(1, "no such partition");
    }

    @Test
    void a_wrong_sector_size_is_not_reported_as_a_damaged_gpt() {
        putGpt();
        BlockException error = assertThrows(BlockException.class, () -> new PartitionTable(disk(), 4096).open(3));
        assertTrue(String.valueOf(error.getMessage()).contains("sectors of 512 bytes, not 4096"), error::toString);
    }

    @ParameterizedTest
    @ValueSource(ints = {SECTOR, SECTOR + 40, 2 * SECTOR + 290})
    void a_damaged_gpt_lists_the_partitions_of_its_backup(int offset) {
        putGpt();
        image.put(offset, (byte) 9);
        assertRejected(3, "its backup is intact", "3 (offset 32768, size 32768)");
        image.put(image.limit() - SECTOR + 40, (byte) 9);
        assertRejected(3, "the GPT and its backup are damaged");
    }

    @ParameterizedTest
    @CsvSource({"536, 7", "592, -1", "592, 2147483647", "596, 0", "596, -128", "1312, 128", "1312, 0", "1324, -1"})
    void impossible_numbers_with_a_valid_checksum_are_damage(int offset, int value) {
        putGpt();
        image.putInt(offset, value);
        seal(1, 2);
        assertRejected(3, "is damaged");
    }

    @Test
    void random_damage_gives_an_error_or_a_range_of_the_disk() throws BlockException {
        Random random = Seeds.scrambled(Seeds.get());
        for (int round = 0; round < Rounds.of(500); round++) {
            boolean isGpt = random.nextBoolean();
            image.clear().put(0, new byte[128 * SECTOR]);
            if (isGpt) {
                putGpt();
                image.putInt(SECTOR + 4 * random.nextInt(23), random.nextInt() >> random.nextInt(32));
                image.putLong(2 * SECTOR + 8 * random.nextInt(64), random.nextLong() >> random.nextInt(64));
                seal(1, 2);
            } else {
                putChain(4);
                int sector = random.nextBoolean() ? 0 : 100 + 2 * random.nextInt(4);
                image.putInt(sector * SECTOR + 446 + 4 * random.nextInt(16), random.nextInt() >> random.nextInt(32));
            }
            image.limit(128 * SECTOR);
            try {
                RawDevice partition = new PartitionTable(disk(), 0).open(isGpt ? 3 : 6);
                assertTrue(partition.locate(0, 1).position() + partition.size() <= image.limit());
            } catch (BlockException e) {
                assertTrue(String.valueOf(e.getMessage()).startsWith("cannot open partition"), e::toString);
            }
        }
    }
}
