package dev.lockstep.repagent.hub.admission;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.file.Flusher;
import dev.lockstep.block.journal.StartPoint;
import dev.lockstep.repagent.Message;
import dev.lockstep.repagent.Protocol;
import dev.lockstep.repagent.hub.storage.HistoryKeeper;
import dev.lockstep.repagent.hub.storage.IntegrityFile;
import dev.lockstep.repagent.hub.storage.RecoveryPointSelector;
import dev.lockstep.runtime.Deadline;
import dev.lockstep.runtime.HostRuntime;
import dev.lockstep.runtime.Task;
import dev.lockstep.runtime.Time;
import java.io.IOException;
import java.nio.file.FileSystemException;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.UUID;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.TimeUnit;
import java.util.function.BooleanSupplier;
import java.util.stream.Collectors;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;
import org.slf4j.event.Level;

/// The connection state of a machine's agent and its latest point. Thread-safe.
public final class ReplicationProgress implements HistoryKeeper.Listener {
    private static final Logger LOG = LoggerFactory.getLogger("dev.lockstep.state.hub");
    private static final long RETRY_NANOS = 1_000_000_000L;

    /// How often a thread that waits for a named point checks that the agent is still connected.
    private static final long POLL_MILLIS = 100;

    /// Exceeds the 30 seconds after which the agent kills its freeze hook.
    private static final Duration THAW_TIMEOUT = Duration.ofSeconds(60);

    /// How long the status reports that recovery points were deleted for lack of space.
    private static final Duration DROP_REPORTED = Duration.ofHours(1);

    private final String machine;
    private volatile Message.@Nullable Point last;
    private final Duration maxLag;
    private volatile @Nullable String pause;
    private volatile @Nullable String failbackProblem;

    /// A lack of space that has kept the agent out, and the time by which a running agent tries again.
    private record Refusal(String cause, Deadline retry) {}

    private volatile @Nullable Refusal refusal;

    /// Why the journal exceeds its share of `--space`, or null.
    private volatile @Nullable String excess;

    /// The recovery points deleted early, with the time and the cause of the last deletion.
    private record Loss(long points, long nanos, String cause) {}

    private volatile Loss loss = new Loss(0, 0, "");

    private volatile boolean isAborting;
    private volatile @Nullable String driveError;

    /// A request for a named point, which receives the agent's reply.
    ///
    /// @param name the name to store with the point, or an empty string
    private record Mark(String name, boolean quiesce, BlockingQueue<Message.Point> reply) {
        Mark(String name, boolean quiesce) {
            this(name, quiesce, new LinkedBlockingQueue<>(2));
        }
    }

    /// The pending requests, by the random name that the agent has received. A late reply to an earlier request
    /// therefore does not answer its repetition.
    private final Map<String, Mark> marks = new ConcurrentHashMap<>();

    /// Why the agent is not connected.
    ///
    /// @param isPlanned whether an operator caused it, so that it is not a warning
    public record Disconnect(String reason, boolean isPlanned) {}

    private final Runnable onChange;
    private volatile boolean isConnected;
    private volatile long disconnectNanos = Time.nanos() - Duration.ofHours(1).toNanos();
    private volatile BooleanSupplier isLinkLost = () -> false;
    private volatile Disconnect disconnect = new Disconnect("the agent has not connected yet", true);

    /// Creates the progress of a machine whose agent is not connected.
    ///
    /// @param onChange runs after each point, and when replication pauses or resumes
    public ReplicationProgress(String machine, Duration maxLag, Runnable onChange) {
        this.maxLag = maxLag;
        this.machine = machine;
        this.onChange = onChange;
    }

    public boolean isConnected() {
        return isConnected;
    }

    /// Sets the test of whether the current connection has failed.
    void watchLink(BooleanSupplier isLost) {
        isLinkLost = isLost;
    }

    /// Whether the agent is gone, while writes that it has sent still wait for space.
    public boolean isStranded() {
        return isConnected && pause != null && isLinkLost.getAsBoolean();
    }

