package dev.lockstep.repagent.agent;

import dev.lockstep.image.DiskAgent;
import dev.lockstep.qmp.Json;
import dev.lockstep.qmp.QmpServer;
import dev.lockstep.repagent.agent.AgentStatus.State;
import java.util.List;
import java.util.Locale;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.locks.ReentrantLock;
import java.util.function.BooleanSupplier;
import java.util.function.Supplier;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;
import org.slf4j.event.Level;
import tools.jackson.databind.node.ObjectNode;

/// Logs each change of the agent's state once, with its cause, and sends it as a QMP event. Thread-safe.
final class StateReporter {
    private static final Logger LOG = LoggerFactory.getLogger("dev.lockstep.state.agent");

    static final String PAUSED = "the hub has paused replication, because its disk or its journal space is full. "
            + "Run `lockstep hub status` on the hub";

    private final Supplier<AgentStatus> status;
    private final BooleanSupplier isPaused;
    private final List<QmpServer> monitors = new CopyOnWriteArrayList<>();

    /// Guards the fields below, and keeps the reports in order.
    private final ReentrantLock lock = new ReentrantLock();

    private State state = State.AWAY;
    private String cause = "";

    StateReporter(Supplier<AgentStatus> status, BooleanSupplier isPaused) {
        this.isPaused = isPaused;
        this.status = status;
    }

    void sendEventsTo(QmpServer monitor) {
        monitor.announce(DiskAgent.STATE_CHANGED);
        monitors.add(monitor);
    }

    /// Reports the current state if it has changed. While the agent is disconnected, a new reason is logged too.
    ///
    /// @param isPlanned whether a disconnection is intended, and so is not a warning
    void update(boolean isPlanned) {
        lock.lock();
        try {
            report(status.get(), isPlanned);
        } finally {
            lock.unlock();
        }
    }

    /// Reports a change between the states of a connected agent. The connection's thread reports the others.
    void updateIfConnected() {
        lock.lock();
        try {
            AgentStatus now = status.get();
            if (state != State.AWAY && now.state() != State.AWAY) {
                report(now, false);
            }
        } finally {
            lock.unlock();
        }
    }

    private void report(AgentStatus now, boolean isPlanned) {
        boolean paused = now.state() == State.BEHIND && isPaused.getAsBoolean();
        String newCause = paused ? PAUSED : cause(now);
        Level level =
                now.state() == State.BEHIND || (now.state() == State.AWAY && !isPlanned) ? Level.WARN : Level.INFO;
        if (now.state() != state) {
            LOG.atLevel(level).log("{}: {} -> {}: {}", now.machine(), label(state), label(now.state()), newCause);
            ObjectNode data = Json.object()
                    .put("machine", now.machine())
                    .put("from", label(state))
                    .put("to", label(now.state()))
                    .put("cause", newCause);
            monitors.forEach(monitor -> monitor.event(DiskAgent.STATE_CHANGED, data));
        } else if ((state == State.AWAY || paused) && !newCause.equals(cause)) {
            LOG.atLevel(level).log("{}: {}: {}", now.machine(), label(state), newCause);
        }
        state = now.state();
        cause = newCause;
    }

    private static String cause(AgentStatus status) {
        return switch (status.state()) {
            case AWAY -> "not connected to the hub %s: %s".formatted(status.hub(), status.problem());
            case RETURNING -> "the hub has started a failback";
            case SYNCHRONISING ->
                status.staleBytes() == 0
                        ? "waiting for the hub to store a recovery point"
                        : "%d KiB are out of sync".formatted(status.staleBytes() >> 10);
            case BEHIND -> "the hub's newest recovery point is %d s old".formatted(status.behindMillis() / 1000);
            case PROTECTED -> "the hub %s is in sync".formatted(status.hub());
        };
    }

    private static String label(State state) {
        return state.name().toLowerCase(Locale.ROOT);
    }
}
