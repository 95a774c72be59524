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

/// The completion of an asynchronous request, which a client library signals by a callback on its
/// own thread.
public final class Answer {
    private static final Map<Long, Answer> AWAITED = new ConcurrentHashMap<>();
    private static final int PARAMETERS = 5;
    private static final AtomicLong TOKENS = new AtomicLong();

    /// Holds one permit once the request has completed.
    private final Semaphore given = new Semaphore(0);

    /// Published by the permit.
    private long result;

    private Answer() {}

    /// Submits a request.
    @FunctionalInterface
    public interface Beginning {
        /// Passes the request to the library.
        ///
        /// @param token the value that the callback passes to [#give]
        /// @return a negated error number if the library rejected the request; no callback follows
        long begin(long token);
    }

    /// Submits a request. Its buffer belongs to the library until it completes.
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

    /// Waits for completion, without a time-out and despite interrupts.
    ///
    /// @return the request's result, or a negated error number
    long await() {
        given.acquireUninterruptibly();
        given.release();
        return result;
    }

    /// Waits at most `nanos` and returns whether the request has completed.
    boolean completesWithin(long nanos) {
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

    /// Completes the request that has this token.
    public static void give(long token, long result) {
        Answer answer = AWAITED.remove(token);
        if (answer != null) {
            answer.result = result;
            answer.given.release();
        }
    }

    /// A function that a library calls with up to five integers or addresses. Parameters that C
    /// does not pass are undefined. An exception ends the process.
    @FunctionalInterface
    public interface Callback {
        /// Runs on a thread of the library.
        ///
        /// @return the C function's result, if it has one
        long call(long a, long b, long c, long d, long e);
    }

    /// Returns the address of a C function that calls `callback`. It is never freed.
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
