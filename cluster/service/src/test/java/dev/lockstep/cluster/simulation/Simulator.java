package dev.lockstep.cluster.simulation;

import dev.lockstep.block.TimeLimits;
import dev.lockstep.runtime.Task;
import java.time.Duration;
import java.time.Instant;
import java.util.ArrayList;
import java.util.Collections;
import java.util.List;
import java.util.Objects;
import java.util.PriorityQueue;
import java.util.SplittableRandom;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.Semaphore;
import java.util.concurrent.TimeUnit;
import java.util.function.Consumer;
import java.util.random.RandomGenerator;
import org.jspecify.annotations.Nullable;

/// Runs virtual threads one at a time, in an order that a seed decides, and on virtual time.
///
/// A thread runs until it blocks. The clock jumps to the next timer when no thread can run. Simulated code therefore
/// needs no locks, but it must take time and threads from [Time], [Task] and [Notifier], and must not block while it
/// holds a monitor. The JVM needs `--add-opens java.base/java.lang=ALL-UNNAMED`.
public final class Simulator {
    /// The wall clock's time at the start of each history.
    public static final Instant EPOCH = Instant.parse("2030-01-07T00:00:00Z");

    private static final InheritableThreadLocal<Simulator> CURRENT = new InheritableThreadLocal<>();

    /// Held while a simulation runs. Two at once would contend for static locks, such as those of Jackson.
    private static final Semaphore TURN = new Semaphore(1, true);

    /// Whether a simulation has hung, so that the remaining tests fail without waiting for it.
    private static volatile boolean hung;

    /// Each step takes this long, so that threads which wake each other forever cannot stop the clock.
    private static final long STEP_NANOS = 1000;

    /// Most time-outs are cancelled long before they are due. They leave the queue after this many new timers.
    private static final int PURGE_PERIOD = 512;

    /// An action that is due at a time.
    public static final class Timer {
        private final long dueNanos;
        private final long sequence;
        private @Nullable Runnable action;

        private Timer(long dueNanos, long sequence, Runnable action) {
            this.dueNanos = dueNanos;
            this.sequence = sequence;
            this.action = action;
        }

        public void cancel() {
            action = null;
        }
    }

    private record Step(SimulatedProcess process, Runnable continuation) {}

    private final Thread carrier = Thread.currentThread();
    private final RandomGenerator random;
    private final Consumer<String> trace;
    private final List<Step> runnable = new ArrayList<>();
    private final BlockingQueue<Step> wokenByRealThreads = new LinkedBlockingQueue<>();
    private final PriorityQueue<Timer> timers = new PriorityQueue<>((a, b) ->
            a.dueNanos == b.dueNanos ? Long.compare(a.sequence, b.sequence) : Long.compare(a.dueNanos, b.dueNanos));
    private final SimulatedProcess root = new SimulatedProcess(this, "test");
    private final List<SimulatedProcess> processes = new ArrayList<>(List.of(root));
    private SimulatedProcess running = root;
    private long nanos;
    private long sequence;
    private boolean ended;
    private volatile @Nullable Throwable failure;

    private Simulator(long seed, Consumer<String> trace) {
        random = new SplittableRandom(seed);
        this.trace = trace;
    }

    /// Runs one history on the calling platform thread, until `main` returns. All processes are then killed.
    /// The simulations of one JVM run one at a time.
    ///
    /// @param trace receives the lines of [#log]
    /// @throws AssertionError if any thread ends with an exception
    public static void run(long seed, Consumer<String> trace, Task.Action main) {
        try {
            if (!TURN.tryAcquire(hung ? 0 : 5, TimeUnit.MINUTES)) {
                hung = true;
                throw TimeLimits.exceeded("the simulation of another test has not ended");
            }
        } catch (InterruptedException e) {
            throw new AssertionError(e);
        }
        try {
            runAlone(seed, trace, main);
        } finally {
            TURN.release();
        }
    }

