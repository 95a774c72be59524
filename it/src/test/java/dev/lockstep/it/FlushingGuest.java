package dev.lockstep.it;

import static java.nio.charset.StandardCharsets.US_ASCII;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.nbd.NbdUri;
import dev.lockstep.nbd.client.RemoteDevice;
import dev.lockstep.nbd.client.RemoteOptions;
import java.nio.ByteBuffer;
import java.time.Duration;
import java.util.BitSet;
import java.util.Random;

/// A guest that writes numbered versions of blocks, and knows which versions a flush has made durable. It uses
/// the start of each 4 MiB region of the disk. One thread at a time may use it.
public final class FlushingGuest {
    public static final int DISK_BYTES = 64 << 20;

    private static final int BLOCK_BYTES = 4096;
    private static final int REGION_BLOCKS = 1024;
    private static final int USED_BLOCKS = 128;
    private static final int BLOCKS = DISK_BYTES / BLOCK_BYTES;

    private final Random random;

    /// For each block, the last version that was sent. Version 0 is zeroes.
    private final int[] sent = new int[BLOCKS];

    /// For each block, the last version that a successful flush has covered.
    private final int[] durable = new int[BLOCKS];

    public FlushingGuest(long seed) {
        random = new Random(seed);
    }

    public Connection connect(String uri) throws BlockException {
        return new Connection(RemoteDevice.open(
                RemoteOptions.of(NbdUri.parse(uri)).withDeadlines(Duration.ofMinutes(1), Duration.ofMinutes(1))));
    }

    /// A connection, which is not used again after an error.
    public final class Connection implements AutoCloseable {
        private final RemoteDevice disk;

        /// The blocks whose last version has been acknowledged since the last flush.
        private final BitSet unflushed = new BitSet();

        private Connection(RemoteDevice disk) {
            this.disk = disk;
        }

        /// Makes random writes of up to 32 KiB, without a flush.
        public void write(int writes) throws BlockException {
            for (int done = 0; done < writes; done++) {
                int count = 1 + random.nextInt(8);
                int first =
                        random.nextInt(BLOCKS / REGION_BLOCKS) * REGION_BLOCKS + random.nextInt(USED_BLOCKS - count);
                ByteBuffer data = ByteBuffer.allocate(count * BLOCK_BYTES);
                for (int block = first; block < first + count; block++) {
                    data.put(content(block, ++sent[block]));
                }
                disk.write((long) first * BLOCK_BYTES, data.flip(), WriteFlag.NONE);
                unflushed.set(first, first + count);
            }
        }

        public void flush() throws BlockException {
            disk.flush();
            unflushed.stream().forEach(block -> durable[block] = sent[block]);
            unflushed.clear();
        }

        /// Reads the blocks that the guest uses, and checks them as [FlushingGuest#check] does.
        public void check() throws BlockException {
            ByteBuffer data = ByteBuffer.allocate(USED_BLOCKS * BLOCK_BYTES);
            for (int first = 0; first < BLOCKS; first += REGION_BLOCKS) {
                disk.read((long) first * BLOCK_BYTES, data.clear());
                checkBlocks(first, data.array());
            }
        }

        @Override
        public void close() {
            disk.close();
        }
    }

    /// Asserts that each block of a disk has its durable version or a later one.
    public void check(byte[] disk) {
        assertEquals(DISK_BYTES, disk.length);
        checkBlocks(0, disk);
    }

    private void checkBlocks(int first, byte[] data) {
        for (int block = first; block < first + data.length / BLOCK_BYTES; block++) {
            ByteBuffer found = ByteBuffer.wrap(data, (block - first) * BLOCK_BYTES, BLOCK_BYTES)
                    .slice();
            int version = found.getInt(0);
            assertEquals(content(block, version), found, "block %d is corrupt".formatted(block));
            assertTrue(
                    durable[block] <= version && version <= sent[block],
                    "block %d has version %d; %d was flushed and %d sent"
                            .formatted(block, version, durable[block], sent[block]));
        }
    }

    /// A failing drive recognises the text.
    private static ByteBuffer content(int block, int version) {
        ByteBuffer content = ByteBuffer.allocate(BLOCK_BYTES);
        if (version != 0) {
            content.putInt(version).putInt(block).put("guest data".getBytes(US_ASCII));
            content.putInt(BLOCK_BYTES - Integer.BYTES, version);
        }
        return content.clear();
    }
}
