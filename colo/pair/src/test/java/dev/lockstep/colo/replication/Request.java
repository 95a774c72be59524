package dev.lockstep.colo.replication;

import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;

import dev.lockstep.block.BlockException;
import java.time.Duration;
import java.util.concurrent.atomic.AtomicReference;
import org.jspecify.annotations.Nullable;

/// A guest request that runs on its own thread, and its result.
final class Request {
    private static final Duration SHORT = Duration.ofMillis(100);

    final AtomicReference<@Nullable Exception> failure = new AtomicReference<>();

    private final Thread thread;

    Request(ReplicatedRequest.OnLocal request) {
        thread = Thread.ofVirtual().start(() -> {
            try {
                request.run();
            } catch (BlockException | RuntimeException e) {
                failure.set(e);
            }
        });
    }

    boolean done() {
        return !thread.isAlive();
    }

    void succeeds() {
        await().until(this::done);
        assertEquals(null, failure.get());
    }

    void assertStillPending() {
        await().during(SHORT).untilAsserted(() -> assertFalse(done()));
    }
}
