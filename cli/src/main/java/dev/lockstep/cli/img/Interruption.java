package dev.lockstep.cli.img;

import dev.lockstep.block.http.HttpDevice;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.concurrent.atomic.AtomicReference;

/// Defers Ctrl-C and SIGTERM while it is open. A signal requests cancellation, and the process exits
/// when this is closed, so that a partial result can be completed or deleted.
final class Interruption implements AutoCloseable {
    private final CountDownLatch closed = new CountDownLatch(1);
    private final AtomicBoolean asked = new AtomicBoolean();
    private final AtomicReference<Runnable> stop = new AtomicReference<>(() -> {});
    private final Thread hook = Thread.ofPlatform().name("interruption").unstarted(this::end);

    private Interruption() {}

    /// Starts deferring signals.
    static Interruption awaited() {
        Interruption interruption = new Interruption();
        Runtime.getRuntime().addShutdownHook(interruption.hook);
        return interruption;
    }

    /// Registers the cancellation action. Runs it immediately if a signal has already arrived.
    void stops(Runnable action) {
        stop.set(action);
        if (asked.get()) {
            action.run();
        }
    }

    private void end() {
        HttpDevice.beginExit();
        asked.set(true);
        stop.get().run();
        try {
            closed.await();
        } catch (InterruptedException _) {
            Thread.currentThread().interrupt();
        }
    }

    @Override
    public void close() {
        closed.countDown();
        try {
            Runtime.getRuntime().removeShutdownHook(hook);
        } catch (IllegalStateException _) {
            // The process is ending already.
        }
    }
}
