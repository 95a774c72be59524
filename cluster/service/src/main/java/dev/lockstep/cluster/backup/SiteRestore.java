package dev.lockstep.cluster.backup;

import dev.lockstep.backup.Interruption;
import dev.lockstep.backup.Location;
import dev.lockstep.backup.Manifest;
import dev.lockstep.backup.Repository;
import dev.lockstep.block.encryption.EncryptionKey;
import dev.lockstep.block.file.FileErrors;
import dev.lockstep.block.text.Sizes;
import dev.lockstep.cluster.ClusterClient;
import dev.lockstep.cluster.ClusterStatus;
import dev.lockstep.cluster.backup.SiteSelection.Item;
import dev.lockstep.cluster.call.Network;
import dev.lockstep.cluster.report.VolumeStatus;
import dev.lockstep.cluster.schedule.Schedule;
import dev.lockstep.cluster.schedule.Target;
import dev.lockstep.cluster.volume.VolumeCalls.Demand;
import dev.lockstep.qmp.ErrorClass;
import dev.lockstep.qmp.QmpException;
import dev.lockstep.runtime.Deadline;
import dev.lockstep.runtime.Task;
import java.io.IOException;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Collections;
import java.util.Comparator;
import java.util.List;
import java.util.Map;
import java.util.NavigableMap;
import java.util.Queue;
import java.util.Set;
import java.util.TreeSet;
import java.util.concurrent.ConcurrentLinkedQueue;
import java.util.concurrent.ConcurrentSkipListMap;
import java.util.concurrent.ConcurrentSkipListSet;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.function.Consumer;
import org.jspecify.annotations.Nullable;

/// Restores all guests and volumes of a location, each with a [ClusterRestore]. An instance runs once.
///
/// The restores share one connection, whose commands run in turn, so each new volume counts for the next placement.
public final class SiteRestore {
    private static final int PARALLEL_RESTORES = 4;

    /// How long the service may take to delete the partial volumes of an interrupted command.
    private static final Duration CLEAN_UP_TIMEOUT = Duration.ofSeconds(10);

    private interface Step {
        void run(Item item, Repository repository) throws IOException, InterruptedException;
    }

    private final ClusterClient client;
    private final Network network;
    private final @Nullable EncryptionKey key;
    private final @Nullable String driveClass;
    private final Consumer<String> report;

    /// The cause of each failure, by the item's label.
    private final Map<String, String> failures = new ConcurrentSkipListMap<>();

    /// The volumes that each item has to create. An item that an earlier command has restored has no entry.
    private final Map<Item, List<Demand>> pending = new ConcurrentSkipListMap<>(Comparator.comparing(Item::label));

    /// The settings in each item's backup, oldest first.
    private final NavigableMap<Item, SavedSettings> settings = new ConcurrentSkipListMap<>(
            Comparator.comparing((Item it) -> it.backup().instant()).thenComparing(Item::label));

    /// The cluster's schedules before the restore.
    private List<Schedule> schedules = List.of();

    /// @param driveClass see [ClusterRestore#setDriveClass]
    /// @param report receives the plan, the progress and the result, on several threads
    public SiteRestore(
            ClusterClient client,
            Network network,
            @Nullable EncryptionKey key,
            @Nullable String driveClass,
            Consumer<String> report) {
        this.client = client;
        this.network = network;
        this.key = key;
        this.driveClass = driveClass;
        this.report = report;
    }

    /// Restores what is missing, and returns the cause of each failure by its repository, such as `guests/vm1`.
    public Map<String, String> run(SiteSelection selection) throws IOException, InterruptedException {
        int total = reportPlan(selection);
        Map<String, Integer> replicas = checkSpace();
        if (failures.size() < total) {
            recordMissing(selection.location());
        }
        if (!pending.isEmpty()) {
            for (SavedSettings.Change change : reportSettings()) {
                change.apply(report);
            }
        }
        copy(replicas);
        if (failures.isEmpty() && !pending.isEmpty()) {
            // A volume that the operator has deleted meanwhile has not become complete.
            pending.clear();
            recordMissing(selection.location());
        }
        report.accept("%d of %d guests and volumes are restored".formatted(total - failures.size(), total));
        reportBackupSchedules();
        return failures;
    }

    /// Reports the plan of [#run], and returns the failures that it foresees. It changes nothing.
    public Map<String, String> dryRun(SiteSelection selection) throws IOException, InterruptedException {
        int _ = reportPlan(selection);
        var _ = checkSpace();
        if (!pending.isEmpty()) {
            var _ = reportSettings();
        }
        reportBackupSchedules();
        report.accept("nothing is changed, because this is a dry run");
        return failures;
    }

