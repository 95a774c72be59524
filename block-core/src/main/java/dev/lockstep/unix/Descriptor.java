package dev.lockstep.unix;

import static java.lang.foreign.ValueLayout.JAVA_INT;
import static java.lang.foreign.ValueLayout.JAVA_LONG;
import static java.lang.foreign.ValueLayout.JAVA_SHORT;

import java.io.IOException;
import java.lang.foreign.Arena;
import java.lang.foreign.MemorySegment;
import java.nio.file.Path;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.function.LongSupplier;

/// A reference-counted file descriptor. It is closed only after all calls on it have returned, so that no call
/// reaches a file that has reused the number. Thread-safe.
public final class Descriptor implements AutoCloseable {
    public static final int O_CLOEXEC = 0x80000;

    private static final int O_NONBLOCK = 0x800;
    private static final int EBADF = 9;
    private static final int SHUT_RDWR = 2;
    private static final int F_GETFL = 3;
    private static final int F_SETFL = 4;
    private static final short POLLIN = 1;

    private static final Syscall READ = Syscall.ofLong("read");
    private static final Syscall WRITE = Syscall.ofLong("write");
    private static final Syscall WRITEV = Syscall.ofLong("writev");
    private static final Syscall POLL = Syscall.ofInt("poll");
    private static final Syscall CLOSE = Syscall.ofInt("close");
    private static final Syscall FCNTL = Syscall.ofInt("fcntl");
    private static final Syscall SHUTDOWN = Syscall.ofInt("shutdown");
    private static final Syscall EVENTFD = Syscall.ofInt("eventfd");

    private static final MemorySegment ONE = Arena.global().allocateFrom(JAVA_LONG, 1);

    /// Receives the counters of all eventfds, and is never read.
    private static final MemorySegment IGNORED = Arena.global().allocate(JAVA_LONG);

    private final int number;
    private final AtomicBoolean open = new AtomicBoolean(true);

    /// The number of running calls, plus one until [#close].
    private final AtomicInteger users = new AtomicInteger(1);

    /// @param number an open descriptor, which this object then owns
    public Descriptor(int number) {
        this.number = number;
    }

    /// Takes the result of a system call that opens a file.
    ///
    /// @param failure the start of the error message
    public static Descriptor of(long result, String failure) throws IOException {
        return new Descriptor((int) Syscall.check(result, failure));
    }

    /// Creates a non-blocking eventfd.
    public static Descriptor eventFd() throws IOException {
        return of(EVENTFD.call(0, O_CLOEXEC | O_NONBLOCK, 0), "cannot create an eventfd");
    }

    public int number() {
        return number;
    }

    /// Returns the link in `/proc` that leads to the open file.
    public Path path() {
        return Path.of("/proc/self/fd/" + number);
    }

    public boolean isOpen() {
        return open.get();
    }

    /// Sets or clears `O_NONBLOCK`, for every process that shares the open file.
    public void setBlocking(boolean blocking) {
        long flags = FCNTL.call(number, F_GETFL, 0);
        long _ = FCNTL.call(number, F_SETFL, blocking ? flags & ~O_NONBLOCK : flags | O_NONBLOCK);
    }

    /// Reads into native memory, and returns the number of bytes or the negated error number.
    public long read(MemorySegment target) {
        return use(() -> READ.call(number, target.address(), target.byteSize()));
    }

    /// Writes a header and native memory in one call, and returns the number of bytes or the negated error number.
    public long write(long[] header, MemorySegment body) {
        try (Arena arena = Arena.ofConfined()) {
            MemorySegment first = arena.allocateFrom(JAVA_LONG, header);
            MemorySegment vectors =
                    arena.allocateFrom(JAVA_LONG, first.address(), first.byteSize(), body.address(), body.byteSize());
            return use(() -> WRITEV.call(number, vectors.address(), 2));
        }
    }

    /// Makes an eventfd readable.
    public void signal() {
        long _ = use(() -> WRITE.call(number, ONE.address(), Long.BYTES));
    }

    /// Resets an eventfd.
    public void clear() {
        long _ = read(IGNORED);
    }

    /// Whether this descriptor is readable or has failed. It does not block.
    public boolean isReadable() {
        try (Arena arena = Arena.ofConfined()) {
            MemorySegment polled = arena.allocateFrom(JAVA_INT, number, POLLIN);
            return use(() -> POLL.call(polled.address(), 1, 0)) > 0;
        }
    }

    /// Waits until this descriptor is readable or has failed, or until an eventfd is signalled, which it then resets.
    /// The caller keeps both open.
    ///
    /// @return whether this descriptor is ready
    public boolean awaitReadable(Descriptor wakeUp) {
        try (Arena arena = Arena.ofConfined()) {
            // Two `struct pollfd`: the descriptor, the requested events and the returned events.
            MemorySegment polled = arena.allocateFrom(JAVA_INT, number, POLLIN, wakeUp.number, POLLIN);
            long _ = POLL.call(polled.address(), 2, -1);
            if (polled.getAtIndex(JAVA_SHORT, 7) != 0) {
                wakeUp.clear();
            }
            return polled.getAtIndex(JAVA_SHORT, 3) != 0;
        }
    }

    /// Makes a system call on the descriptor. Returns `-EBADF` if it is closed.
    long use(LongSupplier call) {
        if (users.getAndUpdate(count -> count == 0 ? 0 : count + 1) == 0) {
            return -EBADF;
        }
        try {
            return open.get() ? call.getAsLong() : -EBADF;
        } finally {
            leave();
        }
    }

    /// Closes a socket for every process that shares it, which also interrupts blocked calls.
    void shutDown() {
        if (open.compareAndSet(true, false)) {
            long _ = SHUTDOWN.call(number, SHUT_RDWR, 0);
            leave();
        }
    }

    @Override
    public void close() {
        if (open.compareAndSet(true, false)) {
            leave();
        }
    }

    private void leave() {
        if (users.decrementAndGet() == 0) {
            long _ = CLOSE.call(number, 0, 0);
        }
    }
}
