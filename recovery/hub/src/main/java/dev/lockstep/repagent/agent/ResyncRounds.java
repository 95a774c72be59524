package dev.lockstep.repagent.agent;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.RangeLock.Hold;
import dev.lockstep.block.overlay.ByteBudget;
import dev.lockstep.repagent.Message.Range;
import dev.lockstep.runtime.Time;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import org.jspecify.annotations.Nullable;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/// The agent's side of a resync. In each round the hub reads what is stale, including what became stale during the
/// previous round. If two rounds have not halved that, the next one reads from a [RoundSnapshot] of all disks, so the
/// hub reaches a recovery point however fast the guest writes. Used only by the session's thread.
final class ResyncRounds {
    private static final Logger LOG = LoggerFactory.getLogger("lockstep.repagent");

    private static final Duration DRAIN_TIMEOUT = Duration.ofSeconds(1);
    private static final long NEVER = Long.MAX_VALUE;

    private final List<Volume> volumes;
    private final SendQueue outgoing;

    private List<RoundSnapshot> snapshots = List.of();
    private long snapshotMillis;

    /// The stale bytes at the start of the last two rounds.
    private long last = NEVER;

    private long beforeLast = NEVER;

    /// The clusters left in the snapshots at the hub's previous request.
    private long leftBefore;

    /// Creates the resync state of one session.
    ResyncRounds(List<Volume> volumes, SendQueue outgoing) {
        this.volumes = volumes;
        this.outgoing = outgoing;
    }

    /// Starts a round, or continues one that had too many ranges for one message.
    ///
    /// @return the ranges that the hub is to read
    List<Range> next() {
        long left = snapshots.stream()
                .mapToLong(snapshot -> snapshot.left().count())
                .sum();
        if (left == leftBefore) {
            // No progress: the rest is unreadable.
            end();
        }
        leftBefore = snapshots.isEmpty() ? 0 : left;
        if (snapshots.isEmpty()) {
            long bytes = outgoing.staleBytes();
            boolean shrinks = bytes < beforeLast / 2;
            // An ordinary round follows each snapshot, because only it can end with nothing stale.
            beforeLast = shrinks && bytes > 0 ? last : NEVER;
            last = bytes == 0 ? NEVER : bytes;
            if (!shrinks) {
                takeSnapshots(bytes);
            }
        }
        return new RoundScan(outgoing).run(volumes);
    }

    /// Snapshots all disks. Guests wait until the writes in flight have completed.
    private void takeSnapshots(long staleBytes) {
        // The round queues no writes of the guest, so it may use as much memory as the queue.
        ByteBudget memory = new ByteBudget(outgoing.limitBytes, () -> {});
        List<RoundSnapshot> taken = new ArrayList<>();
        try {
            for (Volume volume : volumes) {
                taken.add(new RoundSnapshot(volume, taken, staleBytes, memory));
            }
        } catch (BlockException e) {
            LOG.warn(
                    "the guest writes faster than the hub reads, and the resync cannot create a snapshot: {}",
                    e.getMessage());
            taken.forEach(RoundSnapshot::close);
            return;
        }
        snapshots = taken;
        whileDrained(() -> {
            snapshotMillis = Time.millis();
            snapshots.forEach(RoundSnapshot::begin);
        });
    }

    /// Ends the round if its snapshots have been read completely or are unusable.
    void endIfDone() {
        if (!snapshots.stream().allMatch(each -> each.isUsable(0))) {
            end();
        } else if (!snapshots.isEmpty()
                && snapshots.stream().allMatch(each -> each.left().count() == 0)) {
            outgoing.pointOf(snapshotMillis);
            end();
        }
    }

    /// Ends the round. The unread clusters become stale again.
    void end() {
        if (!snapshots.isEmpty()) {
            // The space is freed first, because a write that finds no snapshot is not repeated.
            snapshots.forEach(RoundSnapshot::close);
            whileDrained(() -> snapshots.forEach(RoundSnapshot::end));
            snapshots = List.of();
        }
    }

    /// Holds all disks for a change. While one of them hangs, the others are released.
    void whileDrained(Runnable change) {
        for (Duration timeout = DRAIN_TIMEOUT; ; timeout = timeout.multipliedBy(2)) {
            Volume late = tryDrained(change, timeout);
            if (late == null) {
                return;
            }
            late.ranges.exclusive(0, late.size).close();
        }
    }

    /// Makes the change and returns null, or returns the volume that has not drained in time.
    private @Nullable Volume tryDrained(Runnable change, Duration timeout) {
        List<Hold> holds = new ArrayList<>();
        try {
            for (Volume volume : volumes) {
                Hold hold = volume.ranges.exclusiveWithin(0, volume.size, timeout);
                if (hold == null) {
                    return volume;
                }
                holds.add(hold);
            }
            outgoing.exclusively(change);
            return null;
        } finally {
            holds.forEach(Hold::close);
        }
    }
}
