package dev.lockstep.block.file;

import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;

import dev.lockstep.block.BlockDeviceContract;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Arrays;
import java.util.Random;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

/// Tests when a direct I/O read is awaited inline on the calling thread.
class InlineReadsTest {
    private static final int BLOCK = 4096;

    @TempDir(factory = OnDisk.class)
    Path directory;

    private final byte[] contents = new byte[16 * BLOCK];
    private FileDevice device;

    @BeforeEach
    void open() throws IOException {
        new Random(1).nextBytes(contents);
        Path path = Files.write(directory.resolve("disk.raw"), contents);
        device = FileDevice.open(FileOptions.of(path).with(CacheMode.NONE));
        device.flush();
    }

    @AfterEach
    void close() throws IOException {
        device.close();
    }

    @Test
    void sequentially_issued_reads_are_awaited_inline() throws Exception {
        assertFalse(device.readNow(0, ByteBuffer.allocateDirect(BLOCK)), "not known yet");
        byte[] found = new byte[2 * BLOCK];
        ByteBuffer unaligned = ByteBuffer.allocateDirect(found.length + 1).position(1);
        if (!OnDisk.supportsNoWait(directory.resolve("disk.raw"))) {
            handOver(1);
            assertFalse(device.readNow(BLOCK, unaligned));
            return;
        }
        await().until(() -> {
            handOver(1);
            return device.readNow(BLOCK, unaligned);
        });
        unaligned.get(1, found);
        assertArrayEquals(Arrays.copyOfRange(contents, BLOCK, 3 * BLOCK), found);
    }

    @Test
    void reads_are_not_awaited_inline_after_concurrent_reads() throws Exception {
        assertFalse(device.readNow(0, ByteBuffer.allocateDirect(BLOCK)));
        assertFalse(device.readNow(BLOCK, ByteBuffer.allocateDirect(BLOCK)));
        handOver(2);
        assertFalse(device.readNow(0, ByteBuffer.allocateDirect(BLOCK)));
    }

    /// Retries declined reads on the slow path, as a server does.
    private void handOver(int reads) throws Exception {
        BlockDeviceContract.runAll(
                reads,
                index -> device.read(
                        (long) index * BLOCK,
                        ByteBuffer.allocateDirect(2 * BLOCK).alignedSlice(BLOCK).limit(BLOCK)));
    }
}
