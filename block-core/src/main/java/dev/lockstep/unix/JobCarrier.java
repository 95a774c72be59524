package dev.lockstep.unix;

import static java.lang.invoke.MethodType.methodType;

import java.lang.invoke.MethodHandle;
import java.lang.invoke.MethodHandles;
import java.util.Map;
import java.util.Objects;
import java.util.Queue;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.ConcurrentLinkedQueue;
import java.util.concurrent.Executor;
import java.util.concurrent.Semaphore;
import java.util.concurrent.locks.LockSupport;
import java.util.function.Consumer;
import org.jspecify.annotations.Nullable;

/// Runs one request without a thread switch, and still lets it abandon a call that hangs. Thread-safe.
///
/// The request runs on a virtual thread, and the platform thread that has received it is its *carrier*. That also
/// carries the virtual threads that the request starts. When all of them are parked, the carrier makes their blocking
/// calls itself. The stack and the locks of the request are not on the carrier then, so the request can continue
/// without it:
///
/// - A virtual thread that is woken during a call continues on the JDK's scheduler.
/// - The [Watchdog] closes a carrier whose request takes long, and the queued work goes to the usual threads.
///
/// The JDK has no public way to choose a scheduler, so this needs `--add-opens java.base/java.lang=ALL-UNNAMED`.
public final class JobCarrier {
    private static final @Nullable Internals JDK = Internals.find();

    /// The carriers that are open, by their threads.
    private static final Map<Thread, JobCarrier> OPEN = new ConcurrentHashMap<>();

    /// Whether a carrier has been used since the watchdog's last sample.
    private static volatile boolean wasUsed;

    /// The parts of the JDK that schedule virtual threads.
    private record Internals(MethodHandle newVirtualThread, MethodHandle currentCarrier, Executor scheduler) {
        static @Nullable Internals find() {
            try {
                var lookup = MethodHandles.privateLookupIn(Thread.class, MethodHandles.lookup());
                return new Internals(
                        lookup.findStatic(
                                Class.forName("java.lang.ThreadBuilders"),
                                "newVirtualThread",
                                methodType(Thread.class, Executor.class, String.class, int.class, Runnable.class)),
                        lookup.findStatic(Thread.class, "currentCarrierThread", methodType(Thread.class)),
                        (Executor) lookup.findStatic(
                                        Class.forName("java.lang.VirtualThread"),
                                        "defaultScheduler",
                                        methodType(Executor.class))
                                .invokeExact());
            } catch (Throwable _) {
                return null;
            }
        }
    }

    /// @param passOn replaces `work` if the carrier does not run it, and does not block
    private record Call(Runnable work, Runnable passOn) {
        void runElsewhere() {
            try {
                passOn.run();
            } catch (OutOfMemoryError _) {
                // The process is at its limit of threads, and the parked caller cannot receive that error.
                submit(work);
            }
        }
    }

    private final Thread thread = Thread.currentThread();
    private final Queue<Runnable> runnable = new ConcurrentLinkedQueue<>();
    private final Queue<Call> calls = new ConcurrentLinkedQueue<>();
    private final Queue<Call> waits = new ConcurrentLinkedQueue<>();

    private volatile boolean isInCall;
    private volatile boolean isClosed;

    private final Watchdog.Samples samples = new Watchdog.Samples();

    private JobCarrier() {}

    /// Whether this JVM can carry requests.
    public static boolean isAvailable() {
        return JDK != null;
    }

    /// Carries a request on the calling platform thread, until it has ended or the carrier has been closed. If this
    /// throws an [OutOfMemoryError], the request has not begun.
    ///
    /// @param onEnd runs on the request's thread, and receives whether that is still carried
    static void carry(Runnable request, Consumer<Boolean> onEnd) {
        JobCarrier carrier = new JobCarrier();
        Runnable body = () -> {
            try {
                request.run();
            } finally {
                carrier.close();
                onEnd.accept(carrier.thread.equals(currentCarrier()));
            }
        };
        Thread virtual = newVirtualThread(carrier::schedule, body);
        Watchdog.start();
        wasUsed = true;
        try {
            OPEN.put(carrier.thread, carrier);
            virtual.start();
        } catch (OutOfMemoryError e) {
            OPEN.remove(carrier.thread);
            throw e;
        }
        carrier.serve();
    }

    /// Whether the caller is a virtual thread on a carrier.
    public static boolean isCurrent() {
        return current() != null;
    }

