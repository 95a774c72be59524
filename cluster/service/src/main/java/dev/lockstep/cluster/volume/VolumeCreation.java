package dev.lockstep.cluster.volume;

import dev.lockstep.cluster.catalog.Catalog;
import dev.lockstep.cluster.catalog.CatalogEdit;
import dev.lockstep.cluster.catalog.ClusterView;
import dev.lockstep.cluster.catalog.HostVersion;
import dev.lockstep.cluster.catalog.Names;
import dev.lockstep.cluster.catalog.VolumeRecord;
import dev.lockstep.cluster.catalog.VolumeSettings;
import dev.lockstep.cluster.host.HostCalls;
import dev.lockstep.cluster.host.HostReport;
import dev.lockstep.cluster.host.LocalHost;
import dev.lockstep.cluster.host.SpaceCheck;
import dev.lockstep.cluster.plan.Placement;
import dev.lockstep.cluster.plan.ReplicaRules;
import dev.lockstep.qmp.VolumeSelector;
import dev.lockstep.runtime.Deadline;
import dev.lockstep.runtime.Loop;
import java.io.IOException;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.SequencedMap;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.function.Predicate;
import org.jspecify.annotations.Nullable;

/// Creates volumes. A volume has an origin in the catalog until it is complete, and is deleted if its command ends
/// first, so nothing stays half made. Thread-safe.
public final class VolumeCreation implements AutoCloseable {
    private static final Duration TIMEOUT = Duration.ofSeconds(60);
    private static final Duration REPORT_INTERVAL = Duration.ofMillis(500);
    private static final Duration CLEAN_UP_TIMEOUT = Duration.ofSeconds(10);

    /// How often hosts are chosen, if one of them dies before the volume serves.
    private static final int ATTEMPTS = 2;

    /// Adds an upper layer's records, such as that of a clone, to the transaction that creates a volume.
    public interface Addition {
        Addition NONE = (edit, _, _) -> edit;

        CatalogEdit addTo(CatalogEdit edit, ClusterView view, VolumeRecord volume) throws IOException;
    }

    private final LocalHost host;
    private final Loop cleaner = new Loop("incomplete volumes", this::deleteAbandoned);

    /// The IDs of the volumes whose commands are running on this host.
    private final Set<String> running = ConcurrentHashMap.newKeySet();

    public VolumeCreation(LocalHost host) {
        this.host = host;
    }

    public void start() {
        host.store().onChange(cleaner::wake);
        cleaner.start();
    }

    /// Creates an empty volume whose replicas are in sync. While hosts are away, it may have only as many as its writes
    /// need. The caller must pass its ID to [#end].
    ///
    /// @param replicas null for the default
    /// @param sha256 see [VolumeRecord#sha256]
    /// @param keyId see [VolumeRecord#keyId]. Its header is added to the size
    /// @param dataBytes how much is about to be copied into it; null if it stays empty, so that its size must fit
    /// @param driveClass empty for any drive
    public String begin(
            String name,
            long sizeBytes,
            @Nullable Integer replicas,
            Addition addition,
            @Nullable String sha256,
            @Nullable String keyId,
            @Nullable Long dataBytes,
            String driveClass)
            throws IOException, InterruptedException {
        // A host that is down delays the command only if the others may be too few.
        int wanted = replicas != null ? replicas : VolumeRecord.REPLICAS_DEFAULT;
        HostCalls.awaitLeases(host, _ -> host.view().online().size() < wanted);
        long data = dataBytes == null ? 0 : dataBytes;
        for (int attempt = 1; ; attempt++) {
            // A host that has just died keeps its lease for a few seconds.
            Map<String, HostReport> reports =
                    host.peers().gather(HostCalls.online(host), HostCalls.REPORT, new HostCalls.Report(name));
            SpaceCheck space = SpaceCheck.of(host, it -> data > 0 && reports.containsKey(it));
            space.assumeClass(driveClass);
            try {
                String created = begin(
                        name,
                        true,
                        (view, id) -> place(
                                HostReport.confirm(view, reports),
                                name,
                                id,
                                sizeBytes,
                                replicas,
                                addition,
                                sha256,
                                keyId,
                                driveClass,
                                space,
                                dataBytes));
                host.view()
                        .catalog()
                        .volume(name, created)
                        .ifPresent(volume ->
                                volume.hosts().forEach(it -> space.add(it, volume, SpaceCheck.Kind.COPY, data)));
                space.announce();
                return created;
            } catch (HostLostException e) {
                if (attempt == ATTEMPTS) {
                    throw e;
                }
            }
        }
    }

