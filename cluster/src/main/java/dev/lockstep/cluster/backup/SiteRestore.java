package dev.lockstep.cluster.backup;

import dev.lockstep.backup.EncryptionKey;
import dev.lockstep.backup.Interruption;
import dev.lockstep.backup.Manifest;
import dev.lockstep.backup.Repository;
import dev.lockstep.block.file.FileErrors;
import dev.lockstep.block.text.Sizes;
import dev.lockstep.cluster.ClusterClient;
import dev.lockstep.cluster.backup.SiteSelection.Item;
import dev.lockstep.cluster.call.Network;
import dev.lockstep.cluster.report.VolumeStatus;
import dev.lockstep.cluster.volume.VolumeCalls.Demand;
import dev.lockstep.colo.runtime.Deadline;
import dev.lockstep.colo.runtime.Task;
import java.io.IOException;
import java.time.Duration;
import java.util.Collections;
import java.util.Comparator;
import java.util.List;
import java.util.Map;
import java.util.Queue;
import java.util.Set;
import java.util.concurrent.ConcurrentLinkedQueue;
import java.util.concurrent.ConcurrentSkipListMap;
import java.util.concurrent.ConcurrentSkipListSet;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.function.Consumer;
import org.jspecify.annotations.Nullable;

/// Restores all guests and volumes of a location, each with a [ClusterRestore]. An instance runs once.
///
/// The restores share one connection, whose commands run in turn, so each new volume counts for the next placement.
///
/// @hidden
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
        // A service of an earlier release could not record the work, and rejects this.
        var _ = client.call(BackupCalls.MARK_RESTORED, new BackupCalls.MarkRestored(List.of(), "", false));
        Deadline deadline = Deadline.after(CLEAN_UP_TIMEOUT);
        while (client.status().volumes().stream().anyMatch(it -> it.health() == VolumeStatus.Health.CREATING)
                && deadline.pause(Duration.ofSeconds(1))) {
            report.accept("waiting for the volumes that an earlier command was creating");
        }
        List<Item> items = selection.choose(client.status(), failures, report);
        int total = items.size() + failures.size();
        failures.forEach((label, cause) -> report.accept("%s: failed: %s".formatted(label, cause)));
        Set<String> plan = new ConcurrentSkipListSet<>();
        forEach(items, (item, repository) -> plan.add(plan(item, repository)));
        plan.forEach(report);
        copy(checkSpace());
        report.accept("%d of %d guests and volumes are restored".formatted(total - failures.size(), total));
        return failures;
    }

    /// Returns the item's line of the plan.
    private String plan(Item item, Repository repository) throws IOException, InterruptedException {
        ClusterRestore restore = prepare(item, repository, Map.of(), _ -> {});
        String source = "backup %d of %s%s"
                .formatted(item.backup().id(), item.backup().localTime(), SourceIds.label(item.backup()));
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
        Map<String, Integer> replicas =
                client.planSpace(demands, true).orElseThrow().replicas();
        for (Demand demand : demands) {
            if (replicas.getOrDefault(demand.name(), 0) < demand.replicas()) {
                report.accept("warning: the available hosts have space for %d of the %d replicas of %s"
                        .formatted(replicas.get(demand.name()), demand.replicas(), demand.name()));
            }
        }
        return replicas;
    }

    /// Begins with the most data, as the check of the space does.
    private void copy(Map<String, Integer> replicas) throws IOException, InterruptedException {
        List<Item> items = pending.keySet().stream()
                .sorted(Comparator.comparingLong(this::dataBytes).reversed())
                .toList();
        long bytes = items.stream().mapToLong(this::dataBytes).sum();
        if (bytes > 0) {
            report.accept("the cluster has space for the %s of data".formatted(Sizes.human(bytes)));
        }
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
