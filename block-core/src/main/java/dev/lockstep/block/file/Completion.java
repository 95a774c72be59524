package dev.lockstep.block.file;

import dev.lockstep.block.Uninterruptible;
import java.util.concurrent.CountDownLatch;
import org.jspecify.annotations.Nullable;

/// A result that one thread sets once, and that any threads wait for. Thread-safe.
public final class Completion<T extends @Nullable Object> {
    private final CountDownLatch done = new CountDownLatch(1);

    /// Written before `done` is counted down.
    private @Nullable T result;

    /// Sets the result, unless an earlier call has.
    public void complete(T value) {
        if (!isDone()) {
            result = value;
            done.countDown();
        }
    }

    public boolean isDone() {
        return done.getCount() == 0;
    }

    /// Waits despite interrupts, because the request still owns its buffers. The interrupt status is kept.
    @SuppressWarnings("NullAway") // The result is a T.
    public T await() {
        boolean _ = isDone()
                || Uninterruptible.await(() -> {
                    done.await();
                    return true;
                });
        return result;
    }
}