    /// Starts a call that blocks. It runs on the caller's carrier, if it has one, as soon as the caller parks. Of
    /// several calls the carrier makes only the last, so that they overlap.
    ///
    /// @param others runs the call otherwise, and does not block
    public static void startCall(Runnable call, Executor others) {
        JobCarrier carrier = current();
        if (carrier == null) {
            others.execute(call);
        } else {
            carrier.add(carrier.calls, new Call(call, () -> others.execute(call)));
        }
    }

    /// Lets the caller's carrier wait for work that is done elsewhere, such as a peer's reply. Waits run after the
    /// calls, the oldest first, so that the round trips to several peers overlap. It returns without running `wait`
    /// if the caller has no carrier, or loses it first.
    public static void tryWait(Runnable wait) {
        JobCarrier carrier = current();
        if (carrier == null) {
            return;
        }
        Semaphore ended = new Semaphore(0);
        Runnable work = () -> {
            try {
                wait.run();
            } finally {
                ended.release();
            }
        };
        carrier.add(carrier.waits, new Call(work, ended::release));
        ended.acquireUninterruptibly();
    }

    /// Takes a sample for the watchdog, and returns whether any carrier has been used since the last one.
    static boolean closeBlocked() {
        boolean isBusy = wasUsed || !OPEN.isEmpty();
        wasUsed = false;
        for (JobCarrier carrier : OPEN.values()) {
            if (carrier.samples.isStuckAt(0)) {
                carrier.close();
            }
        }
        return isBusy;
    }

    private static @Nullable JobCarrier current() {
        return JDK != null && Thread.currentThread().isVirtual() ? OPEN.get(currentCarrier()) : null;
    }

    private void add(Queue<Call> queue, Call call) {
        queue.add(call);
        if (isClosed) {
            passOn(queue);
        }
    }

    /// Schedules a virtual thread, which may outlive the request. It must not park.
    private void schedule(Runnable task) {
        runnable.add(task);
        boolean isOwn = thread.equals(currentCarrier());
        if (isClosed || (isInCall && !isOwn)) {
            passOnRunnable();
        } else if (!isOwn) {
            LockSupport.unpark(thread);
        }
    }

    private void serve() {
        while (!isClosed) {
            try {
                step();
            } catch (RuntimeException | Error e) {
                thread.getUncaughtExceptionHandler().uncaughtException(thread, e);
            }
            isInCall = false;
        }
    }

    private void step() {
        Runnable task = runnable.poll();
        Call call = task == null ? nextCall() : null;
        if (task != null) {
            task.run();
        } else if (call != null) {
            isInCall = true;
            passOnRunnable();
            call.work.run();
        } else {
            // An embedding program may interrupt all threads, and an interrupted thread does not park.
            boolean _ = Thread.interrupted();
            LockSupport.park(this);
        }
    }

    private @Nullable Call nextCall() {
        Call last = calls.poll();
        for (Call next; last != null && (next = calls.poll()) != null; last = next) {
            last.runElsewhere();
        }
        return last == null ? waits.poll() : last;
    }

    private void close() {
        isClosed = true;
        OPEN.remove(thread, this);
        passOnRunnable();
        passOn(calls);
        passOn(waits);
        if (!thread.equals(currentCarrier())) {
            LockSupport.unpark(thread);
        }
    }

    private void passOnRunnable() {
        for (Runnable task; (task = runnable.poll()) != null; ) {
            submit(task);
        }
    }

    private static void submit(Runnable task) {
        try {
            Objects.requireNonNull(JDK).scheduler.execute(task);
        } catch (OutOfMemoryError _) {
            // The scheduler has queued the task, and has then failed to start a further thread.
        }
    }

    private static void passOn(Queue<Call> queue) {
        for (Call call; (call = queue.poll()) != null; ) {
            call.runElsewhere();
        }
    }

    private static Thread newVirtualThread(Executor scheduler, Runnable task) {
        try {
            return (Thread) Objects.requireNonNull(JDK).newVirtualThread.invokeExact(scheduler, "", 0, task);
        } catch (Throwable e) {
            throw unchecked(e);
        }
    }

    private static Thread currentCarrier() {
        try {
            return (Thread) Objects.requireNonNull(JDK).currentCarrier.invokeExact();
        } catch (Throwable e) {
            throw unchecked(e);
        }
    }

    private static Error unchecked(Throwable cause) {
        return cause instanceof Error error ? error : new LinkageError("cannot schedule a virtual thread", cause);
    }
}
