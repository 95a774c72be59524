package dev.lockstep.repagent.hub.failover;

import dev.lockstep.repagent.Message;
import java.time.Duration;
import org.jspecify.annotations.Nullable;

/// Decides when a planned failover has all of the agent's writes, and when further waiting is futile. It does no
/// I/O. Times count from the start of the failover.
final class CatchUp {
    /// How long messages may still arrive from an agent that was lost before the failover.
    private static final Duration IN_FLIGHT = Duration.ofSeconds(1);

    private static final Duration HANDSHAKE_TIME = Duration.ofSeconds(2);
    private static final Duration SILENCE_MAX = Duration.ofSeconds(10);
    private static final Duration STALL_MAX = Duration.ofSeconds(90);
    private static final int FUTILE_REPLIES_MAX = 20;

    private Message.@Nullable Point lastReply;
    private long leastStaleBytes = Long.MAX_VALUE;
    private int futileReplies;
    private long receivedBytes;
    private long position;
    private Duration lastReceived = Duration.ZERO;
    private Duration lastMoved = Duration.ZERO;
    private boolean hasReconnected;

    /// Returns how long a running agent may take to reconnect. Its delay grows with the outage, up to 8 seconds.
    static Duration reconnectTime(Duration outage) {
        Duration time = outage.plus(HANDSHAKE_TIME);
        return time.compareTo(SILENCE_MAX) < 0 ? time : SILENCE_MAX;
    }

    void recordReconnect() {
        hasReconnected = true;
    }

    /// Records the agent's reply to a request for a point, and returns whether the hub has all writes. That takes two
    /// exact points without a write between them, because an agent need not fence its guest.
    boolean isCompleteAt(Message.Point reply) {
        Message.Point before = lastReply;
        lastReply = reply;
        futileReplies = reply.staleBytes() < leastStaleBytes ? 0 : futileReplies + 1;
        leastStaleBytes = Math.min(leastStaleBytes, reply.staleBytes());
        return before != null && before.exact() && reply.exact() && before.sequence() == reply.sequence();
    }

    /// Records the progress, and returns why the wait must end, or null.
    ///
    /// @param received the bytes received since the start
    /// @param now any number that changes when the hub stores or compares data
    @Nullable
    String obstacle(Duration time, long received, long now) {
        lastReceived = received == receivedBytes ? lastReceived : time;
        lastMoved = now == position ? lastMoved : time;
        receivedBytes = received;
        position = now;
        if (futileReplies >= FUTILE_REPLIES_MAX) {
            return "the replica does not catch up. Stop the guest, and check the agent's log";
        }
        return time.minus(lastMoved).compareTo(wasReachable() ? STALL_MAX : SILENCE_MAX) > 0
                ? "replication makes no progress. Check the network and the drives of both hosts"
                : null;
    }

    /// Whether the agent was alive after the start, so that its writes must not be given up without consent.
    boolean wasReachable() {
        return hasReconnected || lastReply != null || lastReceived.compareTo(IN_FLIGHT) > 0;
    }
}
