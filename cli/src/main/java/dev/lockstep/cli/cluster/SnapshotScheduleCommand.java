package dev.lockstep.cli.cluster;

import dev.lockstep.cli.common.CommandGroup;
import dev.lockstep.cluster.ClusterClient;
import dev.lockstep.cluster.catalog.RecordJson;
import dev.lockstep.cluster.schedule.Schedule;
import dev.lockstep.cluster.schedule.ScheduleCalls;
import dev.lockstep.cluster.schedule.ScheduleStatus;
import java.io.IOException;
import picocli.CommandLine.Command;
import picocli.CommandLine.Mixin;
import picocli.CommandLine.Option;

/// `lockstep snapshot schedule`.
@Command(
        name = "schedule",
        description = "Take snapshots at an interval, and delete the old ones.",
        subcommands = {
            SnapshotScheduleCommand.Configure.class,
            SnapshotScheduleCommand.ListAll.class,
            SnapshotScheduleCommand.Remove.class
        },
        footer = {"", "Example:", "  lockstep snapshot schedule set vm1 --every 1h --keep-last 24 --keep-daily 7"})
final class SnapshotScheduleCommand extends CommandGroup {
    @Command(
            name = "set",
            description = {
                "Add the schedule of a volume or a guest, or replace it.",
                "",
                "Each run deletes the scheduled snapshots that no --keep option selects, unless they are in use."
            },
            footer = {"", "Example:", "  lockstep snapshot schedule set --guest vm1 --quiesce --every 1d --keep-daily 7"
            })
    static final class Configure extends ClientCommand {
        @Mixin
        private ScheduleOptions schedule = new ScheduleOptions();

        @Option(
                names = "--quiesce",
                description =
                        "Freeze the file systems of mounted volumes, and those of guests through their guest agent. If that fails, the snapshot is crash-consistent, and the status warns.")
        private boolean quiesce;

        @Override
        void run(ClusterClient client) throws IOException, InterruptedException {
            ScheduleStatus status = client.call(
                    ScheduleCalls.SET_SNAPSHOTS,
                    new ScheduleCalls.SetSnapshots(schedule.request(Schedule.SNAPSHOT), quiesce));
            print(RecordJson.tree(status), ScheduleText.of(status));
            ScheduleCommands.printWarning(status);
        }
    }

    @Command(
            name = "list",
            description = "List the schedules, with the last success and the last error of each.",
            footer = {"", "Example:", "  lockstep snapshot schedule list"})
    static final class ListAll extends ScheduleCommands.Listing {
        ListAll() {
            super(Schedule.SNAPSHOT);
        }
    }

    @Command(
            name = "remove",
            description = "Remove a schedule. Its snapshots are kept.",
            footer = {"", "Example:", "  lockstep snapshot schedule remove vm1"})
    static final class Remove extends ScheduleCommands.Removal {
        Remove() {
            super(Schedule.SNAPSHOT);
        }
    }
}
