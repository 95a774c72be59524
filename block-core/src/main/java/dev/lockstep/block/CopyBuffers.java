package dev.lockstep.block;

import dev.lockstep.block.posix.Libc;
import java.nio.ByteBuffer;

/// Direct buffers for copying, from the shared [BufferPool]. Allocating one costs more than a small copy. Thread-safe.
public final class CopyBuffers {
    /// The size of a buffer, a multiple of all common cluster sizes.
    public static final int BYTES = 256 << 10;

    private static final int PAGE_BYTES = Libc.PAGE_BYTES;

    private CopyBuffers() {}

    /// Returns a buffer of [#BYTES] bytes, which the caller passes to [#giveBack].
    public static ByteBuffer take() {
        return BufferPool.SHARED.take(BYTES);
    }

    /// Allocates a page-aligned direct buffer, as all large transfers should use.
    ///
    /// Direct I/O requires the alignment. Also, on AMD Zen 3 and later, the kernel's copy is four times slower if
    /// the destination's offset in its page is up to 31 bytes beyond the source's. An ordinary large allocation,
    /// which starts 16 bytes into a page, hits that case when it is filled from the page cache.
    public static ByteBuffer allocate(int bytes) {
        ByteBuffer buffer = ByteBuffer.allocateDirect(bytes + PAGE_BYTES);
        return buffer.slice(PAGE_BYTES - buffer.alignmentOffset(0, PAGE_BYTES), bytes);
    }

    /// Returns a buffer to the pool. The caller must not use it again.
    public static void giveBack(ByteBuffer buffer) {
        BufferPool.SHARED.release(buffer);
    }
}
