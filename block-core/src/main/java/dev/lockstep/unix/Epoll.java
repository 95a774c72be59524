package dev.lockstep.unix;

import static java.lang.foreign.ValueLayout.JAVA_INT;

import java.io.IOException;
import java.lang.foreign.Arena;
import java.lang.foreign.MemorySegment;

/// An epoll instance. An event wakes one thread, the one that began to wait last. Thread-safe.
final class Epoll implements AutoCloseable {
    static final int ADD = 1;
    static final int DELETE = 2;
    static final int MODIFY = 3;

    /// `EPOLLIN | EPOLLONESHOT`: one event when the descriptor is readable, and no other until the next [#MODIFY].
    static final int ONCE = 1 | 1 << 30;

    /// `EPOLLIN | EPOLLET`: an event whenever the descriptor is written, even if it is never read.
    static final int EACH_WRITE = 1 | 1 << 31;

    /// `EPOLLIN`: an event for every waiting thread, as long as the descriptor is readable.
    static final int WHILE_READABLE = 1;

    /// The result of a wait without an event.
    static final int NONE = 0;

    /// `struct epoll_event` has its 64 bits of data at offset 4 on x86-64, and at offset 8 elsewhere. In both layouts
    /// they include the third `int`.
    private static final int KEY_INDEX = 2;

    private static final Syscall CREATE = Syscall.ofInt("epoll_create1");
    private static final Syscall CONTROL = Syscall.ofInt("epoll_ctl");
    private static final Syscall WAIT = Syscall.ofInt("epoll_wait");

    private static final ThreadLocal<MemorySegment> EVENT =
            ThreadLocal.withInitial(() -> Arena.ofAuto().allocate(2 * Long.BYTES, Long.BYTES));

    private final Descriptor epoll;

    Epoll() throws IOException {
        epoll = Descriptor.of(CREATE.call(Descriptor.O_CLOEXEC, 0, 0), "cannot create an epoll instance");
    }

    /// Changes what is awaited of a descriptor, and returns 0 or the negated error number.
    ///
    /// @param key what [#await] returns for the descriptor; not [#NONE]
    long control(int operation, int descriptor, int events, int key) {
        MemorySegment event = EVENT.get();
        event.setAtIndex(JAVA_INT, 0, events);
        event.setAtIndex(JAVA_INT, KEY_INDEX, key);
        return epoll.use(() -> CONTROL.call(epoll.number(), operation, descriptor, event.address(), 0, 0));
    }

    /// Waits for one event, and returns its key or [#NONE].
    ///
    /// @param millis the time limit, or -1
    int await(int millis) {
        MemorySegment event = EVENT.get();
        long ready = epoll.use(() -> WAIT.call(epoll.number(), event.address(), 1, millis, 0, 0));
        return ready == 1 ? event.getAtIndex(JAVA_INT, KEY_INDEX) : NONE;
    }

    @Override
    public void close() {
        epoll.close();
    }
}
