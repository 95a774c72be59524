package dev.lockstep.block.filter;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockDeviceContract;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.DiskModel;
import dev.lockstep.block.Pending;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.WriteRecord;
import dev.lockstep.block.memory.MemoryDevice;
import java.nio.ByteBuffer;
import java.util.Set;
import org.junit.jupiter.api.Test;

/// Runs the contract of devices on a filter that inverts its bytes and does not override the fast paths.
class FilterDeviceTest extends BlockDeviceContract {
    private static class Inverter extends FilterDevice {
        Inverter(long size) {
            super(new MemoryDevice(size));
        }

        private static ByteBuffer inverted(ByteBuffer source) {
            ByteBuffer result = ByteBuffer.allocate(source.remaining());
            while (source.hasRemaining()) {
                result.put((byte) ~source.get());
            }
            return result.flip();
        }

        @Override
        public void read(long offset, ByteBuffer target) throws BlockException {
            target.put(inverted(ByteBuffer.wrap(DiskModel.read(child, offset, target.remaining()))));
        }

        @Override
        public void write(long offset, ByteBuffer source, Set<WriteFlag> flags) throws BlockException {
            child.write(offset, inverted(source), flags);
        }

        @Override
        public void zero(long offset, long length, Set<WriteFlag> flags) throws BlockException {
            write(offset, ByteBuffer.allocate((int) length), WriteFlag.NONE);
        }

        @Override
        public void discard(long offset, long length) {}
    }

    @Override
    protected BlockDevice create(byte[] contents) throws Exception {
        Inverter filter = new Inverter(contents.length);
        filter.write(0, ByteBuffer.wrap(contents), WriteFlag.NONE);
        return filter;
    }

    @Test
    void a_subclass_cannot_bypass_its_superclass() throws BlockException {
        BlockDevice filter = new Inverter(512) {
            @Override
            public boolean writeNow(long offset, ByteBuffer source) throws BlockException {
                return offset == 0 && super.writeNow(offset, source);
            }
        };
        assertFalse(filter.writeNow(0, ByteBuffer.allocate(512)));
    }

    @Test
    void a_record_does_not_bypass_a_filter_of_writes() {
        BlockDevice starting = new FilterDevice(new MemoryDevice(512)) {
            @Override
            public Pending startWriteNow(WriteRecord record, long offset, ByteBuffer source) {
                return Pending.DONE;
            }
        };
        BlockDevice filter = new FilterDevice(starting) {
            @Override
            public void write(long offset, ByteBuffer source, Set<WriteFlag> flags) {}

            @Override
            public boolean writeNow(long offset, ByteBuffer source) {
                return true;
            }
        };

        assertNull(filter.startWriteNow(new WriteRecord(), 0, ByteBuffer.allocate(512)));
        assertEquals(
                Pending.DONE,
                new FilterDevice(starting) {}.startWriteNow(new WriteRecord(), 0, ByteBuffer.allocate(512)));
    }

    @Test
    void a_filter_of_writes_keeps_the_fast_path_of_reads() throws BlockException {
        BlockDevice filter = new FilterDevice(new MemoryDevice(512)) {
            @Override
            public void write(long offset, ByteBuffer source, Set<WriteFlag> flags) {}
        };
        assertTrue(filter.readNow(0, ByteBuffer.allocate(512)));
        assertFalse(filter.writeNow(0, ByteBuffer.allocate(512)));
    }
}
