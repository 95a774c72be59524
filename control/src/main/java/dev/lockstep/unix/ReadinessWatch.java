package dev.lockstep.unix;

import static java.lang.foreign.ValueLayout.JAVA_INT;

import java.io.IOException;
import java.lang.foreign.Arena;
import java.lang.foreign.MemorySegment;
import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.atomic.AtomicInteger;
import org.jspecify.annotations.Nullable;

/// Waits for any number of descriptors on one thread of the process, so that an idle socket needs none. Thread-safe.
final class ReadinessWatch {
    private static final int EPOLL_CTL_ADD = 1;
    private static final int EPOLL_CTL_DEL = 2;
    private static final int EPOLLIN = 1;
    private static final int EPOLLONESHOT = 1 << 30;

    /// `struct epoll_event` has its 64 bits of data at offset 4 on x86-64, and at offset 8 elsewhere. In both layouts
    /// they include the third `int`.
    private static final int KEY_INDEX = 2;

    private static final Syscall CONTROL = Syscall.ofInt("epoll_ctl");
    private static final Syscall WAIT = Syscall.ofInt("epoll_wait");

    /// Guards `shared`.
    private static final Object STARTING = new Object();

    private static @Nullable ReadinessWatch shared;

    private final Descriptor epoll;
    private final AtomicInteger lastKey = new AtomicInteger();
    private final Map<Integer, Waiter> waiters = new ConcurrentHashMap<>();

    private record Waiter(Descriptor descriptor, Runnable action) {}

    private ReadinessWatch() throws IOException {
        epoll = Descriptor.of(
                Syscall.ofInt("epoll_create1").call(Descriptor.O_CLOEXEC, 0, 0), "cannot create an epoll instance");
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
        long result = control(EPOLL_CTL_ADD, descriptor, key);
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
        long _ = control(EPOLL_CTL_DEL, waiter.descriptor(), key);
        return waiter.action();
    }

    private long control(int operation, Descriptor descriptor, int key) {
        try (Arena arena = Arena.ofConfined()) {
            MemorySegment event = arena.allocateFrom(JAVA_INT, EPOLLIN | EPOLLONESHOT, 0, key, 0);
            return descriptor.use(
                    () -> CONTROL.call(epoll.number(), operation, descriptor.number(), event.address(), 0, 0));
        }
    }

    private void run() {
        MemorySegment event = Arena.global().allocate(2 * Long.BYTES, Long.BYTES);
        while (true) {
            long ready = WAIT.call(epoll.number(), event.address(), 1, -1, 0, 0);
            Runnable action = ready == 1 ? remove(event.getAtIndex(JAVA_INT, KEY_INDEX)) : null;
            if (action != null) {
                action.run();
            }
        }
    }
}
