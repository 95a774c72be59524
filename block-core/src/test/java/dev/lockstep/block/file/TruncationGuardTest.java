package dev.lockstep.block.file;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.DurableWrite;
import dev.lockstep.block.Extent;
import dev.lockstep.block.WriteFlag;
import java.io.IOException;
import java.io.RandomAccessFile;
import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.function.Executable;
import org.junit.jupiter.api.io.TempDir;

class TruncationGuardTest {
    private static final int SIZE = 64 << 10;
    private static final int KEPT = 8192;
    private static final int LAST = SIZE - 4096;

    @TempDir
    Path directory;

    private boolean isRedundant;

    private Path path() {
        return directory.resolve("disk.raw");
    }

    private FileDevice create() throws IOException {
        return TruncationGuard.guardingOnOpen(() -> isRedundant, () -> FileDevice.create(FileOptions.of(path()), SIZE));
    }

    private void setLength(long bytes) throws IOException {
        try (RandomAccessFile file = new RandomAccessFile(path().toFile(), "rw")) {
            file.setLength(bytes);
        }
    }

    private static ByteBuffer page() {
        return ByteBuffer.allocateDirect(4096);
    }

    private static void writeDurably(FileDevice file, long offset) throws BlockException {
        DurableWrite.run(offset, 4096, () -> {
            file.write(offset, page(), WriteFlag.NONE);
            file.flush();
        });
    }

    private static void assertCorrupt(Executable request) {
        assertEquals(
                BlockException.Kind.CORRUPT,
                assertThrows(BlockException.class, request).kind());
    }

    @Test
    void no_request_restores_the_length_of_a_truncated_file() throws IOException {
        try (FileDevice file = create()) {
            setLength(KEPT);
            assertFalse(file.writeNow(LAST, page()));
            assertCorrupt(() -> file.write(LAST, page(), WriteFlag.NONE));
            assertCorrupt(() -> file.zero(LAST, 4096, WriteFlag.UNMAP));
            assertCorrupt(() -> file.resize(2 * SIZE));
            assertCorrupt(() -> file.grow(2 * SIZE));
            assertCorrupt(file::flush);
            assertEquals(KEPT, Files.size(path()));
            file.read(0, page());
        }
    }

    @Test
    void the_missing_part_is_not_a_hole_after_another_program_has_extended_the_file() throws IOException {
        try (FileDevice file = create()) {
            setLength(KEPT);
            assertCorrupt(() -> file.read(KEPT, page()));
            setLength(SIZE);
            assertCorrupt(() -> file.read(KEPT, page()));
            assertFalse(file.readNow(KEPT, page()));
            assertEquals(List.of(Extent.of(KEPT, 4096, Extent.Kind.DATA)), file.extents(KEPT, 4096));
        }
    }

    @Test
    void a_truncation_after_a_durable_write_fails_the_next_flush_and_leaves_the_rest_readable() throws IOException {
        try (FileDevice file = create()) {
            writeDurably(file, LAST - 4096);
            setLength(KEPT);
            assertCorrupt(() -> DurableWrite.run(0, 0, file::flush));
            file.read(0, page());
        }
    }

    @Test
    void no_write_extends_a_truncated_file_that_is_no_longer_redundant() throws IOException {
        isRedundant = true;
        try (FileDevice file = create()) {
            writeDurably(file, LAST - 4096);
            isRedundant = false;
            setLength(KEPT);
            assertCorrupt(() -> writeDurably(file, 2 * KEPT));
            assertEquals(KEPT, Files.size(path()));
            file.read(0, page());
        }
    }

    @Test
    void the_upkeep_finds_a_truncation_after_durable_writes_have_extended_the_file() throws IOException {
        isRedundant = true;
        try (FileDevice file = create()) {
            setLength(KEPT);
            writeDurably(file, LAST - 4096);
            writeDurably(file, 0);
            file.measureForGuard();
            assertCorrupt(() -> writeDurably(file, 0));
            assertCorrupt(() -> file.read(KEPT, page()));
        }
    }

    @Test
    void a_write_to_the_end_does_not_hide_the_hole_that_an_earlier_write_has_left() throws IOException {
        isRedundant = true;
        try (FileDevice file = create()) {
            setLength(KEPT);
            writeDurably(file, LAST - 4096);
            assertCorrupt(() -> writeDurably(file, LAST));
            assertEquals(LAST, Files.size(path()));
            assertCorrupt(() -> file.read(KEPT, page()));
        }
    }

    @Test
    void the_hole_that_a_write_leaves_directly_after_a_truncation_is_never_read() throws IOException {
        try (FileDevice file = create()) {
            file.write(2 * KEPT, page(), WriteFlag.NONE);
            // This is the file if the truncation falls between the measurement and the write.
            setLength(KEPT);
            setLength(2 * KEPT + 4096);
            assertFalse(file.readNow(KEPT, page()));
            assertCorrupt(() -> file.read(KEPT, page()));
        }
    }

    @Test
    void the_hole_that_a_write_leaves_after_a_truncation_is_never_read() throws IOException {
        isRedundant = true;
        try (FileDevice file = create()) {
            setLength(KEPT);
            file.write(2 * KEPT, page(), WriteFlag.NONE);
            file.write(0, page(), WriteFlag.NONE);
            assertFalse(file.readNow(KEPT, page()));
            assertCorrupt(() -> file.read(KEPT, page()));
        }
    }

    @Test
    void a_resize_through_the_device_sets_the_length_that_is_guarded() throws IOException {
        try (FileDevice file = create()) {
            file.resize(KEPT);
            file.flush();
            file.grow(2 * SIZE);
            setLength(SIZE);
            assertCorrupt(file::flush);
        }
    }
}
