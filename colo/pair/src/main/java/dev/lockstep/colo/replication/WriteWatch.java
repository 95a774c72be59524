package dev.lockstep.colo.replication;

import java.util.concurrent.atomic.AtomicReference;
import org.jspecify.annotations.Nullable;

/// Reports the next write or flush that completes, once. Thread-safe; costs a request one volatile read.
public final class WriteWatch {
    private final AtomicReference<@Nullable Runnable> listener = new AtomicReference<>();

    /// Sets the listener, which runs on the thread of the request and must not block.
    public void arm(Runnable next) {
        listener.set(next);
    }

    void completed() {
        Runnable armed = listener.get() == null ? null : listener.getAndSet(null);
        if (armed != null) {
            armed.run();
        }
    }
}
