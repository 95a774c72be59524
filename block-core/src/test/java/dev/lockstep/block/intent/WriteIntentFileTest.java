package dev.lockstep.block.intent;

import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.MemoryTempDir;
import dev.lockstep.block.Seeds;
import dev.lockstep.block.Slow;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.filter.fault.CrashDevice;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.memory.MemoryDevice;
import java.io.IOException;
import java.io.RandomAccessFile;
import java.nio.ByteBuffer;
import java.nio.ByteOrder;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.StandardOpenOption;
import java.util.Arrays;
import java.util.BitSet;
import java.util.List;
import java.util.Random;
import java.util.UUID;
import java.util.stream.LongStream;
import java.util.zip.CRC32C;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;

class WriteIntentFileTest {
    private static final int REGIONS = 40_000;
    private static final long DISK_BYTES = (long) REGIONS * WriteIntentFile.REGION_BYTES - 512;
    private static final UUID COPY = new UUID(3, 4);

    @Slow
    @Test
    void every_written_region_is_marked_after_a_power_failure() throws Exception {
        Random random = new Random(Seeds.next("WriteIntentFileTest"));
        for (int history = 0; history < 60; history++) {
            Gate disk = new Gate(new MemoryDevice(WriteIntentFile.fileBytes(DISK_BYTES)));
            CrashDevice volatileDisk = new CrashDevice(disk);
            WriteIntentFile log = WriteIntentFile.open(volatileDisk, DISK_BYTES);
            log.rebase(COPY);
            BitSet dirty = new BitSet(REGIONS);
            for (long region = 0; region < REGIONS; region++) {
                log.clear(region);
            }
            log.flush();
            for (int step = random.nextInt(60); step > 0; step--) {
                int region = random.nextInt(REGIONS);
                int count = Math.min(REGIONS - region, random.nextInt(3) + 1);
                switch (random.nextInt(4)) {
                    case 0 -> log.flush();
                    case 1 -> {
                        log.clear(region);
                        dirty.clear(region);
                    }
                    default -> {
                        long end = Math.min(DISK_BYTES, (long) (region + count) * WriteIntentFile.REGION_BYTES);
                        long start = (long) region * WriteIntentFile.REGION_BYTES;
                        log.mark(start, end - start);
                        dirty.set(region, region + count);
                        assertTrue(log.markNow(start, end - start));
                    }
                }
            }
            volatileDisk.crash(random);
            WriteIntentFile after = WriteIntentFile.open(disk, DISK_BYTES);
            assertEquals(COPY, after.baseline());
            for (int region = dirty.nextSetBit(0); region >= 0; region = dirty.nextSetBit(region + 1)) {
                assertEquals(region, after.nextMarked(region), "history " + history);
            }
        }
    }

    @Test
    void an_unknown_state_marks_all_regions(@TempDir(factory = MemoryTempDir.class) Path directory) throws IOException {
        Path file = directory.resolve("log");
        try (WriteIntentFile log = WriteIntentFile.open(file, DISK_BYTES)) {
            assertEquals(WriteIntentFile.NOTHING, log.baseline());
            assertTrue(log.markNow(0, DISK_BYTES));
            log.rebase(COPY);
            log.clear(7);
            log.flush();
        }
        try (WriteIntentFile log = WriteIntentFile.open(file, DISK_BYTES)) {
            assertEquals(COPY, log.baseline());
            assertEquals(8, log.nextMarked(7));
        }
        try (WriteIntentFile ofAnotherDisk = WriteIntentFile.open(file, DISK_BYTES - 512)) {
            assertEquals(WriteIntentFile.NOTHING, ofAnotherDisk.baseline());
            assertEquals(7, ofAnotherDisk.nextMarked(7));
        }
    }

    @Test
    void marks_move_with_their_disk_when_one_before_it_grows() throws IOException {
        long region = WriteIntentFile.REGION_BYTES;
        Gate file = new Gate(new MemoryDevice(WriteIntentFile.fileBytes(30 * region)));
        WriteIntentFile before = WriteIntentFile.open(file, 20 * region, 10 * region);
        before.settle(COPY);
        before.mark(15 * region, 1);
        for (int opened = 0; opened < 2; opened++) {
            WriteIntentFile log = WriteIntentFile.open(file, 22 * region + 512, 12 * region + 512);
            assertEquals(COPY, log.baseline());
            assertEquals(
                    List.of(10L, 11L, 12L, 15L, 17L, 18L),
                    LongStream.range(0, log.regions())
                            .filter(at -> log.nextMarked(at) == at)
                            .boxed()
                            .toList());
        }
        assertEquals(
                WriteIntentFile.NOTHING,
                WriteIntentFile.open(file, 30 * region, 11 * region).baseline());
    }