    private CatalogEdit place(
            ClusterView view,
            String name,
            String id,
            long sizeBytes,
            @Nullable Integer replicas,
            Addition addition,
            @Nullable String sha256,
            @Nullable String keyId,
            String driveClass,
            SpaceCheck space,
            @Nullable Long dataBytes)
            throws IOException {
        int count = replicas != null
                ? replicas
                : VolumeRecord.defaultReplicas(view.catalog().storageHosts().size());
        Placement placement = new Placement(view);
        if (dataBytes == null) {
            placement.assumeNew();
        } else {
            placement.avoid((member, volume) -> space.obstacle(member, volume, SpaceCheck.Kind.COPY, dataBytes));
        }
        VolumeRecord empty = new VolumeRecord(
                name,
                id,
                sizeBytes + VolumeRecord.headerBytes(keyId),
                count,
                List.of(),
                Set.of(),
                new VolumeRecord.Origin(host.name(), Map.of()),
                null,
                sha256,
                keyId);
        placement.assumeClass(empty, driveClass);
        VolumeRecord volume = placement.fill(empty);
        // The planner adds the replicas whose hosts are away.
        int needed = placement.canComplete(volume) ? VolumeRecord.minimumReplicas(count) : count;
        if (volume.hosts().size() < needed) {
            throw new IOException(
                    "it needs %d %s with room for %d MiB, and %d %s available (%s); bring back or add hosts, add space, or pass a lower --replicas"
                            .formatted(
                                    needed,
                                    needed == 1 ? "host" : "hosts",
                                    Math.ceilDiv(dataBytes == null ? sizeBytes : dataBytes, 1 << 20),
                                    volume.hosts().size(),
                                    volume.hosts().size() == 1 ? "is" : "are",
                                    placement.obstacles(volume)));
        }
        VolumeRecord placed = placement.spreadPrimary(volume);
        CatalogEdit edit = VolumeSettings.DEFAULT
                .withDriveClass(driveClass)
                .addTo(new CatalogEdit().put(placed), view.catalog(), placed);
        return addition.addTo(keyId == null ? edit : HostVersion.allowEncryption(edit, view), view, placed);
    }

    /// A host that was chosen for a replica no longer responds.
    private static final class HostLostException extends IOException {
        private static final long serialVersionUID = 1;

        HostLostException(String host) {
            super("the host %s does not respond; see `lockstep cluster status`, and try again".formatted(host));
        }
    }

    /// Creates a volume from existing images, and returns when it serves. The caller must pass its ID to [#end].
    ///
    /// @param images by host. The first has the data, and the others are compared with it
    String begin(String name, long sizeBytes, SequencedMap<String, VolumeRecord.Image> images)
            throws IOException, InterruptedException {
        VolumeRecord.Origin origin = new VolumeRecord.Origin(host.name(), images);
        return begin(name, false, (view, id) -> {
            for (String member : images.keySet()) {
                if (view.host(member).isWitness()) {
                    throw new IOException("%s is a witness, which stores no replicas; copy its image to another host"
                            .formatted(member));
                }
            }
            return new CatalogEdit()
                    .put(new VolumeRecord(
                            name, id, sizeBytes, images.size(), List.copyOf(images.keySet()), Set.of(), origin, null));
        });
    }

    private interface Design {
        CatalogEdit of(ClusterView view, String id) throws IOException;
    }

    private String begin(String name, boolean awaitsAll, Design design) throws IOException, InterruptedException {
        Names.checkVolume(name);
        // A host serves one volume under a name, so it starts the new replica after it has stopped the old one.
        awaitCleanUp(name, _ -> true);
        String id = Names.randomId();
        running.add(id);
        boolean begun = false;
        try {
            ClusterView _ = host.store().update(view -> {
                if (view.catalog().get(Catalog.VOLUMES + name).isPresent()) {
                    throw new IOException("a volume with that name exists; choose another name");
                }
                return design.of(view, id);
            });
            awaitServing(name, id, awaitsAll);
            HostCalls.awaitServing(host, name, id, 0);
            begun = true;
            return id;
        } finally {
            if (!begun) {
                discard(id);
            }
        }
    }