    /// Returns how long the agent has been disconnected. After a start of the hub, it assumes an hour.
    public Duration outage() {
        return isConnected ? Duration.ZERO : Time.since(disconnectNanos);
    }

    /// Returns why the last connection ended.
    public Disconnect disconnect() {
        return disconnect;
    }

    /// Forgets the last point: it does not describe what a new connection has yet to send.
    void connected() {
        last = null;
        refusal = null;
        isConnected = true;
    }

    public void disconnected(Disconnect why) {
        disconnect = why;
        disconnectNanos = Time.nanos();
        isConnected = false;
        pause = null;
    }

    /// Returns the agent's latest point, or null.
    public Message.@Nullable Point last() {
        return last;
    }

    /// Returns why replication is paused, or null.
    public @Nullable String pause() {
        Refusal recent = refusal;
        return recent == null || recent.retry.hasPassed() ? pause : recent.cause;
    }

    /// Records that the hub's drive has not stored an agent's admission.
    void admissionFailed(BlockException error) {
        if (!recordDriveError(error)) {
            refusal = new Refusal(String.valueOf(error.getMessage()), Deadline.after(Protocol.SILENCE_MAX));
        }
    }

    /// Describes a stalled failback, a lack of space or unreadable source data, or returns null.
    public @Nullable String problem() {
        String stranded = isStranded()
                ? "the agent has disconnected. Free some space before a failover, so that the writes already received are stored"
                : null;
        String all = Stream.of(failbackProblem, pause(), excess, stranded, recentLoss(), unreadable())
                .filter(Objects::nonNull)
                .distinct()
                .collect(Collectors.joining("; "));
        return all.isEmpty() ? null : all;
    }

    private @Nullable String recentLoss() {
        Loss known = loss;
        return known.points == 0 || Time.nanos() - known.nanos > DROP_REPORTED.toNanos()
                ? null
                : ("the oldest recovery points were recently deleted early, because %s. Provide more space, "
                                + "or shorten --keep")
                        .formatted(known.cause);
    }

    private @Nullable String unreadable() {
        Message.Point point = last;
        if (point == null || point.unreadableBytes() == 0) {
            return null;
        }
        return ("%d KiB of its disks cannot be read on the source host, so the replica has older data there. "
                        + "Run `query-agent` on the agent for the location")
                .formatted(point.unreadableBytes() >> 10);
    }

    @Override
    public void deletedEarly(List<StartPoint> gone, String cause) {
        List<String> names = gone.stream()
                .map(StartPoint::name)
                .filter(name -> !name.isEmpty())
                .toList();
        LOG.atLevel(recentLoss() == null || !names.isEmpty() ? Level.WARN : Level.INFO)
                .log(
                        "{}: deleted {} of its recovery points early, up to {}{}, because {}",
                        machine,
                        gone.size(),
                        RecoveryPointSelector.time(gone.getLast().time()),
                        names.isEmpty() ? "" : " and including " + names,
                        cause);
        loss = new Loss(loss.points + gone.size(), Time.nanos(), cause);
    }

    public IntegrityFile.Deletions deletions() {
        return new IntegrityFile.Deletions(loss.points, recentLoss() != null);
    }

    /// Continues the count after a restart. A warning lasts another full period.
    public void restore(IntegrityFile.Deletions stored) {
        long nanos = Time.nanos() - (stored.isRecent() ? 0 : DROP_REPORTED.toNanos() + 1);
        loss = new Loss(stored.points(), nanos, "space was short");
    }

    public boolean lacksSpace() {
        return pause() != null || excess != null;
    }

    @Override
    public void setExcess(@Nullable String why) {
        excess = why;
    }

    @Override
    public void await(BlockException noSpace) throws IOException {
        pause = noSpace.getMessage();
        onChange.run();
        if (isAborting) {
            throw noSpace;
        }
        // There is no notification when space becomes free.
        HostRuntime.CURRENT.park(RETRY_NANOS);
    }

    /// Sets whether a wait for space is to fail instead, because the connection is being closed.
    public void setAborting(boolean now) {
        isAborting = now;
    }

