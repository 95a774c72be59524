package dev.lockstep.colo;

import dev.lockstep.colo.machine.Timing;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.Executor;
import java.util.concurrent.Executors;
import java.util.concurrent.locks.LockSupport;

/// The platform threads that all [Actor]s of a process share, and their common clock.
final class ActorThreads {
    /// No step blocks, so a few threads serve any number of actors.
    static final Executor STEPS = Executors.newFixedThreadPool(
            Math.clamp(Runtime.getRuntime().availableProcessors() / 2, 2, 8),
            Thread.ofPlatform().daemon().name("colo-actor-", 0).factory());

    private static final Set<Runnable> TICKING = ConcurrentHashMap.newKeySet();

    static {
        Thread.ofPlatform().daemon().name("colo-clock").start(() -> {
            while (true) {
                LockSupport.parkNanos(Timing.TICK_NANOS);
                TICKING.forEach(Runnable::run);
            }
        });
    }

    private ActorThreads() {}

    /// Runs a task, which must not block, at every tick of the clock.
    static void startTicking(Runnable task) {
        TICKING.add(task);
    }

    static void stopTicking(Runnable task) {
        TICKING.remove(task);
    }
}
