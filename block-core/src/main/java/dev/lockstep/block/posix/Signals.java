package dev.lockstep.block.posix;

import java.lang.foreign.Arena;
import java.lang.foreign.MemorySegment;
import java.nio.ByteBuffer;
import java.nio.ByteOrder;

/// Synchronous signal handling with `sigwait`. The signals must be blocked in every thread, so the
/// launcher blocks them before it starts the JVM.
public final class Signals {
    /// SIGHUP: the terminal was closed.
    public static final int HUP = 1;
    /// Ctrl-C.
    public static final int INT = 2;
    /// Ctrl-\.
    public static final int QUIT = 3;
    /// SIGUSR1: requests a progress report.
    public static final int USR1 = 10;
    /// SIGTERM: requests shutdown.
    public static final int TERM = 15;

    private static final int SET_BYTES = 128;
    private static final int ACTION_BYTES = 256;
    private static final long IGNORED = 1;

    private Signals() {}

    /// Whether the calling thread has a signal blocked.
    public static boolean isBlocked(int signal) {
        try (Arena arena = Arena.ofConfined()) {
            ByteBuffer set = memory(arena, SET_BYTES);
            int _ = Libc.call("pthread_sigmask", 0, 0, address(set));
            return (set.getLong(0) & bit(signal)) != 0;
        }
    }

    /// Returns whether the process ignores a signal, as it does under `nohup`.
    public static boolean isIgnored(int signal) {
        try (Arena arena = Arena.ofConfined()) {
            ByteBuffer action = memory(arena, ACTION_BYTES);
            int _ = Libc.call("sigaction", signal, 0, address(action));
            return action.getLong(0) == IGNORED;
        }
    }

    /// Gives each signal its default action, unless it is ignored.
    static void restoreDefault(int... signals) {
        for (int signal : signals) {
            if (!isIgnored(signal)) {
                int _ = Libc.call("signal", signal, 0);
            }
        }
    }

    /// Waits for one of these signals and returns it. Occupies a platform thread.
    public static int await(int... signals) {
        try (Arena arena = Arena.ofConfined()) {
            ByteBuffer set = memory(arena, SET_BYTES);
            for (int signal : signals) {
                set.putLong(0, set.getLong(0) | bit(signal));
            }
            ByteBuffer next = memory(arena, Integer.BYTES);
            int _ = Libc.call("sigwait", address(set), address(next));
            return next.getInt(0);
        }
    }

    private static ByteBuffer memory(Arena arena, int bytes) {
        return arena.allocate(bytes, Long.BYTES).asByteBuffer().order(ByteOrder.nativeOrder());
    }

    private static long address(ByteBuffer memory) {
        return MemorySegment.ofBuffer(memory).address();
    }

    private static long bit(int signal) {
        return 1L << (signal - 1);
    }
}
