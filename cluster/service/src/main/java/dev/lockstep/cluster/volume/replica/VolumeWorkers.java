package dev.lockstep.cluster.volume.replica;

import dev.lockstep.cluster.catalog.Catalog;
import dev.lockstep.cluster.catalog.ClusterView;
import dev.lockstep.cluster.catalog.Links;
import dev.lockstep.cluster.catalog.RebuildSettings;
import dev.lockstep.cluster.catalog.VolumeRecord;
import dev.lockstep.cluster.catalog.VolumeSettings;
import dev.lockstep.cluster.host.HostCalls;
import dev.lockstep.cluster.host.HostReport;
import dev.lockstep.cluster.host.IoSampler;
import dev.lockstep.cluster.host.LocalHost;
import dev.lockstep.cluster.pool.Pool;
import dev.lockstep.cluster.pool.Reserve;
import dev.lockstep.control.command.Command;
import dev.lockstep.runtime.Deadline;
import dev.lockstep.runtime.Loop;
import java.io.IOException;
import java.time.Duration;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;
import java.util.Set;
import java.util.TreeMap;
import java.util.concurrent.ConcurrentHashMap;
import java.util.function.BiFunction;
import java.util.stream.Collectors;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;

/// Keeps a [VolumeWorker] for each volume name, and wakes those that a change of the view concerns. Thread-safe.
public final class VolumeWorkers implements AutoCloseable {
    private static final Duration INTERVAL = Duration.ofSeconds(1);

    private static final Duration SERVING_TIMEOUT = Duration.ofSeconds(5);
    private static final Duration SERVING_POLL_INTERVAL = Duration.ofMillis(10);

    private final LocalHost host;
    private final IoSampler sampler;
    private final BiFunction<String, StartQueue, VolumeWorker> factory;
    private final StartQueue starts;
    private final ReplicaOverlays overlays;
    private final Loop loop = new Loop("volumes", this::dispatch);
    private final Map<String, VolumeWorker> workers = new ConcurrentHashMap<>();

    /// The view of the last dispatch; null if the host was not a member. Used only by the loop.
    private @Nullable ClusterView dispatched;

    /// Whether the replicas have been queued. Used only by the loop.
    private boolean hasQueued;

    public VolumeWorkers(
            LocalHost host,
            IoSampler sampler,
            int processors,
            ReplicaOverlays overlays,
            BiFunction<String, StartQueue, VolumeWorker> factory) {
        this.starts = new StartQueue(processors, this::isStarting, this::wake);
        this.sampler = sampler;
        this.host = host;
        this.factory = factory;
        this.overlays = overlays;
    }

    public void start() {
        host.store().onChange(loop::wake);
        loop.start();
    }

    public List<Command<?>> commands() {
        return List.of(
                HostCalls.APPLY_LIMITS.perform(it -> applyLimits(it.name())),
                HostCalls.AWAIT_SERVING.serve(
                        it -> new HostCalls.Serving(awaitServing(it.name(), it.id(), it.size()))));
    }

    private Duration dispatch() {
        ClusterView view = host.view();
        ClusterView before = dispatched;
        dispatched = host.isMember(view) ? view : null;
        if (dispatched == null) {
            workers.values().forEach(VolumeWorker::wake);
            return INTERVAL;
        }
        if (!hasQueued) {
            hasQueued = true;
            starts.start(view, host.name(), overlays.sources(view.catalog()));
        }
        Catalog catalog = view.catalog();
        host.nodes().limitRebuilds(RebuildSettings.of(catalog).bytesPerSecond());
        host.nodes().limitBackfill(catalog.scrubSettings().bytesPerSecond());
        Set<String> deleted = catalog.tombstones().values().stream()
                .filter(tombstone -> tombstone.involves(host.name()))
                .map(VolumeRecord::name)
                .collect(Collectors.toSet());
        for (String name : Stream.concat(catalog.volumes().keySet().stream(), deleted.stream())
                .toList()) {
            if (!workers.containsKey(name)) {
                VolumeWorker worker = factory.apply(name, starts);
                workers.put(name, worker);
                worker.loop().start();
            }
        }
        boolean all = before == null
                || before.isCurrent() != view.isCurrent()
                || !before.catalog().hosts().equals(catalog.hosts());
        boolean relinked = before != null && !brokenLinks(before).equals(brokenLinks(view));
        boolean changed = !view.equals(before);
        workers.forEach((name, worker) -> {
            worker.sample(view);
            if (all
                    || before == null
                    || deleted.contains(name)
                    || (changed && differs(before, view, name))
                    || (relinked && isPrimary(view, name))) {
                worker.wake();
            } else if (worker.isIdle() && !catalog.volumes().containsKey(name)) {
                worker.loop().close();
                workers.remove(name);
            }
        });
        return INTERVAL;
    }

