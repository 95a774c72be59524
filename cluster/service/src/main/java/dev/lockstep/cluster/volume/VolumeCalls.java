package dev.lockstep.cluster.volume;

import com.fasterxml.jackson.annotation.JsonInclude;
import dev.lockstep.cluster.call.Call;
import dev.lockstep.cluster.report.VolumeCopies;
import dev.lockstep.cluster.report.VolumeStatus;
import dev.lockstep.colo.Side;
import dev.lockstep.control.command.Argument;
import dev.lockstep.control.command.Command.Nothing;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import org.jspecify.annotations.Nullable;

/// The operator's commands for volumes and clones.
public final class VolumeCalls {
    public record Named(@Argument("The volume's name.") String name) {}

    public record Create(
            @Argument("The volume's name.") String name,
            @Argument("The size in bytes.") long size,

            @Argument("The number of replicas. The default is 3, or 2 in a cluster of two hosts.") @Nullable
            Long replicas,

            @Argument(
                    value = "Delete the volume unless this connection sends `volume-end-import`.",
                    name = "import",
                    otherwise = "false")
            boolean importing,

            @Argument(
                    "With `import`, the digest of the content. The volume is filled through the export `NAME/reserved`, and is then read-only.")
            @Nullable
            String sha256,

            @Argument("How many bytes are about to be copied into it. They must fit instead of its size.") @Nullable
            Long data,

            @Argument("The class of the drives for its replicas. By default, any drive is used.") @Nullable
            String driveClass,

            @Argument(
                    "With `import`, the fingerprint of the key that encrypts it. Its LUKS header is written through the export `NAME/encrypted`.")
            @Nullable
            String keyId) {}

    /// One volume of a restore or an import.
    public record Demand(
            @Argument("The volume's name.") String name,
            @Argument("How many bytes are written.") long data,

            @Argument("The size in bytes of a new volume; 0 for one that a restore has reserved.")
            long size,

            @Argument("The number of replicas of a new volume; 0 for the default.")
            long replicas,

            @Argument("The class of the drives for its replicas, if it is new.") @Nullable
            String driveClass) {
        public Demand {
            // Both values mean any drive.
            driveClass = "".equals(driveClass) ? null : driveClass;
        }

        public Demand(String name, long data, long size, long replicas) {
            this(name, data, size, replicas, null);
        }
    }

    public record Demands(
            @Argument("The volumes.") List<Demand> volumes,

            @Argument("Whether new volumes may start with fewer replicas for lack of space.")
            boolean partial) {}

    /// How a restore or an import fits into the pools.
    ///
    /// @param replicas the number of replicas with which each new volume can start, by its name
    /// @param warnings the replicas that are left out, one message each
    public record SpacePlan(Map<String, Integer> replicas, List<String> warnings) {}

    public record EndImport(
            @Argument("The volume's name.") String name,

            @Argument("The ID that `volume-create` returned.")
            String id,

            @Argument("False deletes the volume.") boolean keep) {}

    /// A disk of a stopped pair.
    public record Disk(
            @Argument("The host that has the disk.") String host,

            @Argument("The absolute path of the image on that host.")
            String path,

            @Argument("The pair's state file. The default is the one beside the image.") @Nullable
            String state,

            @Argument("`raw` or `qcow2`. The default is `qcow2` for a name that ends in `.qcow2`, and otherwise `raw`.")
            @Nullable
            String format) {}

    public record Adopt(
            @Argument("The volume's name.") String name,
            @Argument("The disks of the stopped pair.") List<Disk> disks) {}

    public record Resize(
            @Argument("The volume's name.") String name,
            @Argument("The new size in bytes.") long size) {}

    public record Settings(
            @Argument("The volume's name.") String name,
            @Argument("The number of replicas.") @Nullable Long replicas,

            @Argument("The most reads and writes per second; 0 for no limit.") @Nullable
            Long iops,

            @Argument("The most bytes read and written per second; 0 for no limit.") @Nullable
            Long bandwidth,

            @Argument("The class of the drives for its replicas; empty for any drive.") @Nullable
            String driveClass) {
        public Settings(String name, @Nullable Long replicas, @Nullable Long iops, @Nullable Long bandwidth) {
            this(name, replicas, iops, bandwidth, null);
        }
    }

    public record Move(
            @Argument("The volume's name.") String name,
            @Argument("The host that gives up its replica.") String from,

            @Argument("The host that receives it, which may be `from`. By default the cluster chooses.") @Nullable
            String to,

            @Argument("The path or the ID of the drive on `to`, or else on `from`. By default the cluster chooses.")
            @Nullable
            String drive) {}

    public record Verify(
            @Argument("The volume's name.") String name,

            @Argument("Where to start, in bytes: 0, or `endBytes` of the previous call.")
            long offset,

            @Argument(value = "Rewrite the ranges that differ.", otherwise = "false")
            boolean repair,

            @Argument("With `repair`, the host whose data is right where no majority agrees.") @Nullable
            String prefer) {}