    /// Ends the status's report on the restore of a location, and keeps what has been restored.
    public static void cancel(ClusterClient client, String location) throws IOException, InterruptedException {
        var _ = client.call(BackupCalls.CANCEL_SITE_RESTORE, new BackupCalls.CancelRestore(recordedName(location)));
    }

    /// Returns a name of a location that is the same in every working directory.
    private static String recordedName(String location) {
        return Location.isS3(location)
                ? location.replaceFirst("/+$", "")
                : Path.of(location).toAbsolutePath().normalize().toString();
    }

    /// Returns the number of guests and volumes in the plan.
    private int reportPlan(SiteSelection selection) throws IOException, InterruptedException {
        Deadline deadline = Deadline.after(CLEAN_UP_TIMEOUT);
        while (client.status().volumes().stream().anyMatch(it -> it.health() == VolumeStatus.Health.CREATING)
                && deadline.pause(Duration.ofSeconds(1))) {
            report.accept("waiting for the volumes that an earlier command was creating");
        }
        ClusterStatus cluster = client.status();
        schedules = SettingsRestore.schedules(cluster);
        List<Item> items = selection.choose(cluster, failures, report);
        int total = items.size() + failures.size();
        failures.forEach((label, cause) -> report.accept("%s: failed: %s".formatted(label, cause)));
        Set<String> plan = new ConcurrentSkipListSet<>();
        forEach(items, (item, repository) -> plan.add(plan(item, repository)));
        plan.forEach(report);
        return total;
    }

    /// Records what the cluster lacks. A failure does not count if the cluster has a guest or volume of that name.
    private void recordMissing(Location location) throws IOException, InterruptedException {
        ClusterStatus cluster = client.status();
        Set<String> missing = new TreeSet<>(failures.keySet());
        cluster.volumes().forEach(it -> missing.remove(Destination.path(Target.volume(it.name()))));
        cluster.guests().forEach(it -> missing.remove(Destination.path(Target.guest(it.name()))));
        pending.keySet().forEach(it -> missing.add(it.label()));
        try {
            var _ = client.call(
                    BackupCalls.RECORD_SITE_RESTORE,
                    new SiteRestoreRecord(recordedName(location.toString()), List.copyOf(missing)));
        } catch (QmpException e) {
            if (e.errorClass() != ErrorClass.COMMAND_NOT_FOUND) {
                throw e;
            }
            report.accept(
                    "warning: this host's service runs an earlier release, so the status will not report an interruption");
        }
    }

    /// Reports the settings of the whole cluster in the newest backup, and returns those to restore. They could prune
    /// the snapshots of other volumes or end their scrubs, so a cluster with such volumes keeps its own.
    private List<SavedSettings.Change> reportSettings() throws IOException, InterruptedException {
        if (settings.isEmpty()) {
            report.accept(
                    "warning: these backups of an earlier release have neither snapshot schedules nor the cluster's settings; run `lockstep snapshot schedule set` and `lockstep cluster set` if you had any");
            return List.of();
        }
        SavedSettings newest = settings.lastEntry().getValue();
        ClusterStatus cluster = client.status();
        List<SavedSettings.Change> changes = new ArrayList<>();
        newest.clusterSettings(client).ifPresent(changes::add);
        newest.snapshotSchedule(client, Target.ALL, schedules).ifPresent(changes::add);
        boolean isNew = cluster.volumes().stream().allMatch(it -> it.restored() != null || it.sha256() != null);
        for (SavedSettings.Change change : changes) {
            report.accept(
                    isNew
                            ? "settings: to restore with `lockstep %s`".formatted(change.command())
                            : "warning: a setting is left out, because it would affect the cluster's other volumes; to restore it, run `lockstep %s`"
                                    .formatted(change.command()));
        }
        return isNew ? changes : List.of();
    }

    /// Backups are never scheduled by a restore, because a rehearsal must not write to the location of production.
    private void reportBackupSchedules() {
        List<Schedule> known = new ArrayList<>(schedules);
        for (SavedSettings saved : settings.descendingMap().values()) {
            for (Schedule schedule : saved.schedules()) {
                saved.missingSchedule(Schedule.BACKUP, schedule.target(), known).ifPresent(it -> {
                    known.add(it);
                    report.accept("to resume the backups, run `lockstep %s`".formatted(it.command()));
                });
            }
        }
    }

    /// Returns the item's line of the plan.
    private String plan(Item item, Repository repository) throws IOException, InterruptedException {
        ClusterRestore restore = prepare(item, repository, Map.of(), _ -> {});
        String source = "backup %d of %s%s"
                .formatted(item.backup().id(), item.backup().localTime(), SourceIds.label(item.backup()));
        restore.savedSettings().ifPresent(it -> settings.put(item, it));
        if (restore.isRestored()) {
            requireComplete(item, repository);
            return "%s: already restored from %s".formatted(item.label(), source);
        }
        pending.put(item, restore.estimate(false));
        String work = restore.isUnfinished() ? "only its settings" : Sizes.human(dataBytes(item));
        return "%s: to restore from %s, %s".formatted(item.label(), source, work);
    }

