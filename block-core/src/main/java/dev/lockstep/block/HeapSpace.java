package dev.lockstep.block;

import dev.lockstep.block.BlockException.Kind;

/// Refuses work that would fill the heap, where an [OutOfMemoryError] could hit any thread. Thread-safe.
public final class HeapSpace {
    /// So many objects of a kind are always admitted, so that a full cache cannot stop a failover or a repair.
    private static final int ALWAYS_ADMITTED = 128;

    /// A table up to this size is always read, such as an L2 slice or the L1 table of 16 TiB.
    private static final int TABLE_BYTES_ADMITTED = 256 << 10;

    private static final long HEAP = Runtime.getRuntime().maxMemory();

    /// What must stay free for requests, and as much again each for caches and for monitor commands.
    private static final long RESERVE = Math.min(HEAP / 8, 64 << 20);

    private HeapSpace() {}

    /// Fails unless there is space for one more lasting object, such as a node.
    ///
    /// @param count how many of its kind there are
    /// @param what the object, for the message
    public static void admit(int count, String what) throws BlockException {
        if (count >= ALWAYS_ADMITTED) {
            require(2 * RESERVE, what, "Close or remove others");
        }
    }

    /// Fails unless a table of an image can be read and decoded, which takes twice its size.
    public static void requireForTable(long bytes, String table, String image) throws BlockException {
        if (bytes > TABLE_BYTES_ADMITTED) {
            require(2 * bytes, "the %s of %s".formatted(table, image), "Close other images");
        }
    }

    /// Fails unless `bytes` can be allocated. It collects garbage first if the heap seems too full.
    ///
    /// @param remedy an alternative to more memory, for the message
    public static void require(long bytes, String what, String remedy) throws BlockException {
        if (isShortOf(bytes)) {
            System.gc();
        }
        if (isShortOf(bytes)) {
            throw new BlockException(
                    Kind.NO_MEMORY,
                    "the Java heap of %d MiB has no space for %s. %s, or raise it with LOCKSTEP_JAVA_OPTS=-Xmx..."
                            .formatted(HEAP >> 20, what, remedy));
        }
    }

    private static boolean isShortOf(long bytes) {
        Runtime runtime = Runtime.getRuntime();
        return runtime.totalMemory() - runtime.freeMemory() + bytes > HEAP - RESERVE;
    }
}
