package dev.lockstep.block.file;

import java.lang.foreign.Arena;
import java.lang.foreign.MemorySegment;
import java.nio.ByteBuffer;
import java.nio.ByteOrder;
import java.util.concurrent.atomic.AtomicReferenceArray;
import org.jspecify.annotations.Nullable;

/// Reusable native memory for a system call's `errno`, `iovec` and `rusage`, so that calls do not
/// allocate.
///
/// Each platform thread owns one instance. Virtual threads are too numerous for that: on hot paths
/// they borrow one from a fixed set, and return it before they can be unmounted.
final class Scratch {
    /// A power of two larger than the number of carrier threads.
    private static final int POOLED_MAX = 256;

    // Offsets in the memory of an instance. `errno` is at 0.
    private static final int IOVEC = Long.BYTES;
    private static final int RUSAGE = IOVEC + 2 * Long.BYTES;

    private static final int CACHE_RANGE = RUSAGE;
    private static final int CACHE_STAT = CACHE_RANGE + 2 * Long.BYTES;

    private static final int STATX = RUSAGE;
    private static final int STATX_SIZE = STATX + 5 * Long.BYTES;

    /// Five cache lines, so that threads share none. The `statx` at the end takes 32 words.
    private static final long BYTES = 320;

    private static final long ALIGNMENT = 64;

    private static final int VOLUNTARY_SWITCHES = RUSAGE + 16 * Long.BYTES;

    private static final ThreadLocal<Scratch> OF_THREAD =
            ThreadLocal.withInitial(() -> new Scratch(-1, Arena.ofAuto().allocate(BYTES, ALIGNMENT)));

    /// Initialized lazily, because most commands never borrow an instance.
    private static final class Pooled {
        static final AtomicReferenceArray<@Nullable Scratch> ALL = newPool();

        private Pooled() {}
    }

    /// The error number of a call.
    final MemorySegment errno;

    /// A view of the whole memory. It is a buffer because the JVM generates code for each value
    /// type that is accessed through a segment.
    private final ByteBuffer memory;

    /// The index in [Pooled], or -1 if a thread owns this instance.
    private final int place;

    /// @param memory at least [#BYTES]
    private Scratch(int place, MemorySegment memory) {
        this.place = place;
        errno = memory;
        this.memory = memory.asByteBuffer().order(ByteOrder.nativeOrder());
    }

    /// Returns the calling thread's instance. On a virtual thread this allocates, so use it only
    /// for rare calls.
    static Scratch ofThread() {
        return OF_THREAD.get();
    }

    /// Returns the platform thread's instance, or lends one until [#release]. Returns null if none
    /// is free.
    static @Nullable Scratch take() {
        Thread thread = Thread.currentThread();
        if (!thread.isVirtual()) {
            return OF_THREAD.get();
        }
        int start = (int) thread.threadId();
        for (int index = 0; index < POOLED_MAX; index++) {
            Scratch scratch = Pooled.ALL.getAndSet((start + index) & (POOLED_MAX - 1), null);
            if (scratch != null) {
                return scratch;
            }
        }
        return null;
    }

    void release() {
        if (place >= 0) {
            Pooled.ALL.set(place, this);
        }
    }

    /// Returns `result`, or the negated `errno` if the call failed.
    long resultOf(long result) {
        return result >= 0 ? result : -memory.getInt(0);
    }

    /// Fills in a `struct iovec { void *base; size_t length; }` and returns its address.
    long iovec(long address, long length) {
        memory.putLong(IOVEC, address);
        memory.putLong(IOVEC + Long.BYTES, length);
        return errno.address() + IOVEC;
    }

    /// Fills in a `struct cachestat_range { u64 offset, length; }` and returns its address. It and
    /// the `cachestat` overlap the `rusage`.
    long cacheRange(long offset, long length) {
        memory.putLong(CACHE_RANGE, offset);
        memory.putLong(CACHE_RANGE + Long.BYTES, length);
        return errno.address() + CACHE_RANGE;
    }

    /// The address of a `struct cachestat` to be filled.
    long cacheStat() {
        return errno.address() + CACHE_STAT;
    }

    /// Returns `nr_cache` of the `cachestat`.
    long cachedPages() {
        return memory.getLong(CACHE_STAT);
    }

    /// Stores an empty string and returns its address. It overlaps the `iovec`.
    long emptyText() {
        return iovec(0, 0);
    }

    /// The address of a `struct statx` to be filled. It overlaps the `rusage`.
    long statx() {
        return errno.address() + STATX;
    }

    /// Returns `stx_size` of the `statx`.
    long statxSize() {
        return memory.getLong(STATX_SIZE);
    }

    /// The address of a `struct rusage` to be filled.
    long rusage() {
        return errno.address() + RUSAGE;
    }

    /// Returns `ru_nvcsw` of the `rusage`.
    long voluntarySwitches() {
        return memory.getLong(VOLUNTARY_SWITCHES);
    }

    private static AtomicReferenceArray<@Nullable Scratch> newPool() {
        AtomicReferenceArray<@Nullable Scratch> all = new AtomicReferenceArray<>(POOLED_MAX);
        MemorySegment memory = Arena.ofAuto().allocate(POOLED_MAX * BYTES, ALIGNMENT);
        for (int place = 0; place < POOLED_MAX; place++) {
            all.set(place, new Scratch(place, memory.asSlice(place * BYTES, BYTES)));
        }
        return all;
    }
}
