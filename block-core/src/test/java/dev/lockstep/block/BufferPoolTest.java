package dev.lockstep.block;

import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertSame;

import java.lang.ref.WeakReference;
import java.nio.ByteBuffer;
import org.junit.jupiter.api.Test;

class BufferPoolTest {
    @Test
    void a_full_pool_drops_a_large_buffer_to_keep_a_small_one() {
        BufferPool pool = new BufferPool();
        int largeBytes = (int) Long.highestOneBit(Budgets.IDLE_BUFFERS);
        ByteBuffer small = pool.take(4096);
        WeakReference<ByteBuffer> large = takeAndRelease(pool, largeBytes);
        for (long kept = largeBytes; kept < Budgets.IDLE_BUFFERS; kept += 8192) {
            pool.release(CopyBuffers.allocate(8192));
        }

        pool.release(small);

        await().until(() -> {
            System.gc();
            return large.get() == null;
        });
        assertSame(small, pool.take(4096));
    }

    @Test
    void a_dropped_buffer_returns_its_pages_and_is_reused_until_it_is_collected() {
        BufferPool pool = new BufferPool();
        int bytes = (int) Budgets.IDLE_BUFFERS + 1;
        ByteBuffer dropped = pool.take(bytes);
        pool.release(dropped.put(0, (byte) 1));

        assertSame(dropped, pool.take(bytes));
        assertEquals(0, dropped.get(0));
    }

    private static WeakReference<ByteBuffer> takeAndRelease(BufferPool pool, int bytes) {
        ByteBuffer buffer = pool.take(bytes);
        pool.release(buffer);
        return new WeakReference<>(buffer);
    }
}
