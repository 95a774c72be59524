package dev.lockstep.cluster.backup;

import dev.lockstep.backup.Location;
import dev.lockstep.backup.Repository;
import dev.lockstep.block.filter.throttle.Rate;
import dev.lockstep.cluster.backup.BackupCalls.Prepare;
import dev.lockstep.cluster.backup.BackupCalls.SetSchedule;
import dev.lockstep.cluster.catalog.CatalogEdit;
import dev.lockstep.cluster.catalog.ClusterView;
import dev.lockstep.cluster.catalog.Names;
import dev.lockstep.cluster.catalog.RecordJson;
import dev.lockstep.cluster.catalog.VolumeRecord;
import dev.lockstep.cluster.catalog.VolumeSettings;
import dev.lockstep.cluster.host.HostCalls;
import dev.lockstep.cluster.schedule.Schedule;
import dev.lockstep.cluster.schedule.ScheduleStatus;
import dev.lockstep.cluster.schedule.Scheduler;
import dev.lockstep.cluster.schedule.SnapshotSchedules;
import dev.lockstep.cluster.schedule.Target;
import dev.lockstep.cluster.snapshot.RestoreSnapshots;
import dev.lockstep.cluster.snapshot.SnapshotHost;
import dev.lockstep.cluster.snapshot.SnapshotService;
import dev.lockstep.cluster.snapshot.record.Snapshot;
import dev.lockstep.control.command.Command;
import dev.lockstep.runtime.Loop;
import dev.lockstep.runtime.Task;
import dev.lockstep.runtime.Time;
import java.io.IOException;
import java.time.Duration;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import java.util.TreeSet;
import java.util.concurrent.ConcurrentHashMap;
import java.util.stream.Collectors;

/// The backup schedules on one host: their commands, their runs, and the removal of what a schedule leaves.
/// Thread-safe.
public final class BackupService implements AutoCloseable {
    private static final int PARALLEL_RUNS = 2;
    private static final long RATE_MIN = 1 << 20;
    private static final Duration INTERVAL = Duration.ofSeconds(10);

    private final SnapshotHost host;
    private final SnapshotService snapshots;
    private final Scheduler scheduler;
    private final Destinations destinations;
    private final PresenceCheck presence;
    private final LocationWatch watch;
    private final Loop loop = new Loop("backups", this::tidy);

    public BackupService(
            SnapshotHost host, SnapshotService snapshots, SnapshotSchedules scheduled, Scheduler scheduler) {
        this.host = host;
        this.snapshots = snapshots;
        this.scheduler = scheduler;
        destinations = new Destinations(host);
        watch = new LocationWatch(host.name());
        scheduler.register(
                Schedule.BACKUP,
                PARALLEL_RUNS,
                watch.guard(new BackupJob(host, snapshots, scheduled, destinations, new ConcurrentHashMap<>())));
        scheduler.register(Schedule.VERIFICATION, 1, watch.guard(new VerificationJob(host, snapshots, destinations)));
        presence = new PresenceCheck(host, destinations, watch);
    }

    public void start() {
        loop.start();
    }

    public List<Command<?>> commands() {
        return List.of(
                BackupCalls.SCHEDULE.serve(it -> {
                    try {
                        return setSchedule(it);
                    } catch (IOException | IllegalArgumentException e) {
                        throw new IOException("cannot schedule the backups: " + e.getMessage(), e);
                    }
                }),
                BackupCalls.END_RESTORE.serve(it -> new RestoreSnapshots(host, snapshots)
                        .release(it.volumes())
                        .toArray(String[]::new)),
                BackupCalls.SET_REPLICAS.perform(this::raiseReplicas),
                BackupCalls.MARK_RESTORED.perform(this::markRestored),
                BackupCalls.RECORD_SITE_RESTORE.perform(it -> {
                    ClusterView _ =
                            host.store().update(_ -> new CatalogEdit().put(SiteRestoreRecord.key(it.location()), it));
                }),
                BackupCalls.CANCEL_SITE_RESTORE.perform(it -> cancelRestore(it.location())),
                BackupCalls.PREPARE.perform(this::prepare),
                BackupCalls.FETCH.serve(it ->
                        destinations.find(it.id()).orElseThrow(() -> new IOException("this host does not have it"))));
    }

