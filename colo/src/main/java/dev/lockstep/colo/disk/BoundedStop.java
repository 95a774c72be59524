package dev.lockstep.colo.disk;

import dev.lockstep.block.Shutdown;
import java.io.Closeable;
import java.io.IOException;
import java.time.Duration;
import java.util.Map;
import java.util.concurrent.ThreadFactory;
import java.util.function.BooleanSupplier;

/// Stops volumes at once, and gives up on those whose disks hang.
///
/// @deprecated use [Shutdown]
/// @hidden
@Deprecated
public final class BoundedStop {
    public static final Duration TIMEOUT_MIN = Shutdown.TIMEOUT;

    private final Shutdown shutdown;

    public BoundedStop(Map<String, Closeable> stops, ThreadFactory threads) {
        shutdown = new Shutdown(stops, threads);
    }

    public boolean isComplete() {
        return shutdown.isComplete();
    }

    public void await(Duration timeout, BooleanSupplier mustComplete) throws IOException {
        shutdown.await(timeout, Map::of, mustComplete);
    }
}
