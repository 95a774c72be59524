package dev.lockstep.cluster.snapshot;

import dev.lockstep.cluster.call.Call;
import dev.lockstep.cluster.pool.Pool;
import dev.lockstep.cluster.snapshot.record.SnapshotLimits;
import dev.lockstep.cluster.snapshot.record.SnapshotStatus;
import dev.lockstep.colo.node.ReplicaSnapshots;
import dev.lockstep.control.command.Argument;
import dev.lockstep.control.command.Command.Nothing;
import java.time.Duration;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import org.jspecify.annotations.Nullable;

/// The commands on snapshots, and the calls between hosts behind them.
public final class SnapshotCalls {
    public record Create(
            @Argument("The snapshots to take at one instant, each as VOLUME@NAME with the same NAME.")
            List<String> names,

            @Argument(value = "The only name is GUEST@NAME.", otherwise = "false")
            boolean guest,

            @Argument(value = "Freeze the file systems of the guest, or of the mounted volumes.", otherwise = "false")
            boolean quiesce,

            @Argument(
                    value = "Reserve the volumes for `backup restore` until the snapshots are deleted.",
                    otherwise = "false")
            boolean restore) {}

    public record Listing(
            @Argument("The only volume or guest to list.") @Nullable
            String name,

            @Argument(
                    value = "The name is a guest's. Without a name, list the snapshots of all guests.",
                    otherwise = "false")
            boolean guest) {}

    public record Delete(
            @Argument("The snapshot, as VOLUME@NAME.") String name,

            @Argument(value = "The name is GUEST@NAME.", otherwise = "false")
            boolean guest) {}

    public record Revert(
            @Argument("The snapshot, as VOLUME@NAME.") String name,

            @Argument(value = "The name is GUEST@NAME.", otherwise = "false")
            boolean guest,

            @Argument(value = "End a revert that cannot complete.", otherwise = "false")
            boolean abandon,

            @Argument("Write zeroes in place of the blocks that the snapshot has lost.") @Nullable
            Boolean zeroLost) {}

    public record Limit(
            @Argument("The volume.") String name,

            @Argument("The most snapshots; 0 for no limit.") @Nullable
            Long count,

            @Argument("The most bytes that they take on a host; 0 for no limit.") @Nullable
            Long space) {}

    /// A volume's limits, and how much of each it uses.
    ///
    /// @param count the snapshots that count towards the limit
    /// @param usedBytes the space that counts towards the limit, on the host where it is largest
    public record Usage(SnapshotLimits limits, long count, long usedBytes) {}

    public record Recover(
            @Argument("The snapshot, as VOLUME@NAME.") String name,

            @Argument("The host whose copy is accepted.") String from) {}

    /// What a revert would cost on a host, and the space that its pool has now.
    public record RevertRoom(ReplicaSnapshots.RevertNeeds needs, Pool.Space pool) {}

    public record Probe(
            @Argument("The volume, as NAME@ID.") String volume,

            @Argument("The snapshot's ID.") String id,

            @Argument("The start of the range, in bytes.") long offset,

            @Argument("The length of the range, in bytes.") long length,

            @Argument("Query the block status instead of the data.")
            boolean status) {}

    /// The result of a probe.
    ///
    /// @param lost whether the host has no copy of the snapshot, or one that is damaged in the range
    public record Probed(boolean lost) {}

    public record RevertQuery(
            @Argument("The volume, as NAME@ID.") String volume,

            @Argument("The snapshot's ID.") String id,

            @Argument("Read the snapshot's data first.") boolean verify) {}

    /// The result of a deletion.
    ///
    /// @param reclaiming the hosts that are still freeing the snapshot's space
    public record Deleted(List<String> reclaiming) {}

    /// What a primary is asked to do; see `ReplicaSnapshots`.
    public enum Step {
        /// Nothing. It fails unless the host is the primary.
        CHECK,
        PREPARE,
        HOLD,
        CUT,
        COMMIT,
        ABORT,
        REVERT,
        ABANDON;

        Duration timeout() {
            return switch (this) {
                case CHECK, HOLD, CUT, ABORT -> Duration.ofSeconds(5);
                case PREPARE, COMMIT, ABANDON -> Duration.ofSeconds(40);
                case REVERT -> SnapshotCalls.REVERT.timeout();
            };
        }

