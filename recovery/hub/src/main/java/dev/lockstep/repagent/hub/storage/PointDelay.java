package dev.lockstep.repagent.hub.storage;

import dev.lockstep.repagent.Message;
import dev.lockstep.repagent.Protocol;

/// Determines when the points of one connection were taken, in milliseconds of the hub's monotonic clock.
public final class PointDelay {
    /// The hub's monotonic clock minus the source's wall clock.
    private long offset = Long.MAX_VALUE;

    /// Returns when a point was taken. An agent of an earlier release does not report that. Its clock is compared
    /// with the hub's at each point that has neither waited in its queue nor ended a round from a snapshot.
    public long takenMillis(Message.Point point, long nowMillis) {
        boolean isPrompt = point.waitingBytes() < Protocol.CLUSTER_BYTES && point.staleBytes() == 0;
        offset = Math.min(isPrompt ? Long.MAX_VALUE : offset, nowMillis - point.timeMillis());
        return Math.min(nowMillis, point.hubMillis() != 0 ? point.hubMillis() : point.timeMillis() + offset);
    }
}
