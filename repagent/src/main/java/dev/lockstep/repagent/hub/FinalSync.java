package dev.lockstep.repagent.hub;

import dev.lockstep.colo.runtime.Time;
import dev.lockstep.repagent.Message;
import dev.lockstep.repagent.Protocol;
import java.io.IOException;
import java.time.Duration;
import java.util.Objects;

/// Fences the guest on the source host and waits for its last writes, before a planned failover.
final class FinalSync {
    private static final Duration REPORT_INTERVAL = Duration.ofSeconds(2);
    private static final Duration RETRY_INTERVAL = Duration.ofMillis(500);

    /// The client that has requested a failover.
    interface Requester {
        /// Whether it has cancelled the request.
        default boolean hasLeft() {
            return false;
        }

        /// Receives the progress: the amount received so far, and what the agent last reported as out of sync.
        default void report(long receivedBytes, long staleBytes) {}
    }

    private final AgentLink link;
    private final ReplicationProgress progress;
    private final Journal journal;
    private final Requester requester;
    private final CatchUp rule = new CatchUp();
    private final long startNanos = Time.nanos();
    private final long startBytes;
    private long reportNanos = startNanos;

    FinalSync(AgentLink link, ReplicationProgress progress, Journal journal, Requester requester) {
        this.link = link;
        this.progress = progress;
        this.journal = journal;
        this.requester = requester;
        this.startBytes = link.receivedBytes();
    }

    /// Returns true when the newest recovery point has all writes, or false if the agent is unreachable.
    boolean run(String machine) throws IOException, InterruptedException {
        link.setFenced(true);
        try {
            for (int round = 0; !rule.isCompleteAt(progress.awaitUnnamed(link, this::check)); round++) {
                Time.sleep(round == 0 ? Duration.ZERO : RETRY_INTERVAL);
            }
            String name = "last-" + Time.now().getEpochSecond();
            if (progress.await(name, false, link, Protocol.SILENCE_MAX).unreadableBytes() > 0) {
                throw new IOException("some blocks cannot be read on the source host. See the agent's log");
            }
            return true;
        } catch (IOException e) {
            if (!rule.wasReachable() && !requester.hasLeft() && progress.pause() == null) {
                return false;
            }
            throw new IOException(
                    "cannot fail over %s with all its writes: %s. To give up the missing writes, pass --force"
                            .formatted(
                                    machine, Objects.requireNonNullElse(e.getMessage(), "the agent has disconnected")),
                    e);
        }
    }

    private void check() throws IOException {
        Message.Point last = progress.last();
        long stale = last == null ? 0 : last.staleBytes();
        long received = link.receivedBytes() - startBytes;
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
        link.setFenced(false);
        try {
            link.mark("", false);
        } catch (IOException _) {
            // The agent learns the outcome when it reconnects.
        }
    }
}
