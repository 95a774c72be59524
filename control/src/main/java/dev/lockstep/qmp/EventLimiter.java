package dev.lockstep.qmp;

import java.util.HashMap;
import java.util.Map;
import java.util.concurrent.locks.LockSupport;
import java.util.concurrent.locks.ReentrantLock;
import org.jspecify.annotations.Nullable;
import tools.jackson.databind.node.ObjectNode;

/// Limits similar events to one per second. Of those that arrive within the second, the last is
/// sent when it ends and the others are dropped.
public final class EventLimiter {
    private static final long INTERVAL_NANOS = 1_000_000_000L;

    private record Kind(String event, String key) {}

    private final QmpServer server;

    /// Guards `pending`.
    private final ReentrantLock lock = new ReentrantLock();

    /// The kinds that were sent within the last second, each with its latest unsent event or null.
    private final Map<Kind, @Nullable ObjectNode> pending = new HashMap<>();

    /// Creates a limiter for a server's events.
    public EventLimiter(QmpServer server) {
        this.server = server;
    }

    /// Sends an event now or later, replacing a pending one of the same kind. Never blocks.
    ///
    /// @param key distinguishes events that are limited separately, such as a node name
    public void send(String event, String key, ObjectNode data) {
        Kind kind = new Kind(event, key);
        lock.lock();
        try {
            if (pending.containsKey(kind)) {
                pending.put(kind, data);
                return;
            }
            pending.put(kind, null);
        } finally {
            lock.unlock();
        }
        server.event(event, data);
        Thread.ofVirtual().name("qmp-event " + event).start(() -> sendLater(kind));
    }

    private void sendLater(Kind kind) {
        ObjectNode latest;
        do {
            park();
            lock.lock();
            try {
                latest = pending.get(kind);
                if (latest == null) {
                    pending.remove(kind);
                } else {
                    pending.put(kind, null);
                }
            } finally {
                lock.unlock();
            }
            if (latest != null) {
                server.event(kind.event(), latest);
            }
        } while (latest != null);
    }

    /// Waits for one second, despite spurious wake-ups.
    private static void park() {
        long end = System.nanoTime() + INTERVAL_NANOS;
        for (long left = INTERVAL_NANOS; left > 0; left = end - System.nanoTime()) {
            LockSupport.parkNanos(left);
        }
    }
}
