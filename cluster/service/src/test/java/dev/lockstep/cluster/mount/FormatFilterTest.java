package dev.lockstep.cluster.mount;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.filter.FilterDevice;
import dev.lockstep.block.memory.MemoryDevice;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.util.Arrays;
import java.util.Set;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;

class FormatFilterTest {
    private static final int SIZE = 64 << 10;

    private final MemoryDevice disk = new MemoryDevice(SIZE);

    private static void fill(BlockDevice device, long offset, int length, int value) throws BlockException {
        byte[] bytes = new byte[length];
        Arrays.fill(bytes, (byte) value);
        device.write(offset, ByteBuffer.wrap(bytes), Set.of());
    }

    private static ByteBuffer content(BlockDevice device) throws BlockException {
        ByteBuffer all = ByteBuffer.allocate(SIZE);
        device.read(0, all);
        return all.clear();
    }

    /// Each variant has other content, at partly other offsets.
    private static void mkfs(BlockDevice device, int variant) throws BlockException {
        fill(device, 0, 8192, variant);
        device.zero(2048, 4096, Set.of());
        fill(device, variant * 16384L, 512, variant + 10);
        fill(device, 1024, 512, variant + 20);
    }

    private void interruptFormat(int completedWrites) {
        FormatFilter filter = new FormatFilter(new FilterDevice(disk) {
            private int writes;

            @Override
            public void write(long offset, ByteBuffer source, Set<WriteFlag> flags) throws BlockException {
                if (writes++ >= completedWrites) {
                    throw new BlockException(BlockException.Kind.IO, "crash");
                }
                super.write(offset, source, flags);
            }
        });
        assertThrows(IOException.class, () -> filter.format(() -> mkfs(filter, 1)));
    }

    @ParameterizedTest
    @ValueSource(ints = {0, 1, 2, 3, 4, 5})
    void a_format_that_is_interrupted_at_any_write_leaves_no_trace_in_the_next(int completedWrites) throws Exception {
        MemoryDevice expected = new MemoryDevice(SIZE);
        mkfs(expected, 2);
        interruptFormat(completedWrites);
        FormatFilter next = new FormatFilter(disk);
        assertTrue(next.isEmpty());
        next.format(() -> {
            mkfs(next, 2);
            assertEquals(content(expected), content(next));
        });
        assertEquals(content(expected), content(disk));
        assertFalse(next.isEmpty());
    }

    @ParameterizedTest
    @ValueSource(ints = {0, 100, 512, 4095, 16384, SIZE - 1})
    void data_that_is_written_after_an_interrupted_format_is_kept(int offset) throws IOException {
        interruptFormat(5);
        fill(disk, offset, 1, 99);
        assertFalse(new FormatFilter(disk).isEmpty());
    }

    @Test
    void a_file_system_that_has_lost_its_first_block_is_not_empty() throws Exception {
        FormatFilter filter = new FormatFilter(disk);
        filter.format(() -> mkfs(filter, 1));
        filter.zero(0, 4096, Set.of());
        assertFalse(filter.isEmpty());
    }
}
