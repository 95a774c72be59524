package dev.lockstep.nbd.junit;

import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.Extent;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.nbd.Export;
import dev.lockstep.nbd.client.RemoteDevice;
import dev.lockstep.nbd.client.RemoteOptions;
import dev.lockstep.nbd.server.NbdServer;
import java.nio.ByteBuffer;
import java.util.List;
import java.util.Set;
import java.util.concurrent.atomic.AtomicInteger;
import org.junit.jupiter.api.Test;

/// Tests that a device that implements only `size`, `read`, `write` and `flush` serves every NBD command.
class MinimalDeviceTest {
    private static final class ArrayDevice implements BlockDevice {
        final byte[] bytes = new byte[4096];
        final AtomicInteger flushes = new AtomicInteger();

        @Override
        public long size() {
            return bytes.length;
        }

        @Override
        public void read(long offset, ByteBuffer target) {
            target.put(bytes, (int) offset, target.remaining());
        }

        @Override
        public void write(long offset, ByteBuffer source, Set<WriteFlag> flags) {
            source.get(bytes, (int) offset, source.remaining());
        }

        @Override
        public void flush() {
            flushes.incrementAndGet();
        }
    }

    @Test
    void the_defaults_zero_discard_report_extents_and_honour_fua() throws Exception {
        ArrayDevice device = new ArrayDevice();
        Export export = new Export("", device);
        try (NbdServer server = NbdServer.serve(export);
                RemoteDevice disk = RemoteDevice.open(RemoteOptions.of(server.uri(export)))) {
            disk.write(1, ByteBuffer.wrap(new byte[] {1, 2, 3, 4}), WriteFlag.DURABLE);
            assertEquals(1, device.flushes.get());
            disk.zero(2, 2, WriteFlag.DURABLE);
            assertEquals(2, device.flushes.get());
            assertEquals(
                    BlockException.Kind.UNSUPPORTED,
                    assertThrows(BlockException.class, () -> disk.zero(0, 4096, Set.of(WriteFlag.FAST)))
                            .kind());
            disk.discard(0, 4096);
            ByteBuffer read = ByteBuffer.allocate(6);
            disk.read(0, read);
            assertArrayEquals(new byte[] {0, 1, 0, 0, 4, 0}, read.array());
            assertEquals(List.of(Extent.of(0, 4096, Extent.Kind.DATA)), disk.extents(0, 4096));
        }
    }
}
