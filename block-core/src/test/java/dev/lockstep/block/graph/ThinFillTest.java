package dev.lockstep.block.graph;

import static org.junit.jupiter.api.Assertions.assertEquals;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.Extent;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.filter.FilterDevice;
import dev.lockstep.block.memory.MemoryDevice;
import java.nio.ByteBuffer;
import java.util.List;
import java.util.Map;
import java.util.Set;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;

/// Zeroing a node that receives a thin copy.
class ThinFillTest {
    private static final int SIZE = 4 << 20;

    /// Reports no holes and allocates all that it zeroes, as a thin LVM volume does.
    private static final class ThinVolume extends FilterDevice {
        private long zeroedBytes;

        ThinVolume() {
            super(new MemoryDevice(SIZE));
        }

        @Override
        public List<Extent> extents(long offset, long length) {
            return List.of(Extent.of(offset, length, Extent.Kind.DATA));
        }

        @Override
        public void zero(long offset, long length, Set<WriteFlag> flags) throws BlockException {
            if (flags.contains(WriteFlag.FAST)) {
                throw new BlockException(BlockException.Kind.UNSUPPORTED, "a fast zero is not possible");
            }
            zeroedBytes += length;
            super.zero(offset, length, flags);
        }
    }

    @ParameterizedTest
    @CsvSource({"true, 262144", "false, 4194304"})
    void only_old_data_is_zeroed_on_a_device_that_cannot_unmap(boolean isThin, long zeroedBytes) throws BlockException {
        ThinVolume volume = new ThinVolume();
        Graph graph = new Graph();
        Node node = new Node("volume", "host_device", "", volume, Map.of());
        graph.add(node);
        Gate copy = graph.connect(node, "copy", Access.shared(false));
        copy.write(SIZE / 2 + 7, ByteBuffer.wrap(new byte[] {1}), WriteFlag.NONE);
        node.setFilledThinly(isThin);

        copy.zero(0, SIZE, WriteFlag.UNMAP);

        ByteBuffer content = ByteBuffer.allocate(SIZE);
        copy.read(0, content.duplicate());
        assertEquals(ByteBuffer.allocate(SIZE), content);
        assertEquals(zeroedBytes, volume.zeroedBytes);
    }
}
