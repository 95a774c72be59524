package dev.lockstep.block.file;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.NeedsRoot;
import dev.lockstep.block.Seeds;
import java.io.IOException;
import java.io.RandomAccessFile;
import java.nio.ByteBuffer;
import java.nio.file.Path;
import java.util.Arrays;
import java.util.Random;
import java.util.Set;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

/// Reads a sparse file whose device has begun to look for holes, while another descriptor changes it.
@NeedsRoot
class CachedReadsTest {
    private static final int PAGE = FileSpace.PAGE_BYTES;
    private static final long GIB = 1L << 30;
    private static final long SIZE = 64 * GIB;

    @TempDir(factory = OnDisk.class)
    Path directory;

    private FileDevice device;
    private RandomAccessFile other;
    private int fd;

    /// The next page that nothing has read or written.
    private long unread = GIB;

    @BeforeEach
    void open() throws IOException {
        Path path = directory.resolve("disk.raw");
        device = FileDevice.create(FileOptions.of(path), SIZE);
        other = new RandomAccessFile(path.toFile(), "rw");
        fd = Posix.open(path.toString(), Posix.O_RDONLY | Posix.O_CLOEXEC, 0);
        assertTrue(Set.of(Posix.EXT4_MAGIC, Posix.XFS_MAGIC).contains(Posix.fileSystem(fd)), "needs ext4 or XFS");
        device.read(0, ByteBuffer.allocateDirect(PAGE));
        assertTrue(Posix.isCachedNow(fd, 0, PAGE), "needs a kernel with cachestat");
    }

    @AfterEach
    void close() throws IOException {
        Posix.close(fd);
        other.close();
        device.close();
    }

    @Test
    void holes_read_as_zeroes_without_filling_the_page_cache() throws IOException {
        readHolesUntilOneStaysUncached();
        other.seek(SIZE - 1);
        other.write(1);
        readHolesUntilOneStaysUncached();
    }

    @Test
    void unsynced_data_beside_and_within_former_holes_is_read() throws IOException {
        Random random = new Random(Seeds.get());
        for (long page = 1 << 20; page < 21 << 20; page += 1 << 20) {
            readHolesUntilOneStaysUncached();
            int length = 1 + random.nextInt(3 * PAGE);
            long offset = page - random.nextInt(length);
            // The last byte of the read is the first of its page in half of the rounds.
            offset = random.nextBoolean() ? offset : page + 1 - length;
            other.seek(page);
            other.write(7);
            byte[] expected = new byte[length];
            expected[(int) (page - offset)] = 7;
            assertEquals(ByteBuffer.wrap(expected), read(offset, length));
        }
    }

    @Test
    void the_truncated_part_of_a_file_is_not_a_hole() throws IOException {
        readHolesUntilOneStaysUncached();
        other.setLength(SIZE - PAGE);
        assertFalse(device.readNow(SIZE - PAGE, ByteBuffer.allocateDirect(PAGE)));
        assertFalse(device.readNow(SIZE - 2L * PAGE, ByteBuffer.allocateDirect(2 * PAGE)));
        BlockException thrown = assertThrows(BlockException.class, () -> read(SIZE - PAGE, PAGE));
        assertTrue(thrown.toString().contains("truncated"), thrown.toString());
    }

    private void readHolesUntilOneStaysUncached() throws BlockException {
        do {
            unread += 256 << 10;
            assertTrue(unread < SIZE - GIB, "every hole was read through the page cache");
            assertEquals(ByteBuffer.allocate(PAGE), read(unread, PAGE));
        } while (Posix.isCachedNow(fd, unread, PAGE));
    }

    /// Reads into a buffer that is not zero, as the fast path does unless it declines.
    private ByteBuffer read(long offset, int length) throws BlockException {
        byte[] ones = new byte[length];
        Arrays.fill(ones, (byte) 1);
        ByteBuffer target = ByteBuffer.allocateDirect(length).put(ones).flip();
        if (!device.readNow(offset, target)) {
            device.read(offset, target);
        }
        return target.flip();
    }
}
