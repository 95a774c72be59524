package dev.lockstep.repagent.agent;

import dev.lockstep.repagent.Message.Ack;
import dev.lockstep.repagent.Message.Point;
import java.util.ArrayDeque;
import java.util.Deque;

/// Tracks which of the agent's exact points the hub can restore. Guarded by the lock of the [SendQueue].
final class SentPoints {
    /// The points whose writes the hub has not acknowledged, oldest first.
    private final Deque<Point> unconfirmed = new ArrayDeque<>();

    /// The time of the newest recovery point that is durable on the hub; 0 if there is none.
    private long keptMillis;

    private boolean isKeptInSession;

    void add(Point point) {
        unconfirmed.add(point);
    }

    void remove(Point point) {
        unconfirmed.remove(point);
    }

    void endSession() {
        unconfirmed.clear();
        isKeptInSession = false;
    }

    /// Records an acknowledgement. A hub that does not report its points is assumed to keep all up to `sequence`.
    void confirm(long sequence, long reportedMillis) {
        long covered = 0;
        while (!unconfirmed.isEmpty() && unconfirmed.getFirst().sequence() <= sequence) {
            covered = unconfirmed.remove().timeMillis();
        }
        long kept = reportedMillis == Ack.NOT_REPORTED ? covered : reportedMillis;
        if (kept > 0) {
            keptMillis = kept;
            isKeptInSession = true;
        }
    }

    boolean isKeptInSession() {
        return isKeptInSession;
    }

    /// Returns the age of the newest recovery point, or -1 if there is none.
    long ageMillis(long nowMillis) {
        return keptMillis == 0 ? -1 : Math.max(0, nowMillis - keptMillis);
    }
}
