package dev.lockstep.cluster.backup;

import dev.lockstep.cluster.ClusterCalls;
import dev.lockstep.cluster.ClusterCalls.AllSettings;
import dev.lockstep.cluster.ClusterClient;
import dev.lockstep.cluster.catalog.Catalog;
import dev.lockstep.cluster.schedule.Schedule;
import dev.lockstep.cluster.schedule.ScheduleCalls;
import dev.lockstep.cluster.schedule.ScheduleIndex;
import dev.lockstep.cluster.schedule.Target;
import dev.lockstep.runtime.Task;
import java.io.IOException;
import java.util.ArrayList;
import java.util.List;
import java.util.Objects;
import java.util.Optional;
import java.util.function.Consumer;
import java.util.function.Function;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;

/// The settings of a cluster at the time of a backup, as a part of its [Contents]. This is a stored format.
///
/// @param schedules those for all, and those of the backup's guest and volumes
record SavedSettings(AllSettings cluster, List<Schedule> schedules) {
    /// A change that restores a setting.
    ///
    /// @param command the arguments of `lockstep` with which the operator makes it
    record Change(String command, Task.Work<?> call) {
        /// A rejected setting must not cost the restored data.
        void apply(Consumer<String> progress) throws InterruptedException {
            try {
                var _ = call.run();
            } catch (IOException e) {
                progress.accept(
                        "a setting is not restored: %s. Run `lockstep %s` later".formatted(e.getMessage(), command));
            }
        }
    }

    static SavedSettings of(Catalog catalog, List<Target> subjects) {
        return new SavedSettings(
                AllSettings.of(catalog),
                Stream.concat(Stream.of(Target.ALL), subjects.stream())
                        .flatMap(it -> ScheduleIndex.setFor(catalog, it).values().stream())
                        .toList());
    }

    /// Returns a target's saved schedule of a kind, unless the cluster has such a schedule already.
    Optional<Schedule> missingSchedule(String kind, Target target, List<Schedule> present) {
        return find(schedules, kind, target)
                .filter(_ -> find(present, kind, target).isEmpty());
    }

    private static Optional<Schedule> find(List<Schedule> all, String kind, Target target) {
        return all.stream()
                .filter(it -> it.kind().equals(kind) && it.target().equals(target))
                .findAny();
    }

    /// Returns the change that restores a target's [#missingSchedule] of snapshots.
    Optional<Change> snapshotSchedule(ClusterClient client, Target target, List<Schedule> present) {
        return missingSchedule(Schedule.SNAPSHOT, target, present)
                .map(it -> new Change(
                        it.command(), () -> client.call(ScheduleCalls.SET_SNAPSHOTS, it.toSnapshotRequest())));
    }

    /// Returns the change that restores those of the cluster's settings that still have their defaults.
    Optional<Change> clusterSettings(ClusterClient client) throws IOException, InterruptedException {
        Differences differences = new Differences(
                cluster.toRequest(),
                client.call(ClusterCalls.SET, new ClusterCalls.Settings(null, null, null, null, null, null))
                        .toRequest(),
                new ArrayList<>());
        ClusterCalls.Settings request = new ClusterCalls.Settings(
                differences.take("--replace-after", ClusterCalls.Settings::replaceAfter),
                differences.take("--scrub-interval", ClusterCalls.Settings::scrubInterval),
                differences.take("--scrub-rate", ClusterCalls.Settings::scrubRate),
                differences.take("--rebuild-rate", ClusterCalls.Settings::rebuildRate),
                differences.take("--rebalance", ClusterCalls.Settings::rebalance),
                differences.take("--rebalance-after", ClusterCalls.Settings::rebalanceAfter));
        return differences.options.isEmpty()
                ? Optional.empty()
                : Optional.of(new Change(
                        "cluster set " + String.join(" ", differences.options),
                        () -> client.call(ClusterCalls.SET, request)));
    }

    /// @param options receives the option of `cluster set` for each value that is taken
    private record Differences(ClusterCalls.Settings saved, ClusterCalls.Settings present, List<String> options) {
        /// Returns a saved value; null if the cluster has it, or its operator has chosen another.
        <T> @Nullable T take(String option, Function<ClusterCalls.Settings, @Nullable T> setting) {
            T value = setting.apply(saved);
            T current = setting.apply(present);
            boolean isDefault = Objects.equals(current, setting.apply(AllSettings.DEFAULT.toRequest()));
            if (value == null || value.equals(current) || !isDefault) {
                return null;
            }
            options.add(option + " " + (value instanceof Boolean on ? (on ? "on" : "off") : value));
            return value;
        }
    }
}
