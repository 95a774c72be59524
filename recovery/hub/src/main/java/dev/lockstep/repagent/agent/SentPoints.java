package dev.lockstep.repagent.agent;

import dev.lockstep.repagent.Message.Ack;
import dev.lockstep.repagent.Message.Point;
import dev.lockstep.repagent.Protocol;
import dev.lockstep.runtime.Time;
import java.util.ArrayDeque;
import java.util.Deque;
import org.jspecify.annotations.Nullable;

/// Tracks which of the agent's exact points the hub can restore, and their age by the monotonic clock. Guarded by
/// the lock of the [SendQueue].
final class SentPoints {
    private static final int UNCONFIRMED_MAX = 4096;

    /// A point, and the reading of [Time#millis] when it was taken.
    private record Sent(Point point, long millis) {}

    /// The points after `kept`, oldest first.
    private final Deque<Sent> unconfirmed = new ArrayDeque<>();

    /// The newest recovery point that is durable on the hub.
    private @Nullable Sent kept;

    private boolean isKeptInSession;
    private long maxLagMillis = Protocol.DEFAULT_MAX_LAG.toMillis();

    /// The hub's monotonic clock minus the agent's. The delay of an [Ack] makes it too low, but never too high.
    private @Nullable Long hubOffset;

    void add(Point point, long takenMillis) {
        if (unconfirmed.size() == UNCONFIRMED_MAX) {
            unconfirmed.remove();
        }
        unconfirmed.add(new Sent(point, takenMillis));
    }

    void remove(Point point) {
        unconfirmed.removeIf(sent -> sent.point.equals(point));
    }

    void endSession() {
        unconfirmed.clear();
        isKeptInSession = false;
        hubOffset = null;
    }

    /// Records an acknowledgement.
    void confirm(long sequence, Ack ack) {
        maxLagMillis = ack.maxLagMillis() > 0 ? ack.maxLagMillis() : Protocol.DEFAULT_MAX_LAG.toMillis();
        if (ack.hubMillis() != 0) {
            // The fastest acknowledgement counts. It loses a millisecond each time, because clocks drift.
            hubOffset = Math.max(ack.hubMillis() - Time.millis(), hubOffset == null ? Long.MIN_VALUE : hubOffset - 1);
        }
        Sent newest = unconfirmed.stream()
                .takeWhile(sent -> sent.point.sequence() <= sequence)
                .filter(sent -> ack.pointMillis() == sent.point.timeMillis())
                .reduce((_, later) -> later)
                .orElse(null);
        if (newest != null) {
            do {
                kept = unconfirmed.remove();
            } while (!kept.equals(newest));
            isKeptInSession = true;
        }
    }

    /// Converts a reading of [Time#millis] to the hub's monotonic clock. Returns 0 if the hub has not reported it.
    long hubMillis(long millis) {
        return hubOffset == null ? 0 : millis + hubOffset;
    }

    boolean isKeptInSession() {
        return isKeptInSession;
    }

    /// Returns the age of the newest recovery point, or -1 if there is none.
    long ageMillis() {
        return kept == null ? -1 : Time.millis() - kept.millis;
    }

    /// Whether the newest recovery point is older than the hub allows.
    boolean isBehind() {
        return ageMillis() > maxLagMillis;
    }
}