    private static void runAlone(long seed, Consumer<String> trace, Task.Action main) {
        Simulator simulator = new Simulator(seed, trace);
        CURRENT.set(simulator);
        // Without the hooks, a file call would run on a real thread.
        var _ = SimulatedFiles.install();
        try {
            simulator.root.start("main", () -> {
                main.run();
                simulator.ended = true;
            });
            simulator.loop();
        } catch (RuntimeException | AssertionError e) {
            simulator.fail(e);
        } finally {
            List.copyOf(simulator.processes).forEach(SimulatedProcess::kill);
            CURRENT.remove();
        }
        if (simulator.failure != null) {
            throw new AssertionError(
                    "seed %d, at %.3f s: %s".formatted(seed, simulator.nanos / 1e9, simulator.failure.getMessage()),
                    simulator.failure);
        }
    }

    private void loop() {
        while (!ended && failure == null) {
            Timer next = timers.peek();
            if (next != null && (runnable.isEmpty() || next.dueNanos <= nanos)) {
                Runnable action = timers.remove().action;
                if (action != null) {
                    nanos = Math.max(nanos, next.dueNanos);
                    running = root;
                    action.run();
                }
            } else if (runnable.isEmpty()) {
                throw new AssertionError("all threads are blocked");
            } else {
                Collections.swap(runnable, random.nextInt(runnable.size()), runnable.size() - 1);
                Step step = runnable.removeLast();
                nanos += STEP_NANOS;
                running = step.process();
                resume(step);
            }
        }
    }

    /// Runs a thread until it blocks. If it has to wait for a monitor that a real thread holds, such as that of a class
    /// loader or a cleaner, or for one of the [JacksonLocks], the whole simulation waits.
    private void resume(Step step) {
        Thread thread = SimulatedProcess.threadOf(step.continuation());
        while (running.resume(step.continuation()) && waitsForRealThread(thread, step)) {
            // A thread whose lock was released while it parked has been scheduled already.
            if (!runnable.remove(step) && !step.equals(awaitWakeUp())) {
                throw new AssertionError("a thread of %s is blocked on a monitor of another".formatted(running.name()));
            }
        }
        if (!wokenByRealThreads.isEmpty()) {
            throw new AssertionError("a real thread has woken a thread of "
                    + wokenByRealThreads.element().process().name());
        }
    }

    private boolean waitsForRealThread(Thread thread, Step step) {
        return JacksonLocks.isQueued(thread)
                || ((thread.getState() == Thread.State.BLOCKED || thread.getState() == Thread.State.RUNNABLE)
                        && !runnable.contains(step));
    }

    private @Nullable Step awaitWakeUp() {
        try {
            return wokenByRealThreads.poll(10, TimeUnit.MINUTES);
        } catch (InterruptedException e) {
            throw new AssertionError(e);
        }
    }

    /// Returns the simulator of the calling thread; null if that is a real one.
    static @Nullable Simulator find() {
        Simulator simulator = CURRENT.get();
        Thread thread = Thread.currentThread();
        return simulator != null && (thread.isVirtual() || thread.equals(simulator.carrier)) ? simulator : null;
    }

    public static Simulator current() {
        return Objects.requireNonNull(find(), "this thread is not simulated");
    }

    void schedule(SimulatedProcess process, Runnable continuation) {
        if (equals(find())) {
            runnable.add(new Step(process, continuation));
        } else {
            wokenByRealThreads.add(new Step(process, continuation));
        }
    }

    /// Ends the history with a failure, when the running thread blocks next. Product code cannot catch that.
    public void fail(Throwable cause) {
        if (failure == null) {
            failure = cause;
        }
    }

    /// Creates a process without threads.
    public SimulatedProcess process(String name) {
        SimulatedProcess process = new SimulatedProcess(this, name);
        processes.add(process);
        return process;
    }

    /// Returns the process of the running thread. In a timer it is that of the test, which is never killed.
    public SimulatedProcess running() {
        return running;
    }

    /// Runs an action later, outside any thread. It must not block, and can start threads of a process.
    public Timer after(Duration delay, Runnable action) {
        Timer timer = new Timer(nanos + delay.toNanos(), sequence++, action);
        timers.add(timer);
        if (sequence % PURGE_PERIOD == 0) {
            timers.removeIf(it -> it.action == null);
        }
        return timer;
    }

    /// Returns the time since the start.
    public long nanos() {
        return nanos;
    }

    public RandomGenerator random() {
        return random;
    }

    /// Adds a line to the trace, with the time and the running process.
    public void log(String line) {
        trace.accept(nanos / 1_000_000 + " " + running.name() + ": " + line);
    }
}
