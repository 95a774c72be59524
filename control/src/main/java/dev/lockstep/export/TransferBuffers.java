package dev.lockstep.export;

import dev.lockstep.block.Budgets;
import dev.lockstep.block.CopyBuffers;
import dev.lockstep.block.Pool;
import java.nio.ByteBuffer;
import java.util.List;
import java.util.stream.IntStream;

/// Page-aligned direct buffers of 4 KiB, 16 KiB and so on up to 1 MiB, for requests that may block.
/// Thread-safe.
public final class TransferBuffers {
    /// The size of the largest buffer.
    public static final int BYTES_MAX = 1 << 20;

    /// The memory that the requests of one vhost-user queue may hold, and that the idle buffers of one size may take.
    public static final int BUDGET_BYTES = Budgets.VHOST_REQUESTS;

    private static final int BYTES_MIN = 4 << 10;
    private static final int IDLE_MAX = 256;

    private static final List<Pool<ByteBuffer>> POOLS = IntStream.iterate(
                    BYTES_MIN, bytes -> bytes <= BYTES_MAX, bytes -> 4 * bytes)
            .mapToObj(bytes ->
                    new Pool<>(Math.min(IDLE_MAX, BUDGET_BYTES / bytes), () -> CopyBuffers.allocate(bytes), _ -> {}))
            .toList();

    private TransferBuffers() {}

    /// Returns a buffer whose limit is `bytes`, which the caller passes to [#giveBack].
    public static ByteBuffer take(int bytes) {
        return pool(bytes).take().clear().limit(bytes);
    }

    /// Returns a buffer to its pool. The caller must not use it again.
    public static void giveBack(ByteBuffer buffer) {
        pool(buffer.capacity()).giveBack(buffer);
    }

    /// Returns the memory that a buffer for some bytes takes.
    public static int capacityFor(int bytes) {
        return BYTES_MIN << (2 * index(bytes));
    }

    private static Pool<ByteBuffer> pool(int bytes) {
        return POOLS.get(index(bytes));
    }

    private static int index(int bytes) {
        int index = 0;
        while (BYTES_MIN << (2 * index) < bytes) {
            index++;
        }
        return index;
    }
}
