package dev.lockstep.qmp;

import dev.lockstep.block.posix.Libc;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.function.LongSupplier;

/// A reference-counted socket descriptor. It is closed only after all calls on it have returned, so
/// that no call reaches a file that has reused the number.
final class SocketDescriptor {
    /// The result of a call on a closed socket.
    static final long CLOSED = Long.MIN_VALUE;

    private static final int SHUT_RDWR = 2;

    private final int number;
    private final AtomicBoolean open = new AtomicBoolean(true);

    /// The number of running calls, plus one until [#close].
    private final AtomicInteger users = new AtomicInteger(1);

    SocketDescriptor(int number) {
        this.number = number;
    }

    int number() {
        return number;
    }

    boolean isOpen() {
        return open.get();
    }

    /// Makes a call that may block. [#close] interrupts it.
    long use(LongSupplier call) {
        if (users.getAndUpdate(count -> count == 0 ? 0 : count + 1) == 0) {
            return CLOSED;
        }
        try {
            return open.get() ? call.getAsLong() : CLOSED;
        } finally {
            leave();
        }
    }

    void close() {
        if (open.compareAndSet(true, false)) {
            int _ = Libc.call("shutdown", number, SHUT_RDWR);
            leave();
        }
    }

    private void leave() {
        if (users.decrementAndGet() == 0) {
            int _ = Libc.call("close", number);
        }
    }
}