    public record Delete(
            @Argument("The volume's name.") String name,

            @Argument(value = "Delete its snapshots too.", otherwise = "false")
            boolean snapshots) {}

    public record Recover(
            @Argument("The volume's name.") String name,
            @Argument("The host whose copy is kept.") String from,

            @Argument(value = "Proceed even if flushed writes may be lost.", otherwise = "false")
            boolean force) {}

    public record CloneVolume(
            @Argument("The new volume's name.") String name,
            @Argument("The snapshot, as `VOLUME@NAME`.") String from,

            @Argument("The size in bytes. The default is the snapshot's.") @Nullable
            Long size,

            @Argument("The number of replicas. The default is that of the snapshot's volume.") @Nullable
            Long replicas,

            @Argument(
                    "The class of the drives for its replicas; empty for any drive. The default is that of the snapshot's volume.")
            @Nullable
            String driveClass) {}

    /// The result of one step of a verification, as [Side.Verified] describes it.
    ///
    /// @param selfRepairing true if the listed copies only fail their checksums, so that their hosts rewrite them
    ///     without a repair; otherwise absent
    public record Compared(
            long endBytes,
            long diskBytes,
            List<Side.Range> differing,
            @JsonInclude(JsonInclude.Include.NON_EMPTY) List<Side.Vote> votes,
            @JsonInclude(JsonInclude.Include.NON_EMPTY) List<Side.SnapshotFault> snapshots,

            @JsonInclude(JsonInclude.Include.NON_NULL) @Nullable
            Boolean selfRepairing) {
        public Compared {
            votes = Objects.requireNonNullElse(votes, List.of());
            snapshots = Objects.requireNonNullElse(snapshots, List.of());
        }
    }

    /// The result of `volume-use-reserve`.
    ///
    /// @param roomBytes how much the volume may now allocate on each host whose pool is nearly full
    /// @param warnings the other hosts that could not grant space, each with the cause
    public record Granted(Map<String, Long> roomBytes, List<String> warnings) {}

    /// The time-out of a command that waits for several slow steps in turn.
    public static final Duration LONG_TIMEOUT = Duration.ofMinutes(30);

    public static final Call<Named, VolumeStatus> STATUS =
            Call.command("volume-status", "Returns the status of a volume.", Named.class, VolumeStatus.class);
    public static final Call<Create, VolumeStatus> CREATE = Call.command(
            "volume-create", "Creates an empty volume, and returns its status.", Create.class, VolumeStatus.class);
    public static final Call<Demands, SpacePlan> PLAN_SPACE = Call.command(
            "x-host-plan-space",
            "Rejects a restore or an import that does not fit into the pools.",
            Demands.class,
            SpacePlan.class);

    public static final Call<EndImport, Nothing> END_IMPORT = Call.command(
            "volume-end-import",
            "Completes or deletes a volume that is being imported.",
            EndImport.class,
            Nothing.class);
    public static final Call<Adopt, VolumeStatus> ADOPT = Call.command(
                    "volume-adopt",
                    "Makes the disks of a stopped pair the replicas of a new volume.",
                    Adopt.class,
                    VolumeStatus.class)
            .within(LONG_TIMEOUT);
    public static final Call<Resize, VolumeStatus> RESIZE =
            Call.command("volume-resize", "Grows a volume.", Resize.class, VolumeStatus.class);
    public static final Call<Settings, VolumeStatus> SET = Call.command(
            "volume-set",
            "Requests another number of replicas or another drive class, or sets the limits of a volume's clients.",
            Settings.class,
            VolumeStatus.class);
    public static final Call<Move, VolumeStatus> MOVE = Call.command(
            "volume-move", "Requests that a replica moves to another host or drive.", Move.class, VolumeStatus.class);
    public static final Call<Named, Granted> USE_RESERVE = Call.command(
            "volume-use-reserve",
            "Lets a volume write into the reserve of its full pools for an hour.",
            Named.class,
            Granted.class);
    public static final Call<Verify, Compared> VERIFY = Call.command(
                    "volume-verify", "Runs `colo-verify` on a volume's primary.", Verify.class, Compared.class)
            .within(LONG_TIMEOUT);
    public static final Call<Delete, Nothing> DELETE =
            Call.command("volume-delete", "Deletes a volume that has no clients.", Delete.class, Nothing.class);
    public static final Call<Named, VolumeCopies> COPIES = Call.command(
            "volume-copies",
            "Returns what each copy of a volume has, and what choosing it may lose.",
            Named.class,
            VolumeCopies.class);
    public static final Call<Recover, VolumeStatus> RECOVER = Call.command(
                    "volume-recover",
                    "Makes one copy of a volume the primary, and returns the volume's status when it serves.",
                    Recover.class,
                    VolumeStatus.class)
            .within(LONG_TIMEOUT);
    public static final Call<CloneVolume, Nothing> CLONE = Call.command(
                    "volume-clone",
                    "Creates a volume from a snapshot. It is usable at once, and is copied in the background.",
                    CloneVolume.class,
                    Nothing.class)
            .within(LONG_TIMEOUT);

    private VolumeCalls() {}
}
