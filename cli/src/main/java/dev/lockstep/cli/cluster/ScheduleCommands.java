package dev.lockstep.cli.cluster;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.node.ObjectNode;
import dev.lockstep.cluster.ClusterClient;
import dev.lockstep.cluster.catalog.RecordJson;
import dev.lockstep.cluster.schedule.ScheduleStatus;
import dev.lockstep.qmp.Json;
import java.io.IOException;
import picocli.CommandLine.Mixin;

/// The subcommands that the schedules of snapshots and of backups share.
final class ScheduleCommands {
    private ScheduleCommands() {}

    abstract static class Listing extends ClientCommand {
        private final String kind;

        Listing(String kind) {
            this.kind = kind;
        }

        @Override
        final void run(ClusterClient client) throws IOException, InterruptedException {
            JsonNode all = SnapshotCommand.execute(
                    client, "schedule-list", Json.object().put("kind", kind));
            print(all, ScheduleText.of(RecordJson.readAll(all, ScheduleStatus.class)));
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
            ObjectNode arguments = target.arguments().put("kind", kind);
            JsonNode _ = SnapshotCommand.execute(client, "schedule-remove", arguments);
            print(Json.object().set("removed", arguments), "Removed the schedule. Its %ss are kept.".formatted(kind));
        }
    }
}