    private void raiseReplicas(BackupCalls.SetReplicas request) throws IOException, InterruptedException {
        ClusterView _ = host.store().update(view -> {
            VolumeRecord volume = view.catalog().select(request.volume());
            int count = Math.clamp(request.replicas(), volume.replicas(), VolumeRecord.REPLICAS_MAX);
            return new CatalogEdit().put(volume.withReplicas(count));
        });
    }

    private void markRestored(BackupCalls.MarkRestored request) throws IOException, InterruptedException {
        ClusterView _ = host.store().update(view -> {
            CatalogEdit edit = new CatalogEdit();
            for (String name : request.volumes()) {
                VolumeRecord volume = view.catalog().select(name);
                VolumeSettings.of(view.catalog(), volume)
                        .withRestored(new VolumeSettings.Restored(request.backup(), request.complete()))
                        .addTo(edit, view.catalog(), volume);
            }
            if (request.complete()) {
                SiteRestoreRecord.markRestored(view.catalog(), request.volumes(), edit);
            }
            return edit;
        });
    }

    private void cancelRestore(String location) throws IOException, InterruptedException {
        String key = SiteRestoreRecord.key(location);
        ClusterView _ = host.store().update(view -> {
            if (view.catalog().get(key).isEmpty()) {
                throw new IOException(
                        "cannot cancel the restore from %s: the cluster has no record of one. Pass the location that `lockstep cluster status` names"
                                .formatted(location));
            }
            return new CatalogEdit().delete(key);
        });
    }

    private ScheduleStatus setSchedule(SetSchedule request) throws IOException, InterruptedException {
        host.requireMember();
        Destination destination = parse(request.destination());
        String id = Names.randomId();
        Schedule schedule = request.schedule().toSchedule(Schedule.BACKUP, settings(request, destination, id));
        if (request.compress() && destination.key() != null) {
            throw new IOException("qcow2 cannot compress an encrypted image; pass either --compress or --key-file");
        }
        HostCalls.awaitLeases(host.local(), _ -> true);
        ClusterView view = host.store().refresh();
        scheduler.editor().check(view, schedule);
        var _ = destination.encryptionKey();
        Location root = destination.root();
        watch.requireResponse(destination.repo());
        Prepare prepare;
        try {
            prepare = new Prepare(id, request.destination(), identify(root, Repository.Access.CREATE));
        } catch (IOException e) {
            throw unusable(host.name(), destination, e);
        }
        boolean hasEarlier = Task.onDisk(() -> {
                    destination.checkKey(
                            view.catalog().clusterId(),
                            scheduler.editor().subjects(view, schedule),
                            schedule.target().equals(Target.ALL));
                    root.markScheduled();
                    return destination.hasRepository(schedule.target());
                })
                .await();
        // The schedule is useless unless a host has its destination, and even this one may have no lease.
        Set<String> holders = new TreeSet<>(view.online().keySet());
        holders.add(host.name());
        for (String other : holders) {
            try {
                var _ = host.call(other, BackupCalls.PREPARE, prepare);
            } catch (IOException e) {
                throw unusable(other, destination, e);
            }
        }
        return scheduler.editor().put(schedule, hasEarlier);
    }

