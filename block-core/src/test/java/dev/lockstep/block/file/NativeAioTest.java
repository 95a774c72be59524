package dev.lockstep.block.file;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.BlockDeviceContract;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.file.Iocb.Operation;
import java.io.IOException;
import java.lang.foreign.MemorySegment;
import java.nio.ByteBuffer;
import java.nio.file.Path;
import java.util.Objects;
import java.util.concurrent.atomic.AtomicInteger;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

/// Tests requests submitted through Linux native AIO.
class NativeAioTest {
    private static final int BLOCK = 4096;

    /// Exceeds the number of requests that can be in flight.
    private static final int CALLERS = 1000;

    private final NativeAio aio = Objects.requireNonNull(NativeAio.shared(), "io_setup failed");

    @TempDir(factory = OnDisk.class)
    Path directory;

    private final AtomicInteger taken = new AtomicInteger();
    private int fd = -1;
    private boolean hasNoWait;

    @BeforeEach
    void open() throws IOException {
        Path path = directory.resolve("disk.raw");
        FileOpener.create(path, CALLERS * BLOCK);
        hasNoWait = OnDisk.supportsNoWait(path);
        fd = Posix.open(path.toString(), Posix.O_RDWR | Posix.O_DIRECT | Posix.O_CLOEXEC, 0);
        ByteBuffer zeroes = block();
        for (int index = 0; index < CALLERS; index++) {
            assertEquals(BLOCK, Posix.pwrite(fd, address(zeroes), BLOCK, (long) index * BLOCK));
        }
        assertEquals(0, Posix.fdatasync(fd));
    }

    @AfterEach
    void close() {
        assertEquals(0, Posix.close(fd));
    }

    @Test
    void each_of_many_callers_gets_its_own_bytes() throws Exception {
        BlockDeviceContract.runAll(CALLERS, index -> {
            ByteBuffer bytes = block().putInt(0, index + 1);
            transfer(Operation.WRITE, bytes, (long) index * BLOCK);
            bytes.putInt(0, 0);
            transfer(Operation.READ, bytes, (long) index * BLOCK);
            assertEquals(index + 1, bytes.getInt(0));
        });
        assertEquals(hasNoWait, taken.get() > CALLERS, taken + " were taken");
    }

    /// A dirty page would collide with a direct write to its other sectors.
    @Test
    void zeroing_discarding_or_adding_a_sector_bypasses_the_page_cache() throws Exception {
        FileOptions options = FileOptions.of(directory.resolve("disk.raw"))
                .with(CacheMode.NONE)
                .with(FileOptions.Discard.UNMAP);
        try (FileDevice device = FileDevice.open(options)) {
            int sector = device.capabilities().alignment();
            device.zero(0, sector, WriteFlag.NONE);
            device.zero(BLOCK, sector, WriteFlag.UNMAP);
            device.discard(2 * BLOCK, sector);
            for (long offset = 0; offset < 3 * BLOCK; offset += BLOCK) {
                assertFalse(Posix.isCachedNow(fd, offset, BLOCK), "the page at " + offset);
            }
            long end = device.size();
            device.grow(end + sector);
            device.write(end, block().limit(sector), WriteFlag.NONE);
            for (long size : new long[] {end + 2L * sector, end + 3 * BLOCK}) {
                device.grow(size);
                assertEquals(size, directory.resolve("disk.raw").toFile().length());
                assertFalse(Posix.isCachedNow(fd, end, BLOCK), "the page at the old end");
            }
        }
    }

    @Test
    void an_interrupted_caller_gets_its_data_and_stays_interrupted() throws Exception {
        BlockDeviceContract.runAll(1, _ -> {
            ByteBuffer bytes = block().putInt(0, 7);
            assertEquals(BLOCK, Posix.pwrite(fd, address(bytes), BLOCK, 0));
            bytes.putInt(0, 0);
            Thread.currentThread().interrupt();
            transfer(Operation.READ, bytes, 0);
            assertEquals(7, bytes.getInt(0));
            assertTrue(Thread.interrupted());
        });
    }

    @Test
    void errors_are_reported_and_a_read_at_end_of_file_is_short() throws Exception {
        BlockDeviceContract.runAll(1, _ -> {
            long address = address(block());
            assertTrue(aio.transfer(Operation.READ, -1, address, BLOCK, 0) < 0);
            assertTrue(aio.transfer(Operation.READ, fd, address, BLOCK, 1) < 0);
            long end = CALLERS * BLOCK;
            assertEquals(hasNoWait ? 0 : -1, aio.transfer(Operation.READ, fd, address, BLOCK, end));
        });
    }

    /// Transfers data, falling back to blocking I/O if no slot is free or the drive's queue is full.
    private void transfer(Operation operation, ByteBuffer bytes, long offset) {
        long result = aio.transfer(operation, fd, address(bytes), BLOCK, offset);
        if (result >= 0) {
            taken.getAndIncrement();
        } else if (operation == Operation.READ) {
            result = Posix.pread(fd, address(bytes), BLOCK, offset);
        } else {
            result = Posix.pwrite(fd, address(bytes), BLOCK, offset);
        }
        assertEquals(BLOCK, result);
    }

    private static ByteBuffer block() {
        return ByteBuffer.allocateDirect(2 * BLOCK).alignedSlice(BLOCK).slice(0, BLOCK);
    }

    private static long address(ByteBuffer buffer) {
        return MemorySegment.ofBuffer(buffer).address();
    }
}