    private long dataBytes(Item item) {
        return pending.getOrDefault(item, List.of()).stream()
                .mapToLong(Demand::data)
                .sum();
    }

    /// Returns the replicas with which each new volume starts, and throws unless all volumes fit.
    private Map<String, Integer> checkSpace() throws IOException, InterruptedException {
        try {
            return planSpace();
        } catch (IOException _) {
            report.accept("measuring the data, which may not fit");
        }
        forEach(
                List.copyOf(pending.keySet()),
                (item, repository) -> pending.put(
                        item, prepare(item, repository, Map.of(), _ -> {}).estimate(true)));
        try {
            return planSpace();
        } catch (IOException e) {
            throw new IOException(
                    "cannot restore all guests and volumes: %s. --exclude leaves some out".formatted(e.getMessage()),
                    e);
        }
    }

    private Map<String, Integer> planSpace() throws IOException, InterruptedException {
        // Guests may share an ISO image.
        List<Demand> demands =
                pending.values().stream().flatMap(List::stream).distinct().toList();
        Map<String, Integer> replicas = client.planSpace(demands, true).replicas();
        for (Demand demand : demands) {
            if (replicas.getOrDefault(demand.name(), 0) < demand.replicas()) {
                report.accept("warning: the available hosts have space for %d of the %d replicas of %s"
                        .formatted(replicas.get(demand.name()), demand.replicas(), demand.name()));
            }
        }
        long bytes = pending.keySet().stream().mapToLong(this::dataBytes).sum();
        if (bytes > 0) {
            report.accept("the cluster has space for the %s of data".formatted(Sizes.human(bytes)));
        }
        return replicas;
    }

    /// Begins with the most data, as the check of the space does.
    private void copy(Map<String, Integer> replicas) throws IOException, InterruptedException {
        List<Item> items = pending.keySet().stream()
                .sorted(Comparator.comparingLong(this::dataBytes).reversed())
                .toList();
        AtomicInteger done = new AtomicInteger();
        Queue<Item> deferred = new ConcurrentLinkedQueue<>();
        forEach(items, (item, repository) -> {
            ClusterRestore restore = prepare(item, repository, replicas, report);
            restore.original();
            if (restore.isDeferred()) {
                deferred.add(item);
            }
            requireComplete(item, repository);
            report.accept("%s: restored (%d of %d)".formatted(item.label(), done.incrementAndGet(), items.size()));
        });
        // The missing replicas may now take what space is left.
        forEach(
                List.copyOf(deferred),
                (item, repository) ->
                        prepare(item, repository, Map.of(), report).requestReplicas());
    }

    private static void requireComplete(Item item, Repository repository) throws IOException {
        for (Manifest.Disk disk : backup(item, repository).disks()) {
            if (item.volumes().containsKey(disk.name()) && !disk.lost().isEmpty()) {
                throw new IOException(repository.manifest().loss(disk)
                        + ". These ranges read as zeroes, and everything else is restored");
            }
        }
    }

    private ClusterRestore prepare(
            Item item, Repository repository, Map<String, Integer> replicas, Consumer<String> progress)
            throws IOException, InterruptedException {
        ClusterRestore restore =
                new ClusterRestore(client, network, repository, backup(item, repository), false, progress);
        restore.setDriveClass(driveClass);
        restore.joinSite(replicas);
        return restore;
    }

    /// A prune may have merged the backup's images since it was chosen.
    private static Manifest.Backup backup(Item item, Repository repository) throws IOException {
        return repository.manifest().backups().stream()
                .filter(it -> it.id() == item.backup().id())
                .findAny()
                .orElseThrow(() -> new IOException(
                        "backup %d has been pruned".formatted(item.backup().id())));
    }

    /// Runs a step for several items at once, and records its failures.
    private void forEach(List<Item> items, Step step) throws IOException, InterruptedException {
        Queue<Item> queue = new ConcurrentLinkedQueue<>(items);
        var _ = Task.map(Collections.nCopies(PARALLEL_RESTORES, queue), _ -> {
            for (Item item = queue.poll(); item != null; item = queue.poll()) {
                try (Repository repository = Repository.open(item.repository(), Repository.Access.READ, key)) {
                    step.run(item, repository);
                } catch (IOException e) {
                    Interruption.check();
                    pending.remove(item);
                    failures.put(item.label(), FileErrors.describe(e));
                    report.accept("%s: failed: %s".formatted(item.label(), FileErrors.describe(e)));
                }
            }
            return true;
        });
    }
}
