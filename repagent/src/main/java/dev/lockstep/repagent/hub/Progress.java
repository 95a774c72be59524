package dev.lockstep.repagent.hub;

import dev.lockstep.block.BlockException;
import dev.lockstep.repagent.Message;
import java.io.IOException;
import java.time.Duration;
import java.time.Instant;
import java.util.Map;
import java.util.concurrent.ArrayBlockingQueue;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.locks.LockSupport;
import org.jspecify.annotations.Nullable;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/// What was last heard of a machine, for who asks. Any thread may use it.
final class Progress implements Replica.RoomWait {
    private static final Logger LOG = LoggerFactory.getLogger(Progress.class);
    private static final long RETRY_NANOS = 1_000_000_000L;

    /// How often who waits for a mark looks whether the agent is still there.
    private static final long LOOK_MILLIS = 100;

    /// So long a status tells that moments had to go.
    private static final Duration SPARED_SHOWN = Duration.ofHours(1);

    private final String machine;
    private volatile Message.@Nullable Point last;
    private volatile long heardNanos;
    private volatile @Nullable String pause;
    /// When a moment had to go for want of room.
    private volatile @Nullable Instant spared;

    private volatile boolean hurried;
    private final Map<String, BlockingQueue<Message.Point>> marks = new ConcurrentHashMap<>();

    /// Why the agent is not connected.
    ///
    /// @param isPlanned whether an operator caused it, so that it is not a warning
    record Disconnect(String reason, boolean isPlanned) {}

    private final Runnable onChange;
    private volatile boolean isConnected;
    private volatile Disconnect disconnect = new Disconnect("the agent has not connected yet", true);

    /// Creates the progress of a machine whose agent is not connected.
    ///
    /// @param onChange runs after each point, and when replication pauses or resumes
    Progress(String machine, Runnable onChange) {
        this.machine = machine;
        this.onChange = onChange;
    }

    boolean isConnected() {
        return isConnected;
    }

    /// Returns why the last connection ended.
    Disconnect disconnect() {
        return disconnect;
    }

    /// Forgets the last point: it does not describe what a new connection has yet to send.
    void connected() {
        last = null;
        isConnected = true;
    }

    void disconnected(Disconnect why) {
        disconnect = why;
        isConnected = false;
    }

    /// The last boundary that the agent told of, or null.
    Message.@Nullable Point last() {
        return last;
    }

    /// Why nothing is taken from the agent at the moment, or null.
    @Nullable
    String pause() {
        return pause;
    }

    /// What is wrong although the agent is there, or null.
    @Nullable
    String problem() {
        Message.Point point = last;
        Instant full = spared;
        if (pause != null) {
            return pause;
        }
        if (full != null && full.isAfter(Instant.now().minus(SPARED_SHOWN))) {
            return "there was no room at %s, so the oldest moments went before their time: make room on the hub's disk to go back further"
                    .formatted(MachineStatus.time(full));
        }
        if (point == null || point.unreadableBytes() == 0) {
            return null;
        }
        return "%d KiB of its disks cannot be read where it runs, and are here as they last were: `query-agent` of its agent says where"
                .formatted(point.unreadableBytes() >> 10);
    }

    @Override
    public void spared() {
        Instant before = spared;
        spared = Instant.now();
        if (before == null || before.isBefore(spared.minus(SPARED_SHOWN))) {
            LOG.warn("the oldest moments of {} go, since the disk is full", machine);
        }
    }

    /// Waits for room on the disk: the agent waits too, and its guest does not.
    @Override
    public void await(BlockException noRoom) throws IOException {
        pause = noRoom.getMessage();
        onChange.run();
        if (hurried) {
            throw noRoom;
        }
        // Nothing tells when there is room.
        LockSupport.parkNanos(RETRY_NANOS);
    }

    /// Whether who waits for room is to give up, since the agent is leaving.
    void hurry(boolean now) {
        hurried = now;
    }

    void resumed() {
        if (pause != null) {
            pause = null;
            onChange.run();
        }
    }

    /// Whether no boundary came for so long. The agent's clock has no part in it.
    boolean isSilentFor(Duration time) {
        return System.nanoTime() - heardNanos > time.toNanos();
    }

    void reached(Message.Point point) {
        last = point;
        heardNanos = System.nanoTime();
        onChange.run();
        BlockingQueue<Message.Point> waiting = marks.remove(point.name());
        if (waiting != null) {
            waiting.add(point);
        }
    }

    /// Has an agent mark a moment, and waits for it.
    Message.Point await(String name, boolean quiesce, AgentLink link, Duration patience)
            throws IOException, InterruptedException {
        BlockingQueue<Message.Point> answer = new ArrayBlockingQueue<>(1);
        marks.put(name, answer);
        try {
            link.mark(name, quiesce);
            for (long end = System.nanoTime() + patience.toNanos(); end - System.nanoTime() > 0; ) {
                // What came before the end is told of by then.
                boolean ended = link.hasEnded();
                Message.Point point = answer.poll(LOOK_MILLIS, TimeUnit.MILLISECONDS);
                if (point != null) {
                    return point;
                } else if (ended) {
                    throw new IOException("the agent hung up before it answered; try again when it is protected");
                }
            }
            throw new IOException("the agent did not answer within %d s; try again when it is protected"
                    .formatted(patience.toSeconds()));
        } finally {
            marks.remove(name);
        }
    }
}