    private static Map<String, Links> brokenLinks(ClusterView view) {
        return view.online().entrySet().stream()
                .filter(it -> !it.getValue().links().equals(Links.INTACT))
                .collect(Collectors.toMap(Map.Entry::getKey, it -> it.getValue().links()));
    }

    private boolean isPrimary(ClusterView view, String name) {
        return Optional.ofNullable(view.catalog().volumes().get(name))
                .flatMap(view::membership)
                .filter(it -> it.primary().equals(host.name()))
                .isPresent();
    }

    private static boolean differs(ClusterView before, ClusterView now, String name) {
        VolumeRecord volume = now.catalog().volumes().get(name);
        return !Objects.equals(volume, before.catalog().volumes().get(name))
                || (volume != null && !now.membership(volume).equals(before.membership(volume)))
                || (volume != null && now.differingBytes(volume) != before.differingBytes(volume))
                || (volume != null && !settings(now, volume).equals(settings(before, volume)));
    }

    private static Optional<String> settings(ClusterView view, VolumeRecord volume) {
        return view.catalog().get(VolumeSettings.key(volume));
    }

    private boolean isStarting(String name) {
        VolumeWorker worker = workers.get(name);
        VolumeRecord volume = host.view().catalog().volumes().get(name);
        return volume != null && volume.hosts().contains(host.name()) && (worker == null || worker.isStarting());
    }

    /// Returns the reserve of a volume's replica; empty if none runs here.
    Optional<Reserve> reserve(String name) {
        return Optional.ofNullable(workers.get(name)).flatMap(VolumeWorker::reserve);
    }

    /// Makes the worker of a volume look at its replica now.
    void wake(String name) {
        Optional.ofNullable(workers.get(name)).ifPresent(VolumeWorker::wake);
    }

    /// Applies a volume's present limits to this host's clients, even while its worker is busy.
    private void applyLimits(String name) throws IOException, InterruptedException {
        ClusterView _ = host.store().refresh();
        Optional.ofNullable(workers.get(name)).ifPresent(VolumeWorker::applyLimits);
    }

    /// Waits until this host serves a volume with at least this size, and returns whether it does.
    private boolean awaitServing(String name, String id, long minBytes) throws InterruptedException {
        Deadline deadline = Deadline.after(SERVING_TIMEOUT);
        do {
            VolumeWorker worker = workers.get(name);
            if (worker != null && worker.serves(id, minBytes)) {
                return true;
            }
        } while (deadline.pause(SERVING_POLL_INTERVAL));
        return false;
    }

    /// Returns this host's report.
    ///
    /// @param volume the only volume to report on; null for all, and for the replicas that the catalog lacks
    public HostReport report(@Nullable String volume) throws InterruptedException {
        Map<String, HostReport.VolumeReport> volumes = new HashMap<>();
        (volume == null ? workers.values().stream() : Stream.ofNullable(workers.get(volume)))
                .forEach(worker -> volumes.putAll(worker.report()));
        Pool.Space space = host.pool().space();
        Optional<VolumeRecord> named = Optional.ofNullable(volume)
                .map(name -> host.view().catalog().volumes().get(name));
        // A command on one volume asks all its hosts for a report, so they start their replicas together.
        named.ifPresent(starts::beginTurn);
        String wanted = named.map(VolumeRecord::id).orElse("");
        return new HostReport(
                        space.totalBytes(),
                        space.freeBytes(),
                        host.pool().fault(),
                        volumes,
                        volume == null ? orphans() : List.of())
                .withDrives(host.pool().reports(false))
                .withIo(sampler.rates(id -> volume == null || id.equals(wanted)));
    }

    private List<String> orphans() throws InterruptedException {
        Catalog before = host.view().catalog();
        Map<String, String> replicas;
        try {
            replicas = new TreeMap<>(host.pool().list());
        } catch (IOException _) {
            // The report has the pool's fault.
            return List.of();
        }
        // A replica may have been created or deleted during the listing.
        Stream.of(before, host.view().catalog())
                .flatMap(it -> Stream.concat(it.volumes().values().stream(), it.tombstones().values().stream()))
                .filter(it -> it.involves(host.name()))
                .forEach(it -> replicas.remove(it.id()));
        return List.copyOf(replicas.values());
    }

    /// Ends the workers without waiting for their current steps.
    public void stop() {
        loop.close();
        starts.stop();
        workers.values().forEach(worker -> worker.loop().stop());
    }

    /// Ends the workers, and waits for their current steps.
    @Override
    public void close() {
        stop();
        Loop.closeAll(workers.values().stream().map(VolumeWorker::loop).toList());
    }
}
