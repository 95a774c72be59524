package dev.lockstep.block.graph;

/// Tracks whether the current thread is inside a request, when assertions are enabled. A request that waited for a
/// drain would deadlock. Each method returns true, for use in an `assert`.
final class RequestScope {
    private static final ThreadLocal<Integer> DEPTH = ThreadLocal.withInitial(() -> 0);

    private RequestScope() {}

    static boolean entered() {
        DEPTH.set(DEPTH.get() + 1);
        return true;
    }

    static boolean left() {
        DEPTH.set(DEPTH.get() - 1);
        return true;
    }

    static boolean outside() {
        return DEPTH.get() == 0;
    }
}
