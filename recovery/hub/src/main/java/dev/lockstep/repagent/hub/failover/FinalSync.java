package dev.lockstep.repagent.hub.failover;

import dev.lockstep.repagent.Message;
import dev.lockstep.repagent.Protocol;
import dev.lockstep.repagent.hub.admission.AgentLink;
import dev.lockstep.repagent.hub.admission.ReplicationProgress;
import dev.lockstep.repagent.hub.storage.Journal;
import dev.lockstep.runtime.Deadline;
import dev.lockstep.runtime.Time;
import java.io.IOException;
import java.time.Duration;
import java.util.Objects;
import java.util.function.Supplier;
import org.jspecify.annotations.Nullable;

/// Fences the guest on the source host and waits for its last writes, before a planned failover.
public final class FinalSync {
    private static final Duration REPORT_INTERVAL = Duration.ofSeconds(2);
    private static final Duration RETRY_INTERVAL = Duration.ofMillis(500);
    private static final int CONNECTIONS_MAX = 5;

    /// The client that has requested a failover.
    public interface Requester {
        /// Whether it has cancelled the request.
        default boolean hasLeft() {
            return false;
        }

        /// Receives the progress: the amount received so far, and what the agent last reported as out of sync.
        default void report(long receivedBytes, long staleBytes) {}
    }

    private final Supplier<@Nullable AgentLink> links;
    private final ReplicationProgress progress;
    private final Journal journal;
    private final Requester requester;
    private final CatchUp rule = new CatchUp();
    private final long startNanos = Time.nanos();
    private long reportNanos = startNanos;

    /// The last connection on which the guest was fenced.
    private @Nullable AgentLink link;

    FinalSync(Supplier<@Nullable AgentLink> links, ReplicationProgress progress, Journal journal, Requester requester) {
        this.links = links;
        this.progress = progress;
        this.journal = journal;
        this.requester = requester;
    }

    /// Returns true when the newest recovery point has all writes, or false if the agent is unreachable.
    boolean run(String machine) throws IOException, InterruptedException {
        String cause = "the agent has disconnected";
        AgentLink next = links.get();
        for (int count = 0; count < CONNECTIONS_MAX; count++) {
            next = next == null || next == link ? awaitReconnect() : next;
            if (next == null) {
                break;
            }
            try {
                catchUp(next);
                return true;
            } catch (IOException e) {
                if (!next.hasEnded()) {
                    cause = Objects.requireNonNullElse(e.getMessage(), cause);
                    break;
                }
            }
        }
        if (!rule.wasReachable() && !requester.hasLeft() && progress.pause() == null) {
            return false;
        }
        throw new IOException(("cannot fail over %s with all its writes: %s. The guest on the source host can write "
                        + "again once its agent is connected or restarted. To give up the missing writes, pass --force")
                .formatted(machine, cause));
    }

    /// Returns the agent's next connection, or null if a running agent would have made it by now.
    private @Nullable AgentLink awaitReconnect() throws InterruptedException {
        Deadline end = Deadline.after(CatchUp.reconnectTime(progress.outage()));
        for (; !end.hasPassed() && !requester.hasLeft(); Time.sleep(RETRY_INTERVAL)) {
            AgentLink next = links.get();
            if (next != null && next != link) {
                rule.recordReconnect();
                return next;
            }
        }
        return null;
    }

    private void catchUp(AgentLink agent) throws IOException, InterruptedException {
        link = agent;
        agent.setFenced(true);
        long startBytes = agent.receivedBytes();
        for (int round = 0; ; round++) {
            Message.Point reply = progress.awaitUnnamed(agent, () -> check(agent.receivedBytes() - startBytes));
            if (!agent.isAwaitingVolume() && rule.isCompleteAt(reply)) {
                break;
            }
            Time.sleep(round == 0 ? Duration.ZERO : RETRY_INTERVAL);
        }
        String name = "last-" + Time.now().getEpochSecond();
        if (progress.await(name, false, agent, Protocol.SILENCE_MAX).unreadableBytes() > 0) {
            throw new IOException("some blocks cannot be read on the source host. See the agent's log");
        }
    }

    /// Whether the result of [#run] still holds. A new connection lifts the fence.
    boolean isCurrent(boolean isComplete) {
        AgentLink now = links.get();
        return now == link || (now == null && !isComplete);
    }

    private void check(long received) throws IOException {
        Message.Point last = progress.last();
        long stale = last == null ? 0 : last.staleBytes();
        String obstacle = rule.obstacle(Time.since(startNanos), received, journal.confirmed() - stale);
        if (requester.hasLeft()) {
            throw new IOException("the command was interrupted");
        } else if (obstacle != null) {
            throw new IOException(obstacle);
        } else if (Time.since(reportNanos).compareTo(REPORT_INTERVAL) > 0) {
            if (progress.pause() != null) {
                throw new IOException("the hub's disk is full. Free some space");
            }
            reportNanos = Time.nanos();
            requester.report(received, stale);
        }
    }

    /// Lets the guest write again, unless the failover has closed the connection.
    void liftFence() {
        try {
            if (link != null) {
                link.setFenced(false);
                link.mark("", false);
            }
        } catch (IOException _) {
            // The agent learns the outcome when it reconnects.
        }
    }
}
