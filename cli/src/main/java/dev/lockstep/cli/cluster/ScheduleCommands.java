package dev.lockstep.cli.cluster;

import dev.lockstep.cluster.ClusterClient;
import dev.lockstep.cluster.catalog.RecordJson;
import dev.lockstep.cluster.schedule.ScheduleCalls;
import dev.lockstep.cluster.schedule.ScheduleStatus;
import dev.lockstep.cluster.schedule.Target;
import dev.lockstep.control.command.ArgumentRecord;
import dev.lockstep.qmp.Json;
import java.io.IOException;
import java.util.List;
import java.util.stream.Stream;
import picocli.CommandLine.Mixin;

/// The subcommands that the schedules of snapshots and of backups share.
final class ScheduleCommands {
    private ScheduleCommands() {}

    static void printWarning(ScheduleStatus status) {
        if (status.warning() != null) {
            System.err.println("warning: " + status.warning());
        }
    }

    abstract static class Listing extends ClientCommand {
        private final String kind;

        Listing(String kind) {
            this.kind = kind;
        }

        @Override
        final void run(ClusterClient client) throws IOException, InterruptedException {
            ScheduleStatus[] all = client.call(ScheduleCalls.LIST, new ScheduleCalls.Listing(kind));
            print(RecordJson.value(all), ScheduleText.of(List.of(all)));
        }
    }

    abstract static class Removal extends ClientCommand {
        private final String kind;

        @Mixin
        private ScheduleOptions.TargetOptions target = new ScheduleOptions.TargetOptions();

        Removal(String kind) {
            this.kind = kind;
        }

        @Override
        final void run(ClusterClient client) throws IOException, InterruptedException {
            ScheduleCalls.Selection selection = target.select(kind);
            var _ = client.call(ScheduleCalls.REMOVE, selection);
            Target removed = Target.of(selection.volume(), selection.guest());
            boolean isCovered = Stream.of(client.call(ScheduleCalls.LIST, new ScheduleCalls.Listing(kind)))
                    .flatMap(it -> it.runs().stream())
                    .anyMatch(it -> it.subject().equals(removed));
            print(
                    Json.object().set("removed", ArgumentRecord.write(selection)),
                    "Removed the schedule. Its %ss are kept.".formatted(kind)
                            + (isCovered
                                    ? "\nThe schedule for all now covers %s, and prunes only later %ss."
                                            .formatted(removed, kind)
                                    : ""));
        }
    }
}
