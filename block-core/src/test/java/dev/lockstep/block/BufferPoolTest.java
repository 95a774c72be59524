package dev.lockstep.block;

import static org.junit.jupiter.api.Assertions.assertNotSame;
import static org.junit.jupiter.api.Assertions.assertSame;

import java.nio.ByteBuffer;
import org.junit.jupiter.api.Test;

class BufferPoolTest {
    @Test
    void a_full_pool_drops_a_large_buffer_to_keep_a_small_one() {
        BufferPool pool = new BufferPool();
        int largeBytes = (int) Long.highestOneBit(Budgets.IDLE_BUFFERS);
        ByteBuffer large = pool.take(largeBytes);
        ByteBuffer small = pool.take(4096);
        pool.release(large);
        for (long kept = largeBytes; kept < Budgets.IDLE_BUFFERS; kept += 8192) {
            pool.release(CopyBuffers.allocate(8192));
        }

        pool.release(small);

        assertSame(small, pool.take(4096));
        assertNotSame(large, pool.take(largeBytes));
    }
}
