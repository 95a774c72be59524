package dev.lockstep.block;

import java.lang.ref.WeakReference;
import java.nio.ByteBuffer;
import java.util.Deque;
import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.ConcurrentLinkedDeque;
import java.util.concurrent.atomic.AtomicLong;

/// Page-aligned direct buffers in sizes that are powers of two. Thread-safe.
///
/// It keeps at most [Budgets#IDLE_BUFFERS]. Only a garbage collection frees the others, and large transfers cause
/// none, so the pool reuses those too until then.
public final class BufferPool {
    private static final int SMALLEST_BYTES = 4096;

    private final Map<Integer, Deque<ByteBuffer>> free = new ConcurrentHashMap<>();
    private final Map<Integer, Deque<WeakReference<ByteBuffer>>> dropped = new ConcurrentHashMap<>();
    private final AtomicLong keptBytes = new AtomicLong();

    /// Returns a buffer whose limit is `bytes`.
    public ByteBuffer take(int bytes) {
        int capacity = Math.max(SMALLEST_BYTES, Integer.highestOneBit(bytes - 1) << 1);
        ByteBuffer kept = listOf(capacity).pollFirst();
        if (kept == null) {
            return reviveOrAllocate(capacity).clear().limit(bytes);
        }
        keptBytes.addAndGet(-capacity);
        return kept.clear().limit(bytes);
    }

    private ByteBuffer reviveOrAllocate(int capacity) {
        Deque<WeakReference<ByteBuffer>> candidates = droppedOf(capacity);
        for (var next = candidates.pollFirst(); next != null; next = candidates.pollFirst()) {
            ByteBuffer buffer = next.get();
            if (buffer != null) {
                return buffer;
            }
        }
        return CopyBuffers.allocate(capacity);
    }

    /// Takes back a buffer that nothing uses any more. A full pool drops its largest buffers first.
    public void release(ByteBuffer buffer) {
        keptBytes.addAndGet(buffer.capacity());
        listOf(buffer.capacity()).addFirst(buffer);
        for (int capacity = 1 << 30; capacity > 0 && keptBytes.get() > Budgets.IDLE_BUFFERS; capacity /= 2) {
            for (ByteBuffer last;
                    keptBytes.get() > Budgets.IDLE_BUFFERS
                            && (last = listOf(capacity).pollLast()) != null; ) {
                keptBytes.addAndGet(-capacity);
                droppedOf(capacity).addFirst(new WeakReference<>(last));
            }
        }
    }

    private Deque<WeakReference<ByteBuffer>> droppedOf(int capacity) {
        return dropped.computeIfAbsent(capacity, _ -> new ConcurrentLinkedDeque<>());
    }

    private Deque<ByteBuffer> listOf(int capacity) {
        return free.computeIfAbsent(capacity, _ -> new ConcurrentLinkedDeque<>());
    }
}