    /// Sets why a failback does not complete, or null.
    public void setFailbackProblem(@Nullable String now) {
        failbackProblem = now;
    }

    /// Records the error that has ended a connection if it is one of the hub's drive, and returns whether it is.
    boolean recordDriveError(IOException error) {
        boolean isOfDrive = error instanceof BlockException failure
                ? failure.kind() != BlockException.Kind.NO_SPACE || Flusher.isPermanent(error)
                : error instanceof FileSystemException;
        if (isOfDrive) {
            driveError = error.getMessage();
        }
        return isOfDrive;
    }

    /// Returns the last error of the hub's drive since the newest recovery point, or null.
    public @Nullable String driveError() {
        return driveError;
    }

    public void resumed() {
        if (pause != null) {
            pause = null;
            onChange.run();
        }
    }

    /// Returns the greatest age of the newest recovery point at which the machine is protected.
    public Duration maxLag() {
        return maxLag;
    }

    /// Returns the name to store with a point. It is empty if the request has timed out, or if the point was to be
    /// quiesced and is not.
    String nameOf(Message.Point point) {
        Mark mark = marks.get(point.name());
        return mark == null || (mark.quiesce() && !point.quiesced()) ? "" : mark.name();
    }

    void reached(Message.Point point) {
        last = point;
        if (point.exact()) {
            driveError = null;
        }
        onChange.run();
        Mark waiting = marks.get(point.name());
        if (waiting != null) {
            boolean _ = waiting.reply().offer(point);
        }
    }

    /// Requests a named point from the agent and waits for it.
    public Message.Point await(String name, boolean quiesce, AgentLink link, Duration timeout)
            throws IOException, InterruptedException {
        Deadline end = Deadline.after(timeout);
        // An interrupted command leaves its request pending.
        marks.values().removeIf(earlier -> earlier.name().equals(name));
        return await(new Mark(name, quiesce), link, () -> {
            if (end.hasPassed()) {
                throw new IOException("the agent did not reply within %d s. Try again when the machine is protected"
                        .formatted(timeout.toSeconds()));
            }
        });
    }

    /// Requests a point that is stored without a name, and waits for it.
    ///
    /// @param check runs several times a second, and throws to end the wait
    public Message.Point awaitUnnamed(AgentLink link, Task.Action check) throws IOException, InterruptedException {
        return await(new Mark("", false), link, check);
    }

    private Message.Point await(Mark mark, AgentLink link, Task.Action check) throws IOException, InterruptedException {
        String name = UUID.randomUUID().toString();
        marks.put(name, mark);
        try {
            link.mark(name, mark.quiesce());
            while (true) {
                check.run();
                // Checked before polling, so that a point received just before the end is not missed.
                boolean ended = link.hasEnded();
                Message.Point point = mark.reply().poll(POLL_MILLIS, TimeUnit.MILLISECONDS);
                if (point != null) {
                    if (point.quiesced()) {
                        awaitThaw(mark, link);
                    }
                    return point;
                } else if (ended) {
                    throw new IOException(
                            "the agent disconnected before it replied. Try again when the machine is protected");
                }
            }
        } finally {
            marks.remove(name);
        }
    }

    /// Waits for the end of the freeze hook. The agent answers a later request only then, and reports a failed thaw
    /// with a second reply to the first.
    private void awaitThaw(Mark mark, AgentLink link) throws IOException, InterruptedException {
        Deadline end = Deadline.after(THAW_TIMEOUT);
        try {
            Message.Point _ = awaitUnnamed(link, () -> {
                if (end.hasPassed()) {
                    throw new IOException("the agent has not confirmed the thaw");
                }
            });
            if (!mark.reply().isEmpty()) {
                throw new IOException("the freeze hook has failed to thaw it");
            }
        } catch (IOException e) {
            throw new IOException(
                    "the guest of %s may still be frozen. Thaw it by hand, and see the agent's log and `lockstep hub points %s`: %s"
                            .formatted(machine, machine, e.getMessage()),
                    e);
        }
    }
}
