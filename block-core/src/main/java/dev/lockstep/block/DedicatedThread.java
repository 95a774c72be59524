package dev.lockstep.block;

/// Marks a platform thread that works for one disk only, so that a wait for that disk delays no other.
///
/// On such a thread, [BlockDevice#writeNow] may wait for the page cache. It still declines a write that needs a
/// read or a sync first, because such writes are faster in parallel.
///
/// @hidden
public final class DedicatedThread {
    private static final ScopedValue<Boolean> DEDICATED = ScopedValue.newInstance();

    private DedicatedThread() {}

    /// Runs a task on the calling thread, which counts as dedicated meanwhile.
    public static void run(Runnable task) {
        ScopedValue.where(DEDICATED, true).run(task);
    }

    /// Whether the calling thread is dedicated to one disk.
    public static boolean isCurrent() {
        return DEDICATED.isBound();
    }
}