    private static Map<String, String> settings(SetSchedule request, Destination destination, String id) {
        Map<String, String> settings =
                new HashMap<>(Map.of(Schedule.REPO, destination.repo(), BackupJob.DESTINATION, id));
        Map.of(
                        Schedule.ENCRYPT, destination.key() != null,
                        Schedule.COMPRESS, request.compress(),
                        Schedule.QUIESCE, request.quiesce())
                .forEach((option, given) -> settings.compute(option, (_, _) -> given ? "true" : null));
        Long interval = request.verifyInterval();
        if (interval != null) {
            if (interval < 0 || interval > Schedule.INTERVAL_MAX.toSeconds()) {
                throw new IllegalArgumentException("--verify-every must be at most 366 days, or 0 for never");
            }
            settings.put(Schedule.VERIFY_EVERY, interval.toString());
        }
        Long rate = request.verifyRate();
        if (rate != null) {
            settings.put(Schedule.VERIFY_RATE, rate("--verify-rate", rate));
        }
        if (request.rate() != 0) {
            settings.put(Schedule.RATE, rate("--rate", request.rate()));
        }
        if (request.takeOver()) {
            settings.put(ScheduleRetention.TAKE_OVER, Long.toString(Time.now().getEpochSecond()));
        }
        return settings;
    }

    private static String rate(String option, long bytesPerSecond) {
        if (bytesPerSecond != 0 && (bytesPerSecond < RATE_MIN || bytesPerSecond > Rate.MAX)) {
            throw new IllegalArgumentException(option + " must be between 1M and 900T, or 0 for no limit");
        }
        return Long.toString(bytesPerSecond);
    }

    private static IOException unusable(String host, Destination destination, IOException cause) {
        String remedy = Location.isS3(destination.repo())
                ? ""
                : ". Every host must mount the same file system there, writable by the user lockstep."
                        + " The service cannot see /home and /tmp";
        return new IOException("on %s: %s%s".formatted(host, cause.getMessage(), remedy), cause);
    }

    private static Destination parse(String text) throws IOException {
        try {
            return RecordJson.parse(text, Destination.class);
        } catch (IOException _) {
            // The parser's message could quote a secret.
            throw new IOException("the argument 'destination' is invalid");
        }
    }

    /// Opens a repository for writing, and returns its ID.
    private static String identify(Location location, Repository.Access access)
            throws IOException, InterruptedException {
        return Task.onDisk(() -> {
                    try (Repository repository = Repository.open(location, access, null)) {
                        return repository.manifest().repository();
                    }
                })
                .await();
    }

    private void prepare(Prepare request) throws IOException, InterruptedException {
        Destination destination = parse(request.destination());
        watch.requireResponse(destination.repo());
        if (!identify(destination.root(), Repository.Access.WRITE).equals(request.repository())) {
            throw new IOException("%s is another repository there".formatted(destination.repo()));
        }
        destinations.put(request.id(), destination);
    }

    /// Fetches the destinations while another host still has them, and deletes what no schedule needs.
    private Duration tidy() throws IOException, InterruptedException {
        ClusterView view = host.store().view();
        if (!view.isCurrent() || !host.isMember(view)) {
            return INTERVAL;
        }
        List<ScheduleStatus> schedules = scheduler.status(view).stream()
                .filter(it -> it.schedule().kind().equals(Schedule.BACKUP))
                .toList();
        if (view.planner().equals(Optional.of(host.name()))) {
            presence.start(scheduler.completedBackups(view));
            Set<Target> covered = schedules.stream()
                    .flatMap(it -> it.runs().stream())
                    .map(ScheduleStatus.Runs::subject)
                    .collect(Collectors.toSet());
            for (Snapshot snapshot : BackupJob.unpinned(view)) {
                if (!covered.contains(BackupJob.subjectOf(snapshot))) {
                    snapshots.delete(List.of(snapshot));
                }
            }
        }
        Set<String> ids = schedules.stream()
                .map(it -> it.schedule().settings().getOrDefault(BackupJob.DESTINATION, ""))
                .collect(Collectors.toSet());
        destinations.retain(ids);
        for (String id : ids) {
            Destination _ = destinations.get(id);
        }
        return INTERVAL;
    }

    @Override
    public void close() {
        loop.stop();
    }
}
