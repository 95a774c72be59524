package dev.lockstep.cluster.simulation;

import dev.lockstep.runtime.Task;
import java.io.IOException;
import java.lang.reflect.Constructor;
import java.lang.reflect.Field;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.Executor;
import java.util.concurrent.locks.LockSupport;

/// Threads of a [Simulator] that are killed or suspended together. A thread belongs to the process that started it.
public final class SimulatedProcess {
    private static final Constructor<?> BUILDER = builder();

    /// The JDK's continuation is a method reference, whose only field is its thread.
    private static final ClassValue<Field> CAPTURED = new ClassValue<>() {
        @Override
        protected Field computeValue(Class<?> type) {
            Field field = type.getDeclaredFields()[0];
            field.setAccessible(true);
            return field;
        }
    };

    private final Simulator simulator;
    private final String name;
    private final Thread.Builder threads;
    private final List<Runnable> onKill = new ArrayList<>();
    private final List<Runnable> held = new ArrayList<>();
    private boolean alive = true;
    private boolean suspended;

    SimulatedProcess(Simulator simulator, String name) {
        this.simulator = simulator;
        this.name = name;
        Executor scheduler = continuation -> simulator.schedule(this, continuation);
        try {
            threads = (Thread.Builder) BUILDER.newInstance(scheduler);
        } catch (ReflectiveOperationException e) {
            throw new LinkageError("cannot create virtual threads with a scheduler", e);
        }
    }

    /// The JDK has this constructor for its own tests.
    private static Constructor<?> builder() {
        try {
            Constructor<?> constructor = Thread.ofVirtual().getClass().getDeclaredConstructor(Executor.class);
            constructor.setAccessible(true);
            return constructor;
        } catch (NoSuchMethodException e) {
            throw new LinkageError("this JDK cannot give virtual threads a scheduler", e);
        }
    }

    public String name() {
        return name;
    }

    /// Starts a thread. If it ends with an exception, the history fails.
    public void start(String thread, Task.Action work) {
        threads.name(thread).start(() -> {
            try {
                work.run();
            } catch (IOException | InterruptedException | RuntimeException | Error e) {
                simulator.fail(e);
            }
        });
    }

    /// Returns the thread that a continuation runs.
    static Thread threadOf(Runnable continuation) {
        try {
            return (Thread) CAPTURED.get(continuation.getClass()).get(continuation);
        } catch (IllegalAccessException e) {
            throw new LinkageError("cannot find the thread of a continuation", e);
        }
    }

    /// Runs a thread until it blocks, and returns true, unless the process is suspended or dead.
    boolean resume(Runnable continuation) {
        if (isRunning()) {
            continuation.run();
            return true;
        }
        if (alive) {
            held.add(continuation);
        }
        return false;
    }

    /// Stops or continues all threads, as SIGSTOP and SIGCONT do.
    public void setSuspended(boolean stopped) {
        suspended = stopped;
        if (!stopped) {
            held.forEach(continuation -> simulator.schedule(this, continuation));
            held.clear();
        }
    }

    public boolean isAlive() {
        return alive;
    }

    /// Whether its threads can run.
    public boolean isRunning() {
        return alive && !suspended;
    }

    /// Adds an action that runs when the process is killed. It must not block.
    public void onKill(Runnable action) {
        onKill.add(action);
    }

    public void removeOnKill(Runnable action) {
        onKill.remove(action);
    }

    /// Ends the process as SIGKILL does: no thread runs again, not even a `finally` block. A thread of the process
    /// that calls this does not return.
    public void kill() {
        if (alive) {
            alive = false;
            List.copyOf(onKill).forEach(Runnable::run);
        }
        while (equals(simulator.running()) && Thread.currentThread().isVirtual()) {
            LockSupport.park();
        }
    }
}
