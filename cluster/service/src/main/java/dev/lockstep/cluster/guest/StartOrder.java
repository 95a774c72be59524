package dev.lockstep.cluster.guest;

import dev.lockstep.qmp.Json;
import dev.lockstep.runtime.Task;
import java.io.IOException;
import java.time.Duration;
import java.util.HashMap;
import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;
import java.util.function.LongSupplier;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;
import tools.jackson.databind.JsonNode;

/// Decides whether the guests that start before a guest have run long enough. Thread-safe.
///
/// It asks their hosts, because after a power failure a record shows a running guest until its host has noticed.
public final class StartOrder {
    /// How long a guest that does not start holds up the later ones.
    static final Duration WAIT_MAX = Duration.ofMinutes(5);

    private static final Logger LOG = LoggerFactory.getLogger("lockstep.guest");

    /// A wait that was not continued for this long is over.
    private static final Duration WAIT_EXPIRY = Duration.ofMinutes(1);

    /// The first and the last reading of the clock at which a guest was found not to be running.
    private record Wait(long firstNanos, long lastNanos) {}

    /// Returns the result of [GuestCalls#UPTIMES] on a host.
    private final Task.Operation<String, JsonNode> monitors;
    private final LongSupplier clockNanos;
    private final Map<String, Wait> waits = new ConcurrentHashMap<>();

    public StartOrder(Task.Operation<String, JsonNode> monitors, LongSupplier clockNanos) {
        this.monitors = monitors;
        this.clockNanos = clockNanos;
    }

    public boolean mayStart(Guest guest, GuestRoster roster) throws InterruptedException {
        Map<String, JsonNode> uptimes = new HashMap<>();
        for (Guest earlier : roster.predecessors(guest)) {
            if (roster.isRunning(earlier) && !uptimes.containsKey(earlier.host())) {
                uptimes.put(earlier.host(), uptimes(earlier.host()));
            }
            JsonNode seconds =
                    uptimes.getOrDefault(earlier.host(), Json.object()).path(earlier.name());
            if (seconds.isNumber()) {
                waits.remove(earlier.name());
                if (seconds.asLong() < roster.policy(earlier.name()).startDelaySeconds()) {
                    return false;
                }
            } else if (!isOverdue(earlier.name())) {
                return false;
            }
        }
        return true;
    }

    private JsonNode uptimes(String host) throws InterruptedException {
        try {
            return monitors.apply(host);
        } catch (IOException e) {
            LOG.debug("{} did not report its guests: {}", host, e.getMessage());
            return Json.object();
        }
    }

    private boolean isOverdue(String name) {
        long now = clockNanos.getAsLong();
        Wait before = waits.get(name);
        if (before == null || now - before.lastNanos() > WAIT_EXPIRY.toNanos()) {
            before = new Wait(now, now);
        }
        waits.put(name, new Wait(before.firstNanos(), now));
        boolean overdue = now - before.firstNanos() >= WAIT_MAX.toNanos();
        if (overdue && before.lastNanos() - before.firstNanos() < WAIT_MAX.toNanos()) {
            LOG.warn("{} has not started within {} s; later guests start without it", name, WAIT_MAX.toSeconds());
        }
        return overdue;
    }
}