    @Test
    void growing_a_disk_marks_the_added_range() throws IOException {
        long longer = DISK_BYTES + 3L * WriteIntentFile.REGION_BYTES;
        Gate file = new Gate(new MemoryDevice(WriteIntentFile.fileBytes(longer)));
        WriteIntentFile.open(file, DISK_BYTES).settle(COPY);
        for (int opened = 0; opened < 2; opened++) {
            WriteIntentFile log = WriteIntentFile.open(file, longer);
            assertEquals(COPY, log.baseline());
            assertEquals(DISK_BYTES / WriteIntentFile.REGION_BYTES, log.nextMarked(0));
            assertTrue(log.markNow(DISK_BYTES, longer - DISK_BYTES));
        }
    }

    @Test
    void a_log_with_damage_in_its_magic_and_its_first_marks_has_no_baseline() throws IOException {
        Gate file = new Gate(new MemoryDevice(WriteIntentFile.fileBytes(DISK_BYTES)));
        WriteIntentFile.open(file, DISK_BYTES).settle(COPY);
        for (long offset : new long[] {4, 4096}) {
            file.write(offset, ByteBuffer.wrap(new byte[] {-1}), WriteFlag.NONE);
        }
        WriteIntentFile log = WriteIntentFile.open(file, DISK_BYTES);
        assertEquals(WriteIntentFile.NOTHING, log.baseline());
        assertEquals(0, log.nextMarked(0));
    }

    @Test
    void an_unrecognised_file_is_left_unchanged(@TempDir(factory = MemoryTempDir.class) Path directory)
            throws IOException {
        Path file = directory.resolve("letter");
        Files.writeString(file, "Dear Sir or Madam,".repeat(1000));
        BlockException refused = assertThrows(BlockException.class, () -> WriteIntentFile.open(file, 1 << 20));
        assertTrue(refused.getMessage().contains("is not a write-intent bitmap"), refused.getMessage());
        assertTrue(Files.readString(file).endsWith("Madam,"));
        Files.writeString(file, "Dear Sir");
        assertThrows(BlockException.class, () -> WriteIntentFile.open(file, 1 << 20));
        assertEquals("Dear Sir", Files.readString(file));
        // A disk may begin with zeroes, as one with ext4 does.
        byte[] disk = new byte[8192];
        disk[1080] = 0x53;
        Files.write(file, disk);
        assertThrows(BlockException.class, () -> WriteIntentFile.open(file, 1 << 20));
        assertArrayEquals(disk, Files.readAllBytes(file));
    }

    /// The offsets are those of the first data of an MD member, an ISO image, Btrfs, and a disk with a wiped label.
    @ParameterizedTest
    @ValueSource(ints = {4096, 32 << 10, 64 << 10, 1 << 20, (3 << 20) - 1})
    void an_image_that_begins_with_a_page_of_zeroes_is_left_unchanged(
            int offset, @TempDir(factory = MemoryTempDir.class) Path directory) throws IOException {
        byte[] disk = new byte[3 << 20];
        disk[offset] = 1;
        Path file = Files.write(directory.resolve("image"), disk);
        BlockException refused = assertThrows(BlockException.class, () -> WriteIntentFile.open(file, 1 << 20));
        assertEquals(BlockException.Kind.INVALID, refused.kind());
        assertArrayEquals(disk, Files.readAllBytes(file));
    }

    /// A log for 2 TiB has 72 KiB.
    @ParameterizedTest
    @ValueSource(longs = {32 << 10, 1L << 40})
    void a_sparse_file_with_data_after_a_hole_is_left_unchanged(
            long offset, @TempDir(factory = MemoryTempDir.class) Path directory) throws IOException {
        Path file = directory.resolve("image");
        try (RandomAccessFile image = new RandomAccessFile(file.toFile(), "rw")) {
            image.seek(offset);
            image.write(1);
            assertThrows(BlockException.class, () -> WriteIntentFile.open(file, 2L << 40));
            assertEquals(offset + 1, image.length());
            image.seek(0);
            assertEquals(0, image.readLong());
        }
    }