        @Override
        public String toString() {
            return name().toLowerCase(Locale.ROOT);
        }
    }

    public record StepRequest(
            @Argument("What to do.") Step step,
            @Argument("The snapshot's ID.") String id,
            @Argument("The volumes, each as NAME@ID.") List<String> volumes,

            @Argument("The version of the catalog that records the operation.")
            long version) {}

    /// The result of a step.
    ///
    /// @param sizes after `commit`, the size of each snapshot by the volume's ID
    public record StepResult(Map<String, Long> sizes) {}

    public record ChangesRequest(
            @Argument("The volume, as NAME@ID.") String volume,
            @Argument("The ID of the older snapshot.") String older,
            @Argument("The ID of the newer snapshot.") String newer,
            @Argument("Where to start, in bytes.") long offset) {}

    /// One page of the changed ranges.
    ///
    /// @param ranges empty at the end
    public record Changes(List<Range> ranges) {
        public Changes {
            ranges = List.copyOf(ranges);
        }
    }

    public record Range(long offset, long length) {}

    public record AwaitCatalog(
            @Argument("The least version.") long version) {}

    public static final Call<Create, SnapshotStatus[]> CREATE = Call.command(
            "snapshot-create",
            "Takes snapshots of volumes or of a guest, and returns their status.",
            Create.class,
            SnapshotStatus[].class);

    public static final Call<Listing, SnapshotStatus[]> LIST =
            Call.command("snapshot-list", "Returns the status of snapshots.", Listing.class, SnapshotStatus[].class);

    public static final Call<Delete, Deleted> DELETE = Call.command(
            "snapshot-delete",
            "Deletes a snapshot that is not in use, and returns the hosts that are still freeing its space.",
            Delete.class,
            Deleted.class);

    /// A revert takes as long as writing the changed data.
    public static final Call<Revert, Nothing> REVERT = Call.command(
                    "snapshot-revert",
                    "Returns a volume without clients, or a stopped guest, to a snapshot.",
                    Revert.class,
                    Nothing.class)
            .within(Duration.ofDays(1));

    public static final Call<Delete, Nothing> PIN = Call.command(
            "snapshot-pin", "Protects a snapshot from its schedule and from deletion.", Delete.class, Nothing.class);

    public static final Call<Delete, Nothing> UNPIN = Call.command(
            "snapshot-unpin", "Allows the deletion of a pinned snapshot again.", Delete.class, Nothing.class);

    public static final Call<Limit, Usage> LIMIT = Call.command(
            "snapshot-limit",
            "Changes the given limits of a volume's snapshots, and returns them with their use.",
            Limit.class,
            Usage.class);

    public static final Call<Recover, Nothing> RECOVER = Call.command(
            "snapshot-recover",
            "Accepts the last copy of a snapshot, although its image was changed or damaged.",
            Recover.class,
            Nothing.class);

    public static final Call<RevertQuery, RevertRoom> REVERT_NEEDS = Call.internal(
                    "x-host-revert-needs",
                    "Returns what a revert would cost on this host.",
                    RevertQuery.class,
                    RevertRoom.class)
            .within(REVERT.timeout());

    public static final Call<Probe, Probed> PROBE = Call.internal(
            "x-host-snapshot-probe",
            "Returns whether this host has lost a range of a snapshot.",
            Probe.class,
            Probed.class);

    /// The time-out depends on the step; see [Step#timeout].
    public static final Call<StepRequest, StepResult> STEP = Call.internal(
            "x-host-snapshot-step",
            "Executes a step of a snapshot or a revert on this host's primaries.",
            StepRequest.class,
            StepResult.class);

    public static final Call<ChangesRequest, Changes> CHANGES = Call.internal(
                    "x-host-snapshot-changes",
                    "Returns the next ranges that may differ between two snapshots on this host.",
                    ChangesRequest.class,
                    Changes.class)
            .within(Duration.ofSeconds(60));

    public static final Call<AwaitCatalog, Nothing> AWAIT_CATALOG = Call.internal(
            "x-host-await-catalog",
            "Waits until this host has seen a version of the catalog.",
            AwaitCatalog.class,
            Nothing.class);

    private SnapshotCalls() {}
}
