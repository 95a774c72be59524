package dev.lockstep.block.clientlib;

import static java.lang.foreign.ValueLayout.JAVA_LONG;

import java.lang.foreign.Arena;
import java.lang.foreign.FunctionDescriptor;
import java.lang.foreign.Linker;
import java.lang.foreign.MemoryLayout;
import java.lang.invoke.MethodHandle;
import java.lang.invoke.MethodHandles;
import java.util.Arrays;
import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.Semaphore;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicLong;

/// The answer to a request, which a library gives by calling back on a thread of its own.
public final class Answer {
    private static final Map<Long, Answer> AWAITED = new ConcurrentHashMap<>();
    private static final int PARAMETERS = 5;
    private static final AtomicLong TOKENS = new AtomicLong();

    /// Has one permit once it has come.
    private final Semaphore given = new Semaphore(0);

    /// Published by the permit.
    private long result;

    private Answer() {}

    /// Begins a request.
    @FunctionalInterface
    public interface Beginning {
        /// Hands it to the library.
        ///
        /// @param token what [#give] is to be called with
        /// @return minus an error number if the library did not take it, so that no answer comes
        long begin(long token);
    }

    /// Begins a request, whose memory belongs to the library until the answer has come.
    static Answer to(Beginning request) {
        Answer answer = new Answer();
        long token = TOKENS.incrementAndGet();
        AWAITED.put(token, answer);
        long refused = request.begin(token);
        if (refused < 0) {
            give(token, refused);
        }
        return answer;
    }

    /// Parks until it has come, however long that takes and even if interrupted.
    ///
    /// @return what it gave, or minus an error number
    long await() {
        given.acquireUninterruptibly();
        given.release();
        return result;
    }

    /// Parks for no longer than that.
    boolean comesWithin(long nanos) {
        try {
            if (!given.tryAcquire(nanos, TimeUnit.NANOSECONDS)) {
                return false;
            }
            given.release();
            return true;
        } catch (InterruptedException _) {
            Thread.currentThread().interrupt();
            return false;
        }
    }

    /// Answer a request.
    public static void give(long token, long result) {
        Answer answer = AWAITED.remove(token);
        if (answer != null) {
            answer.result = result;
            answer.given.release();
        }
    }

    /// What a library calls, with up to five integers or addresses. Where C passes fewer, the last
    /// ones are anything. What it throws ends the process.
    @FunctionalInterface
    public interface Callback {
        /// Is called on a thread of the library.
        ///
        /// @return for C, which may not look at it
        long call(long a, long b, long c, long d, long e);
    }

    /// The address of a C function that calls `callback`. It lasts as long as the process.
    @SuppressWarnings("restricted")
    public static long callback(Callback callback) {
        MemoryLayout[] parameters = new MemoryLayout[PARAMETERS];
        Arrays.fill(parameters, JAVA_LONG);
        FunctionDescriptor signature = FunctionDescriptor.of(JAVA_LONG, parameters);
        try {
            MethodHandle call = MethodHandles.lookup().findVirtual(Callback.class, "call", signature.toMethodType());
            return Linker.nativeLinker()
                    .upcallStub(call.bindTo(callback), signature, Arena.global())
                    .address();
        } catch (ReflectiveOperationException e) {
            throw new IllegalStateException(e);
        }
    }
}
