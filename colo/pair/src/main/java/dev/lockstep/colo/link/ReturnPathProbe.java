package dev.lockstep.colo.link;

import dev.lockstep.colo.machine.Event;
import dev.lockstep.colo.machine.Nonce;
import java.io.IOException;
import java.time.Duration;
import java.util.Objects;
import java.util.Optional;
import java.util.function.Consumer;

/// Tests, for the length of a session, whether a secondary can open new connections to its primary.
final class ReturnPathProbe implements AutoCloseable {
    private static final Duration INTERVAL = Duration.ofSeconds(5);

    private final Nonce session;
    private final Thread thread;
    private volatile boolean closed;

    /// Starts the tests on a virtual thread. The first runs after one interval.
    ReturnPathProbe(PeerLink link, Nonce session, Consumer<Event> post) {
        this.session = session;
        thread = Thread.ofVirtual().name("colo-return-path").start(() -> {
            try {
                while (!closed) {
                    Thread.sleep(INTERVAL);
                    post.accept(new Event.ReturnPathTested(session, test(link)));
                }
            } catch (InterruptedException _) {
                // The session has ended.
            }
        });
    }

    private static Optional<String> test(PeerLink link) throws InterruptedException {
        try {
            link.testAddresses();
            return Optional.empty();
        } catch (IOException e) {
            return Optional.of(Objects.requireNonNullElse(e.getMessage(), e.toString()));
        }
    }

    Nonce session() {
        return session;
    }

    /// Ends the tests without waiting.
    @Override
    public void close() {
        closed = true;
        thread.interrupt();
    }
}
