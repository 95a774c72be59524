package dev.lockstep.colo.actor;

import dev.lockstep.colo.machine.Nonce;
import dev.lockstep.colo.machine.Timing;
import java.nio.ByteBuffer;
import java.security.NoSuchAlgorithmException;
import java.security.SecureRandom;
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

    /// Random bytes straight from the kernel, fetched in bulk because every step needs a nonce.
    private static final ThreadLocal<ByteBuffer> ENTROPY = ThreadLocal.withInitial(() -> ByteBuffer.allocate(0));

    private static final int ENTROPY_BYTES = 4096;
    private static final SecureRandom KERNEL = kernelRandom();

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

    private static SecureRandom kernelRandom() {
        try {
            return SecureRandom.getInstance("NativePRNGNonBlocking");
        } catch (NoSuchAlgorithmException _) {
            return new SecureRandom();
        }
    }

    /// Returns the random input of a step. Only the threads of [#STEPS] call this.
    static Nonce nonce() {
        if (!ENTROPY.get().hasRemaining()) {
            ENTROPY.set(ByteBuffer.wrap(KERNEL.generateSeed(ENTROPY_BYTES)));
        }
        ByteBuffer bytes = ENTROPY.get();
        return new Nonce(bytes.getLong(), bytes.getLong());
    }

    /// Runs a task, which must not block, at every tick of the clock.
    static void startTicking(Runnable task) {
        TICKING.add(task);
    }

    static void stopTicking(Runnable task) {
        TICKING.remove(task);
    }
}
