package dev.lockstep.unix;

import static java.lang.foreign.ValueLayout.JAVA_INT;

import dev.lockstep.block.posix.Libc;
import java.io.IOException;
import java.lang.foreign.Arena;
import java.lang.foreign.MemorySegment;

/// A function of the C library that reports a failure as -1 and `errno`. A call pins the carrier of a virtual
/// thread.
public final class Syscall {
    private static final int EINTR = 4;
    private static final int ERROR_TEXT_BYTES_MAX = 1024;

    private static final ThreadLocal<MemorySegment> ERRNO =
            ThreadLocal.withInitial(() -> Arena.ofAuto().allocate(Libc.ERRNO_BYTES, Libc.ERRNO_BYTES));

    private final Libc.Function function;
    private final boolean returnsLong;

    private Syscall(String name, boolean returnsLong) {
        function = Libc.function(name);
        this.returnsLong = returnsLong;
    }

    /// Looks up a function that returns an `int`.
    public static Syscall ofInt(String name) {
        return new Syscall(name, false);
    }

    /// Looks up a function that returns a size or an address.
    public static Syscall ofLong(String name) {
        return new Syscall(name, true);
    }

    /// Calls a function of up to three parameters; see [#call(long, long, long, long, long, long)].
    public long call(long a, long b, long c) {
        return call(a, b, c, 0, 0, 0);
    }

    /// Calls the function, and repeats the call if a signal interrupts it.
    ///
    /// @return the result, or the negated error number
    public long call(long a, long b, long c, long d, long e, long f) {
        MemorySegment errno = ERRNO.get();
        while (true) {
            long raw = function.call(errno, a, b, c, d, e, f);
            long result = returnsLong ? raw : (int) raw;
            if (result != -1) {
                return result;
            }
            if (errno.get(JAVA_INT, 0) != EINTR) {
                return -errno.get(JAVA_INT, 0);
            }
        }
    }

    /// Returns the result of a call that succeeded.
    ///
    /// @param failure the start of the error message
    /// @throws IOException if the result is a negated error number
    public static long check(long result, String failure) throws IOException {
        if (result < 0) {
            throw new IOException(failure + ": " + errorText(result));
        }
        return result;
    }

    /// Returns the message for a negated error number.
    @SuppressWarnings("restricted")
    public static String errorText(long result) {
        return MemorySegment.ofAddress(ofLong("strerror").call(-result, 0, 0))
                .reinterpret(ERROR_TEXT_BYTES_MAX)
                .getString(0);
    }
}
