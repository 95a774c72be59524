package dev.lockstep.cluster.backup;

import dev.lockstep.cluster.call.Call;
import dev.lockstep.cluster.schedule.ScheduleRequest;
import dev.lockstep.cluster.schedule.ScheduleStatus;
import dev.lockstep.control.command.Argument;
import dev.lockstep.control.command.Command.Nothing;
import java.time.Duration;
import java.util.List;
import org.jspecify.annotations.Nullable;

/// The command that schedules backups, and the calls with which the hosts share a [Destination].
public final class BackupCalls {
    public record SetSchedule(
            @Argument("What is backed up, when, and what is kept.")
            ScheduleRequest schedule,

            @Argument("JSON text with `repo`, and optionally `s3` and `key`. It is not stored in etcd.")
            String destination,

            @Argument(value = "Compress the images.", otherwise = "false")
            boolean compress,

            @Argument(value = "Freeze the file systems of guests.", otherwise = "false")
            boolean quiesce,

            @Argument("The seconds between two verifications; 0 for none. The default is 7 days.") @Nullable
            Long verifyInterval,

            @Argument("The bytes per second that a verification reads; 0 for no limit. The default is 32 MiB.")
            @Nullable
            Long verifyRate,

            @Argument(
                    value = "Apply the retention also to the backups that are in the repositories now.",
                    otherwise = "false")
            boolean takeOver,

            @Argument(value = "The bytes per second that each host copies and prunes; 0 for no limit.", otherwise = "0")
            long rate) {}

    public record EndRestore(
            @Argument("The volumes that have been overwritten.")
            List<String> volumes) {}

    public record Prepare(
            @Argument("The destination's ID.") String id,
            @Argument("As for `backup-schedule`.") String destination,

            @Argument("The ID of the repository that must be there.")
            String repository) {}

    public record Fetch(@Argument("The destination's ID.") String id) {}

    public static final Call<SetSchedule, ScheduleStatus> SCHEDULE = Call.command(
            "backup-schedule",
            "Adds or replaces a schedule of backups, if every host with a lease can write to the repository.",
            SetSchedule.class,
            ScheduleStatus.class);

    public static final Call<Prepare, Nothing> PREPARE = Call.internal(
                    "x-host-backup-prepare",
                    "Checks and keeps the destination of backups.",
                    Prepare.class,
                    Nothing.class)
            .within(Duration.ofSeconds(60));

    public static final Call<Fetch, Destination> FETCH = Call.internal(
            "x-host-backup-destination",
            "Returns the destination of backups, with its secrets.",
            Fetch.class,
            Destination.class);

    static final Call<EndRestore, String[]> END_RESTORE = Call.command(
            "x-host-backup-restore-end",
            "Admits clients to restored volumes, and returns the snapshots of their previous data.",
            EndRestore.class,
            String[].class);

    record SetReplicas(
            @Argument("The volume's name.") String volume,
            @Argument("The number of replicas.") long replicas) {}

    static final Call<SetReplicas, Nothing> SET_REPLICAS = Call.command(
            "x-host-backup-restore-replicas",
            "Raises a restored volume's number of replicas, also if their hosts are not available yet.",
            SetReplicas.class,
            Nothing.class);

    record MarkRestored(
            @Argument("The volumes, whose data is complete.")
            List<String> volumes,

            @Argument("The backup, as `REPOSITORY/BACKUP`.") String backup,

            @Argument("Whether their settings and their guest are restored too.")
            boolean complete) {}

    static final Call<MarkRestored, Nothing> MARK_RESTORED = Call.command(
            "x-host-backup-restore-mark",
            "Records the backup that volumes are restored from.",
            MarkRestored.class,
            Nothing.class);

    static final Call<SiteRestoreRecord, Nothing> RECORD_SITE_RESTORE = Call.command(
            "x-host-backup-restore-record",
            "Records what a restore of a location has yet to restore, so that the status reports it.",
            SiteRestoreRecord.class,
            Nothing.class);

    record CancelRestore(
            @Argument("The location of the backups.") String location) {}

    static final Call<CancelRestore, Nothing> CANCEL_SITE_RESTORE = Call.command(
            "x-host-backup-restore-cancel",
            "Ends the status's report on the restore of a location.",
            CancelRestore.class,
            Nothing.class);

    private BackupCalls() {}
}
