package dev.lockstep.it;

import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.nbd.client.RemoteDevice;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Random;
import java.util.Set;

/// A guest that fills blocks with increasing numbers, so that it can check the disk after a crash. Not thread-safe.
public final class NumberedBlocks {
    public static final int BLOCK = 4096;
    public static final int BLOCKS = 2048;

    private final Random random;

    /// For each block, the last durable number and the last number written.
    private final int[] durable = new int[BLOCKS];

    private final int[] written = new int[BLOCKS];
    private volatile int last;

    /// Creates a guest for a disk that is all zeroes.
    public NumberedBlocks(Random random) {
        this.random = random;
    }

    /// The last number that was written.
    public int last() {
        return last;
    }

    /// Writes `count` blocks.
    ///
    /// @param flushEvery the number of writes between flushes, or 1 to make each write durable
    public void write(RemoteDevice disk, int count, int flushEvery) throws BlockException {
        Set<WriteFlag> flags = flushEvery == 1 ? Set.of(WriteFlag.FUA) : WriteFlag.NONE;
        for (int end = last + count; last < end; ) {
            int number = last + 1;
            int block = random.nextInt(BLOCKS);
            ByteBuffer bytes = ByteBuffer.allocate(BLOCK);
            while (bytes.hasRemaining()) {
                bytes.putInt(number);
            }
            written[block] = number;
            disk.write((long) block * BLOCK, bytes.flip(), flags);
            if (flushEvery == 1) {
                durable[block] = number;
            } else if (number % flushEvery == 0) {
                disk.flush();
                System.arraycopy(written, 0, durable, 0, BLOCKS);
            }
            last = number;
        }
    }

    /// Checks that each block holds its last durable number or a later one, and continues from that state.
    ///
    /// @param disk a raw copy of the disk
    public void verify(Path disk) throws IOException {
        ByteBuffer bytes = ByteBuffer.wrap(Files.readAllBytes(disk));
        for (int block = 0; block < BLOCKS; block++) {
            int found = bytes.getInt(block * BLOCK);
            assertTrue(
                    found >= durable[block] && found <= written[block],
                    "block %d has %d, and %d was durable".formatted(block, found, durable[block]));
            for (int at = 0; at < BLOCK; at += Integer.BYTES) {
                assertTrue(bytes.getInt(block * BLOCK + at) == found, "block " + block + " is torn");
            }
            durable[block] = found;
            written[block] = found;
        }
    }
}