    private void awaitServing(String name, String id, boolean awaitsAll) throws IOException, InterruptedException {
        Deadline deadline = Deadline.after(TIMEOUT);
        Predicate<ClusterView> ready = view -> view.catalog()
                .volume(name, id)
                .filter(volume -> view.membership(volume)
                        .filter(it -> !awaitsAll || it.inSync().containsAll(volume.hosts()))
                        .filter(it -> it.minReplicas() == ReplicaRules.explicitMinimum(view, volume, it))
                        .isPresent())
                .isPresent();
        while (!(host.store().await(ready, REPORT_INTERVAL)
                && host.nodes().awaitServing(new VolumeSelector(name, id).toString(), REPORT_INTERVAL))) {
            ClusterView view = host.view();
            VolumeRecord volume =
                    view.catalog().volume(name, id).orElseThrow(() -> new IOException("it was deleted meanwhile"));
            boolean expired = deadline.hasPassed();
            Map<String, HostReport> reports = HostCalls.reports(host, view, volume, volume::involves);
            for (String member : volume.hosts()) {
                HostReport report = reports.get(member);
                if (report == null) {
                    throw new HostLostException(member);
                }
                HostReport.VolumeReport replica = report.volumes().get(id);
                String fault = replica == null
                        ? null
                        : replica.failure() == null && expired ? replica.obstacle() : replica.failure();
                if (fault != null) {
                    throw new IOException("on %s: %s".formatted(member, fault));
                }
            }
            if (expired) {
                throw new IOException("its replicas did not connect within %d s; see the logs of %s"
                        .formatted(TIMEOUT.toSeconds(), String.join(", ", volume.hosts())));
            }
        }
    }

    /// Waits a limited time until the chosen online hosts have deleted their replicas of deleted volumes with a name.
    void awaitCleanUp(String name, Predicate<String> chosen) throws InterruptedException {
        boolean _ = host.store()
                .await(
                        view -> view.catalog().tombstones().values().stream()
                                .filter(tombstone -> tombstone.name().equals(name))
                                .flatMap(tombstone ->
                                        tombstone.surplus().stream().filter(it -> !view.hasDriveFault(it, tombstone)))
                                .noneMatch(it -> view.isOnline(it) && chosen.test(it)),
                        CLEAN_UP_TIMEOUT);
    }

    /// Completes a volume.
    public void end(String name, String id) throws IOException, InterruptedException {
        try {
            ClusterView _ = host.store()
                    .update(view -> new CatalogEdit()
                            .put(view.catalog()
                                    .volume(name, id)
                                    .filter(_ -> running.contains(id))
                                    .orElseThrow(() -> new IOException("it was deleted meanwhile"))
                                    .completed()));
        } finally {
            abandon(id);
        }
    }

    /// Ends a command. Its volume is deleted soon, unless it is complete. Does not block.
    public void abandon(String id) {
        running.remove(id);
        cleaner.wake();
    }

    /// Ends a command, and deletes its volume at once if etcd allows that, so that the name is free.
    public void discard(String id) throws InterruptedException {
        abandon(id);
        try {
            Duration _ = deleteAbandoned();
        } catch (IOException _) {
            // The cleaner repeats it.
        }
    }

    private Duration deleteAbandoned() throws IOException, InterruptedException {
        ClusterView view = host.view();
        if (view.isCurrent()
                && host.isMember(view)
                && !abandoned(view).changes().isEmpty()) {
            ClusterView _ = host.store().update(this::abandoned);
        }
        return Loop.UNTIL_WOKEN;
    }

    private CatalogEdit abandoned(ClusterView view) {
        CatalogEdit edit = new CatalogEdit();
        view.catalog().volumes().values().stream()
                .filter(it ->
                        it.origin() != null && it.origin().host().equals(host.name()) && !running.contains(it.id()))
                .findFirst()
                .ifPresent(it -> edit.delete(view.catalog(), it));
        return edit;
    }

    @Override
    public void close() {
        cleaner.stop();
    }
}
