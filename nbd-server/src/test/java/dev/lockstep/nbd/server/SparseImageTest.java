package dev.lockstep.nbd.server;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.Extent;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.file.FileDevice;
import dev.lockstep.block.file.FileOptions;
import dev.lockstep.block.filter.FilterDevice;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.memory.MemoryDevice;
import dev.lockstep.nbd.Export;
import dev.lockstep.nbd.NbdProtocol;
import dev.lockstep.nbd.client.RemoteDevice;
import dev.lockstep.nbd.client.RemoteOptions;
import java.nio.ByteBuffer;
import java.nio.file.Path;
import java.util.List;
import java.util.concurrent.atomic.AtomicInteger;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;

/// Tests block status and hole chunks on fragmented disks.
class SparseImageTest {
    private static final int STRIDE = 128 << 10;
    private static final int SIZE = 100 * STRIDE;

    /// Counts the extents that the device below returns.
    private static final class Counting extends FilterDevice {
        final AtomicInteger extents = new AtomicInteger();

        Counting(BlockDevice child) {
            super(child);
        }

        @Override
        public List<Extent> extents(long offset, long length) throws BlockException {
            List<Extent> found = super.extents(offset, length);
            extents.addAndGet(found.size());
            return found;
        }
    }

    @Test
    void a_request_for_one_extent_examines_a_few_even_through_another_server(@TempDir Path directory) throws Exception {
        try (FileDevice file = FileDevice.create(FileOptions.of(directory.resolve("disk")), SIZE)) {
            for (long at = 0; at < SIZE; at += STRIDE) {
                file.write(at, ByteBuffer.allocate(STRIDE / 2), WriteFlag.NONE);
            }
            Counting counted = new Counting(file);
            Export disk = new Export("disk", counted);
            try (NbdServer origin = NbdServer.serve(disk);
                    RemoteDevice remote = RemoteDevice.open(RemoteOptions.of(origin.uri(disk)));
                    NbdServer proxy = NbdServer.serve(new Export("disk", remote));
                    RawClient client = RawClient.structured(proxy.addresses().getFirst(), "disk")) {
                client.send(RawClient.header(NbdProtocol.CMD_FLAG_REQ_ONE, NbdProtocol.CMD_BLOCK_STATUS, 1, 0, SIZE));
                ByteBuffer status = client.chunk().payload();
                assertEquals(STRIDE / 2, status.getInt(status.position() + 4));
                assertTrue(counted.extents.get() <= 4, counted.extents::toString);
            }
        }
    }

    @ParameterizedTest
    @ValueSource(booleans = {true, false})
    void a_small_read_is_split_at_a_known_hole_but_not_at_written_zeroes(boolean inline) throws Exception {
        BlockDevice disk = new FilterDevice(new MemoryDevice(SIZE)) {
            @Override
            public boolean readsAsZeroNow(long offset, long length) {
                return offset >= 2048 && offset + length <= 2560;
            }

            @Override
            public boolean readNow(long offset, ByteBuffer target) throws BlockException {
                return inline && super.readNow(offset, target);
            }
        };
        disk.write(2560, ByteBuffer.wrap(new byte[] {1}), WriteFlag.NONE);
        try (NbdServer server = NbdServer.serve(new Export("disk", new Gate(disk)));
                RawClient client = RawClient.structured(server.addresses().getFirst(), "disk")) {
            client.request(NbdProtocol.CMD_READ, 1, 2048, 2048);
            RawClient.Chunk hole = client.chunk();
            assertEquals(NbdProtocol.REPLY_TYPE_OFFSET_HOLE, hole.type());
            assertEquals(2048, hole.payload().getLong());
            assertEquals(512, hole.payload().getInt());
            RawClient.Chunk data = client.chunk();
            assertTrue(data.isLast());
            assertEquals(2560, data.payload().getLong());
            assertEquals(ByteBuffer.allocate(1536).put(0, (byte) 1), data.payload());
        }
    }
}
