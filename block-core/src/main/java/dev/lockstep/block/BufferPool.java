package dev.lockstep.block;

import dev.lockstep.block.posix.Libc;
import java.lang.foreign.MemorySegment;
import java.lang.ref.WeakReference;
import java.nio.ByteBuffer;
import java.nio.ByteOrder;
import java.util.Deque;
import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.ConcurrentLinkedDeque;
import java.util.concurrent.atomic.AtomicLong;

/// Page-aligned direct buffers in sizes that are powers of two. Thread-safe.
///
/// It keeps at most [Budgets#IDLE_BUFFERS]. The others return their pages to the system at once. Only a garbage
/// collection frees their addresses, and large transfers cause none, so the pool reuses those too until then.
public final class BufferPool {
    /// The pool of the process.
    public static final BufferPool SHARED = new BufferPool();

    private static final int SMALLEST_BYTES = 4096;
    private static final int MADV_DONTNEED = 4;

    private final Map<Integer, Deque<ByteBuffer>> free = new ConcurrentHashMap<>();
    private final Map<Integer, Deque<WeakReference<ByteBuffer>>> dropped = new ConcurrentHashMap<>();
    private final AtomicLong keptBytes = new AtomicLong();

    BufferPool() {}

    /// Returns a big-endian buffer whose limit is `bytes`. The one used last is most likely in the processor's cache.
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
        GarbageLimit.countBuffer(capacity);
        return CopyBuffers.allocate(capacity);
    }

    /// Takes back a buffer that nothing uses any more. A full pool drops other sizes first, from the largest down.
    public void release(ByteBuffer buffer) {
        int released = buffer.capacity();
        listOf(released).addFirst(buffer.order(ByteOrder.BIG_ENDIAN));
        if (keptBytes.addAndGet(released) > Budgets.IDLE_BUFFERS) {
            for (int capacity = 1 << 30; capacity >= SMALLEST_BYTES; capacity /= 2) {
                if (capacity != released) {
                    dropExcess(capacity);
                }
            }
            dropExcess(released);
        }
    }

    private void dropExcess(int capacity) {
        for (ByteBuffer last;
                keptBytes.get() > Budgets.IDLE_BUFFERS
                        && (last = listOf(capacity).pollLast()) != null; ) {
            keptBytes.addAndGet(-capacity);
            // The kernel would round a part of a page up.
            long address = MemorySegment.ofBuffer(last.clear()).address();
            int _ = Libc.call("madvise", address, capacity & -Libc.PAGE_BYTES, MADV_DONTNEED);
            droppedOf(capacity).addFirst(new WeakReference<>(last));
        }
    }

    private Deque<WeakReference<ByteBuffer>> droppedOf(int capacity) {
        return dropped.computeIfAbsent(capacity, _ -> new ConcurrentLinkedDeque<>());
    }

    private Deque<ByteBuffer> listOf(int capacity) {
        return free.computeIfAbsent(capacity, _ -> new ConcurrentLinkedDeque<>());
    }
}
