package dev.lockstep.unix;

import java.io.IOException;
import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.atomic.AtomicInteger;
import org.jspecify.annotations.Nullable;

/// Waits for any number of descriptors on one thread of the process, so that an idle socket needs none. Thread-safe.
final class ReadinessWatch {
    /// Guards `shared`.
    private static final Object STARTING = new Object();

    private static @Nullable ReadinessWatch shared;

    private final Epoll epoll;
    private final AtomicInteger lastKey = new AtomicInteger();
    private final Map<Integer, Waiter> waiters = new ConcurrentHashMap<>();

    private record Waiter(Descriptor descriptor, Runnable action) {}

    private ReadinessWatch() throws IOException {
        epoll = new Epoll();
    }

    /// Returns the watch of the process, which the first call starts.
    static ReadinessWatch shared() throws IOException {
        synchronized (STARTING) {
            if (shared == null) {
                ReadinessWatch watch = new ReadinessWatch();
                Thread.ofPlatform().name("unix-listeners").daemon().start(watch::run);
                shared = watch;
            }
            return shared;
        }
    }

    /// Runs an action once, when a descriptor is readable. The action must not block.
    ///
    /// @return what cancels the wait. It must run before the descriptor is closed; the action may still follow it
    Runnable add(Descriptor descriptor, Runnable action) throws IOException {
        int key = lastKey.incrementAndGet();
        waiters.put(key, new Waiter(descriptor, action));
        long result = control(Epoll.ADD, descriptor, key);
        if (result < 0) {
            waiters.remove(key);
            throw new IOException("cannot wait for a socket: " + Syscall.errorText(result));
        }
        return () -> remove(key);
    }

    /// Ends a wait, and returns its action; null if it had ended.
    private @Nullable Runnable remove(int key) {
        Waiter waiter = waiters.remove(key);
        if (waiter == null) {
            return null;
        }
        long _ = control(Epoll.DELETE, waiter.descriptor(), key);
        return waiter.action();
    }

    private long control(int operation, Descriptor descriptor, int key) {
        return descriptor.use(() -> epoll.control(operation, descriptor.number(), Epoll.ONCE, key));
    }

    private void run() {
        while (true) {
            Runnable action = remove(epoll.await(-1));
            if (action != null) {
                action.run();
            }
        }
    }
}
