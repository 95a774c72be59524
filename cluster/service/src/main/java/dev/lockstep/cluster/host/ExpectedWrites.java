package dev.lockstep.cluster.host;

import dev.lockstep.cluster.call.Call;
import dev.lockstep.cluster.catalog.VolumeRecord;
import dev.lockstep.cluster.pool.Pool;
import dev.lockstep.control.command.Argument;
import dev.lockstep.control.command.Command.Nothing;
import dev.lockstep.runtime.Deadline;
import java.io.IOException;
import java.time.Duration;
import java.util.Map;
import java.util.TreeMap;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.ConcurrentSkipListMap;
import java.util.function.BooleanSupplier;

/// The bulk writes that a [SpaceCheck] has announced to this host. After a restart, only the pool's reserve limits
/// them. Thread-safe.
public final class ExpectedWrites {
    public record Request(
            @Argument("The volume, as `NAME@ID`.") String volume,
            @Argument("The space that the writes take.") long bytes) {}

    public static final Call<Request, Nothing> EXPECT = Call.internal(
            "x-host-expect-writes",
            "Counts the space of a copy, a restore or a revert until it ends.",
            Request.class,
            Nothing.class);

    public static final Call<Request, Nothing> EXCLUDE = Call.internal(
            "x-host-exclude-from-restore",
            "Keeps a restore that does not fit from filling this host's pool.",
            Request.class,
            Nothing.class);

    /// The time within which an announced operation shows in this host's view of the cluster.
    private static final Duration START_TIMEOUT = Duration.ofMinutes(1);

    private record Growth(VolumeRecord volume, long bytes, BooleanSupplier applies, Deadline start) {}

    private record Exclusion(long bytes, BooleanSupplier applies) {}

    /// The space that each replica will take in the end, by the volume's ID.
    private final Map<String, Growth> growing = new ConcurrentSkipListMap<>();

    /// The room for which each excluded replica waits, by the volume's ID.
    private final Map<String, Exclusion> excluded = new ConcurrentHashMap<>();

    /// Records the space that a replica will take when an operation has ended.
    ///
    /// @param isUnderWay must not block
    public void expect(VolumeRecord volume, long finalBytes, BooleanSupplier isUnderWay) {
        growing.put(volume.id(), new Growth(volume, finalBytes, isUnderWay, Deadline.after(START_TIMEOUT)));
    }

    /// Lets a replica allocate nothing until the pool has room for some bytes, so that its volume continues without it.
    ///
    /// @param isNeeded whether the replica still needs that room; must not block
    public void exclude(VolumeRecord volume, long bytes, BooleanSupplier isNeeded) {
        // A repeated restore writes only the rest, but the replica has missed all of it.
        excluded.merge(
                volume.id(),
                new Exclusion(bytes, isNeeded),
                (first, next) -> first.applies().getAsBoolean() && first.bytes() > bytes ? first : next);
    }

    /// Returns the part of a file system's space that a replica may use. It does not block.
    public Pool.Space available(VolumeRecord volume, Pool.Space space) {
        Exclusion waiting = excluded.computeIfPresent(
                volume.id(),
                (_, it) -> it.bytes() > space.copyBytes() && it.applies().getAsBoolean() ? it : null);
        return waiting == null ? space : new Pool.Space(space.totalBytes(), 0);
    }

    /// Forgets the operations that have ended, which would count again during a replica's next resync or restore.
    void removeEnded() {
        growing.values().removeIf(it -> it.start().hasPassed() && !it.applies().getAsBoolean());
        excluded.values().removeIf(it -> !it.applies().getAsBoolean());
    }

    /// Returns what the operations under way have yet to allocate, by the volume's ID.
    Map<String, Long> remainingBytes(HostPool pool) throws InterruptedException {
        Map<String, Long> remaining = new TreeMap<>();
        for (Growth entry : growing.values()) {
            if (entry.applies().getAsBoolean()) {
                try {
                    remaining.put(entry.volume().id(), Math.max(0, entry.bytes() - pool.usedBytes(entry.volume())));
                } catch (IOException _) {
                    // A drive that has failed receives no writes.
                }
            }
        }
        return remaining;
    }
}