    @Test
    void a_large_log_without_its_first_pages_is_new(@TempDir(factory = MemoryTempDir.class) Path directory)
            throws IOException {
        Path file = Files.write(directory.resolve("log"), new byte[1 << 20]);
        WriteIntentFile.open(file, 2L << 40).close();
        Files.write(file, new byte[8192], StandardOpenOption.WRITE);
        try (WriteIntentFile log = WriteIntentFile.open(file, 2L << 40)) {
            assertEquals(WriteIntentFile.NOTHING, log.baseline());
            assertTrue(log.markNow(0, 2L << 40));
        }
    }

    @Test
    void a_large_blank_file_becomes_a_log(@TempDir(factory = MemoryTempDir.class) Path directory) throws IOException {
        Path file = Files.write(directory.resolve("log"), new byte[2 << 20]);
        WriteIntentFile.open(file, 1 << 20).close();
        assertEquals(1 << 20, WriteIntentFile.recordedDiskBytes(file).orElseThrow());
    }

    @Test
    void a_log_whose_header_was_never_stored_is_new(@TempDir(factory = MemoryTempDir.class) Path directory)
            throws IOException {
        Path file = directory.resolve("log");
        WriteIntentFile.open(file, DISK_BYTES).close();
        byte[] complete = Files.readAllBytes(file);
        // A crash during the creation may lose the header, and any pages of marks.
        for (int lost = 4096; lost <= complete.length; lost += 4096) {
            byte[] torn = complete.clone();
            Arrays.fill(torn, 0, lost, (byte) 0);
            WriteIntentFile.open(Files.write(file, torn), DISK_BYTES).close();
            assertArrayEquals(complete, Files.readAllBytes(file));
        }
        // The disk may have shrunk since.
        Arrays.fill(complete, 0, 4096, (byte) 0);
        WriteIntentFile.open(Files.write(file, complete), 1 << 20).close();
    }

    @Test
    void a_region_is_idle_if_it_was_not_written_since_the_last_check() throws IOException {
        Gate disk = new Gate(new MemoryDevice(WriteIntentFile.fileBytes(DISK_BYTES)));
        WriteIntentFile log = WriteIntentFile.open(disk, DISK_BYTES);
        log.mark(0, 512);
        assertFalse(log.isIdle(0));
        assertTrue(log.isIdle(0));
    }

    @Test
    void a_flipped_bit_never_clears_a_mark() throws IOException {
        long region = WriteIntentFile.REGION_BYTES;
        for (int at : new int[] {8, 16, 30, 40, 4096, 4096 + 504, 4096 + 512 + 121}) {
            Gate file = new Gate(new MemoryDevice(WriteIntentFile.fileBytes(DISK_BYTES)));
            WriteIntentFile log = WriteIntentFile.open(file, DISK_BYTES);
            log.settle(COPY);
            log.mark(0, 1);
            log.mark(5000 * region, 1);
            ByteBuffer bytes = ByteBuffer.allocate(1);
            file.read(at, bytes);
            file.write(at, bytes.put(0, (byte) (bytes.get(0) ^ 1)).flip(), WriteFlag.NONE);

            WriteIntentFile damaged = WriteIntentFile.open(file, DISK_BYTES);
            assertEquals(0, damaged.nextMarked(0));
            assertEquals(5000, damaged.nextMarked(5000));
            assertEquals(at < 4096 ? 9000 : REGIONS, damaged.nextMarked(9000));
        }
    }

    @Test
    void a_version_1_file_keeps_its_marks_and_baseline() throws IOException {
        ByteBuffer bytes = ByteBuffer.allocate(3 * 4096).order(ByteOrder.LITTLE_ENDIAN);
        bytes.put("LSREGION".getBytes(StandardCharsets.US_ASCII))
                .putLong(1)
                .putLong(DISK_BYTES)
                .putLong(3)
                .putLong(4);
        CRC32C crc = new CRC32C();
        crc.update(bytes.slice(0, 40));
        bytes.putLong(crc.getValue()).put(4096 + 35_000 / 8, (byte) 1);
        Gate file = new Gate(new MemoryDevice(bytes.capacity()));
        file.write(0, bytes.clear(), WriteFlag.NONE);
        for (int opened = 0; opened < 2; opened++) {
            WriteIntentFile log = WriteIntentFile.open(file, DISK_BYTES);
            assertEquals(COPY, log.baseline());
            assertEquals(35_000, log.nextMarked(0));
            assertEquals(REGIONS, log.nextMarked(35_001));
        }
    }
}
