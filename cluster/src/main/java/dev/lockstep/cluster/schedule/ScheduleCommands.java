package dev.lockstep.cluster.schedule;

import dev.lockstep.cluster.catalog.CatalogStore;
import dev.lockstep.cluster.catalog.ClusterView;
import dev.lockstep.cluster.catalog.RecordJson;
import dev.lockstep.control.command.Argument;
import dev.lockstep.control.command.Command;
import dev.lockstep.qmp.Json;
import java.io.IOException;
import java.util.List;
import org.jspecify.annotations.Nullable;

/// The commands that all kinds of schedules share. Each kind has its own command to set one.
record ScheduleCommands(CatalogStore store, Scheduler scheduler) {
    private record Listing(
            @Argument("`snapshot` or `backup`.") String kind) {}

    private record Selection(
            @Argument("`snapshot` or `backup`.") String kind,

            @Argument("The volume. Without it and `guest`, all volumes and guests are meant.") @Nullable
            String volume,

            @Argument("The guest.") @Nullable String guest) {}

    List<Command<?>> commands() {
        return List.of(
                new Command<>(
                        "schedule-list", "Returns the schedules of a kind, and their runs.", Listing.class, it -> {
                            ClusterView view = store.isConnected() ? store.refresh() : store.view();
                            return Json.array()
                                    .addAll(scheduler.status(view).stream()
                                            .filter(status ->
                                                    status.schedule().kind().equals(it.kind()))
                                            .map(RecordJson::tree)
                                            .toList());
                        }),
                new Command<>(
                        "schedule-run",
                        "Makes scheduled runs due now, and returns their volumes and guests.",
                        Selection.class,
                        it -> {
                            Target target = Target.of(it.volume(), it.guest());
                            try {
                                return Json.array()
                                        .addAll(scheduler.request(it.kind(), target).stream()
                                                .map(RecordJson::tree)
                                                .toList());
                            } catch (IOException e) {
                                throw new IOException(
                                        "cannot run the %s of %s: %s".formatted(it.kind(), target, e.getMessage()), e);
                            }
                        }),
                Command.action(
                        "schedule-remove", "Removes a schedule, and keeps what it has made.", Selection.class, it -> {
                            Target target = Target.of(it.volume(), it.guest());
                            try {
                                scheduler.remove(it.kind(), target);
                            } catch (IOException e) {
                                throw new IOException(
                                        "cannot remove the schedule of %s: %s".formatted(target, e.getMessage()), e);
                            }
                        }));
    }
}
