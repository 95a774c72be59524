package dev.lockstep.cluster.snapshot;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.cluster.catalog.Catalog;
import dev.lockstep.cluster.catalog.CatalogEdit;
import dev.lockstep.cluster.catalog.ClusterView;
import dev.lockstep.cluster.catalog.Feature;
import dev.lockstep.cluster.catalog.Names;
import dev.lockstep.cluster.catalog.VolumeRecord;
import dev.lockstep.cluster.claim.ClaimService;
import dev.lockstep.cluster.claim.MountFreeze;
import dev.lockstep.cluster.guest.GuestStatus;
import dev.lockstep.cluster.guest.agent.GuestService;
import dev.lockstep.cluster.guest.domain.Definition;
import dev.lockstep.cluster.host.HostReport.Holdings;
import dev.lockstep.cluster.schedule.Schedule;
import dev.lockstep.cluster.schedule.Scheduler;
import dev.lockstep.cluster.schedule.SnapshotSchedules;
import dev.lockstep.cluster.schedule.Target;
import dev.lockstep.cluster.snapshot.SnapshotCalls.Take;
import dev.lockstep.cluster.snapshot.record.Clone;
import dev.lockstep.cluster.snapshot.record.Pin;
import dev.lockstep.cluster.snapshot.record.Snapshot;
import dev.lockstep.cluster.snapshot.record.SnapshotGroup;
import dev.lockstep.cluster.snapshot.record.SnapshotIndex;
import dev.lockstep.colo.history.ReplicaSnapshots;
import dev.lockstep.colo.machine.Nonce;
import dev.lockstep.control.command.Command;
import java.io.IOException;
import java.time.Duration;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import java.util.stream.Collectors;
import org.jspecify.annotations.Nullable;

/// The snapshots of a cluster, as one host's service provides them. [SnapshotIndex] looks them up.
/// Thread-safe.
///
/// The message of an [IOException] gives the cause and the remedy. The caller adds the operation and its object.
///
/// @hidden
public final class SnapshotService implements AutoCloseable {
    private static final Duration LEASE_TIMEOUT = Duration.ofSeconds(10);
    private static final int PARALLEL_RUNS = 4;

    /// A pin of this host's service. Closing it does not block; the catalog follows in the background.
    public interface Hold extends AutoCloseable {
        @Override
        void close();
    }

    /// Receives ranges of a volume, in ascending order and without overlap.
    public interface RangeConsumer {
        void accept(long offset, long length) throws IOException;
    }

    private final SnapshotHost host;
    private final GuestService guests;
    private final SnapshotCleaner cleaner;
    private final LocalSnapshots local;
    private final SnapshotExports clients;
    private final SnapshotExports peers;
    private final Reverts reverts;
    private final Scheduler scheduler;

    /// Creates the service, and registers the snapshot schedules with a scheduler that has not started.
    public SnapshotService(SnapshotHost host, GuestService guests, Scheduler scheduler) {
        this.host = host;
        this.guests = guests;
        cleaner = new SnapshotCleaner(host);
        local = new LocalSnapshots(host);
        clients = new SnapshotExports(host, true);
        peers = new SnapshotExports(host, false);
        reverts = new Reverts(host, guests, this);
        this.scheduler = scheduler;
        scheduler.register(Schedule.SNAPSHOT, PARALLEL_RUNS, new SnapshotSchedules(host, this));
        host.nodes().setReservations(name -> reservation(host.store().view().catalog(), name));
    }

    /// Returns the restore or the revert that is about to overwrite a volume; empty if there is none.
    public static Optional<String> obstacleToClaim(ClusterView view, VolumeRecord volume) {
        return Reverts.isPending(view, volume)
                ? Optional.of("it is being reverted; try again when that is complete")
                : new SnapshotIndex(view.catalog()).refusal(volume.name());
    }

    /// Returns `reverted`, `restored` or `cloned` while that is being done to a volume, so that schedules skip it.
    public static Optional<String> construction(ClusterView view, VolumeRecord volume) {
        if (Reverts.isPending(view, volume)) {
            return Optional.of("reverted");
        }
        if (new SnapshotIndex(view.catalog()).refusal(volume.name()).isPresent()) {
            return Optional.of("restored");
        }
        // One complete replica is enough, so that a lost host does not suspend the backups.
        return Clone.of(view.catalog(), volume)
                .filter(it -> it.filling().containsAll(volume.hosts()))
                .map(_ -> "cloned");
    }

    private Optional<String> reservation(Catalog catalog, String name) {
        VolumeRecord volume = catalog.volumes().get(name);
        return volume != null && volume.isReadOnly()
                ? Optional.ofNullable(volume.origin()).map(_ -> "the volume %s is still being created".formatted(name))
                : new SnapshotIndex(catalog)
                        .refusal(name)
                        .or(() -> ClaimService.reservation(catalog, name, host.name()));
    }

    /// Begins to serve the exports and to follow the catalog. It does not block.
    public void start() {
        host.nodes().serveOthers(clients, peers);
        host.store().onEachChange(clients::dropDeleted);
        host.store().onEachChange(peers::dropDeleted);
        cleaner.start();
        local.start();
        reverts.start();
    }

    /// Returns the commands for the host's monitor.
    public List<Command<?>> commands() {
        List<Command<?>> commands = new ArrayList<>(new SnapshotCommands(host, this, reverts, scheduler).commands());
        commands.addAll(new ReplicaCommands(host).commands());
        commands.add(SnapshotCalls.TAKE.serve(it -> takeHere(host.store().refresh(), it)));
        return commands;
    }

    /// Returns this host's part of the status, by the volume's ID. It does not block.
    ///
    /// @param only the name of the only volume to report on; null for all
    public Map<String, Holdings> holdings(@Nullable String only) {
        Map<String, Holdings> holdings = new HashMap<>();
        for (VolumeRecord volume : host.store().view().catalog().volumes().values()) {
            if (only != null && !only.equals(volume.name())) {
                continue;
            }
            Optional<ReplicaSnapshots> replica = LocalSnapshots.replica(host, volume);
            Set<String> exported = clients.inUse(volume);
            if (replica.isPresent() || !exported.isEmpty()) {
                Set<String> deleted = new SnapshotIndex(host.store().view().catalog()).deleted(volume);
                // A copy that ends meanwhile is then in one of the two.
                Set<String> incoming = replica.stream()
                        .flatMap(it -> it.incoming().stream())
                        .map(Nonce::toString)
                        .collect(Collectors.toSet());
                holdings.put(
                        volume.id(),
                        new Holdings(
                                replica.map(SnapshotService::usedBytes).orElse(null),
                                incoming,
                                exported,
                                deleted,
                                replica.filter(it -> it.isReclaiming(deleted)).isPresent(),
                                replica.flatMap(ReplicaSnapshots::error).orElse(null),
                                replica.map(SnapshotService::lostBytes).orElse(Map.of()),
                                replica.stream()
                                        .flatMap(it -> it.doubted().stream())
                                        .map(Nonce::toString)
                                        .collect(Collectors.toSet())));
            }
        }
        return holdings;
    }

    private static Map<String, Long> usedBytes(ReplicaSnapshots replica) {
        return replica.list().stream()
                .collect(Collectors.toMap(it -> it.id().toString(), ReplicaSnapshots.Held::usedBytes, Long::sum));
    }

    private static Map<String, Long> lostBytes(ReplicaSnapshots replica) {
        return replica.list().stream()
                .filter(it -> it.lostBytes() > 0)
                .collect(Collectors.toMap(it -> it.id().toString(), ReplicaSnapshots.Held::lostBytes));
    }

    /// Takes snapshots of volumes at one instant, and returns when they are durable.
    public SnapshotGroup create(List<String> volumes, String name, Snapshot.Owner owner)
            throws IOException, InterruptedException {
        return create(volumes, name, owner, false);
    }

    /// Takes snapshots of volumes at one instant, with their file systems frozen if `quiesce` is set. A schedule
    /// continues while its volume is not mounted, but the operator's request is then rejected.
    SnapshotGroup create(List<String> volumes, String name, Snapshot.Owner owner, boolean quiesce)
            throws IOException, InterruptedException {
        return new GroupCreation(
                        host,
                        cleaner,
                        volumes,
                        name,
                        owner,
                        null,
                        () -> quiesce
                                ? MountFreeze.begin(host.local().peers(), volumes, owner == Snapshot.Owner.USER)
                                : null)
                .run();
    }

    /// Takes snapshots of all volumes of a guest at one instant, with its definition.
    ///
    /// @param quiesce whether to freeze the file systems if the guest is running
    public SnapshotGroup createOfGuest(String guest, String name, Snapshot.Owner owner, boolean quiesce)
            throws IOException, InterruptedException {
        ClusterView view = host.store().refresh();
        Take request = new Take(guest, name, owner, quiesce);
        GuestStatus status = guests.status(view, guest);
        // Only the guest's host can freeze it, and has its latest firmware state.
        if (status.isStopped()
                || status.host().equals(host.name())
                || !view.isOnline(status.host())
                || Feature.SNAPSHOTS.obstacle(view).isPresent()) {
            return takeHere(view, request);
        }
        SnapshotGroup group = host.call(status.host(), SnapshotCalls.TAKE, request);
        ClusterView _ = host.store().refresh();
        return group;
    }

    /// Takes the snapshot for a scheduled run on a volume or a guest.
    public SnapshotGroup create(Schedule schedule, Target subject, String name, Snapshot.Owner owner)
            throws IOException, InterruptedException {
        return subject.type() == Target.Type.GUEST
                ? createOfGuest(subject.name(), name, owner, schedule.settings().containsKey(Schedule.QUIESCE))
                : create(
                        List.of(subject.name()),
                        name,
                        owner,
                        schedule.settings().containsKey(Schedule.QUIESCE));
    }

    private SnapshotGroup takeHere(ClusterView view, Take request) throws IOException, InterruptedException {
        Feature.SNAPSHOTS.require(view);
        GuestStatus status = guests.status(view, request.guest());

        boolean runsHere = status.isRunning() && status.host().equals(host.name());
        if (runsHere) {
            guests.sync(request.guest());
        }
        Definition definition = guests.definition(host.store().view(), request.guest());
        guests.stored().requireNoLocalDisks(host.store().view(), request.guest());
        return new GroupCreation(
                        host,
                        cleaner,
                        List.copyOf(definition.volumes()),
                        request.name(),
                        request.owner(),
                        definition,
                        () -> {
                            if (request.quiesce() && !runsHere && !status.isStopped()) {
                                throw new IOException(
                                        "the guest is %s on %s, and cannot be frozen; try again, or omit --quiesce"
                                                .formatted(status.state(), status.host()));
                            }
                            return request.quiesce() && runsHere ? guests.freeze(definition) : null;
                        })
                .run();
    }

    /// Deletes all of these snapshots or none. Those that are already deleted are ignored.
    ///
    /// @throws IOException if one is pinned; the message names the holder
    public void delete(List<Snapshot> snapshots) throws IOException, InterruptedException {
        ClusterView _ = host.store().update(view -> {
            SnapshotIndex index = new SnapshotIndex(view.catalog());
            List<Snapshot> present = snapshots.stream()
                    .filter(it -> index.volumeOf(it).isPresent())
                    .toList();
            SnapshotIndex.requireUnpinned(view, present);
            CatalogEdit edit = new CatalogEdit();
            present.forEach(
                    it -> edit.delete(SnapshotIndex.COMPLETE + it.key()).put(SnapshotIndex.DELETED + it.key(), "{}"));
            return edit;
        });
    }

    /// Pins snapshots until the result is closed, or this host's service or lease ends.
    ///
    /// @param holder see [Pin#holder]
    /// @throws IOException if one has been deleted
    public Hold hold(List<Snapshot> snapshots, String holder) throws IOException, InterruptedException {
        return hold(snapshots, new Pin(holder, null, host.name()));
    }

    /// Pins snapshots until the result is closed, but lets the operator delete them or their volumes.
    public Hold holdWeakly(List<Snapshot> snapshots, String holder) throws IOException, InterruptedException {
        return hold(snapshots, new Pin(holder, null, host.name(), true));
    }

    private Hold hold(List<Snapshot> snapshots, Pin pin) throws IOException, InterruptedException {
        String id = Names.randomId();
        cleaner.begin(id);
        try {
            // A pin without a lease would have no effect.
            boolean _ = host.store().await(it -> it.isOnline(host.name()), LEASE_TIMEOUT);
            ClusterView _ = host.store().update(view -> {
                CatalogEdit edit = new CatalogEdit();
                for (Snapshot snapshot : snapshots) {
                    edit = new SnapshotIndex(view.catalog()).pin(edit, snapshot, id, pin);
                }
                return edit;
            });
            return () -> cleaner.end(id);
        } catch (IOException | InterruptedException | RuntimeException e) {
            cleaner.end(id);
            throw e;
        }
    }

    /// Returns a snapshot as a read-only device with extents, which the caller closes. It does not block.
    ///
    /// The device reads this host's copy if there is one, and otherwise that of any other host. If that copy is
    /// lost, it continues with another. A request fails if there has been none for 30 s; later requests try
    /// again.
    public BlockDevice open(Snapshot snapshot) {
        return new SnapshotReader(host, snapshot, true);
    }

    /// Reports ranges that include every byte in which two snapshots of a volume differ, within the newer one's
    /// size.
    public void changes(Snapshot older, Snapshot newer, RangeConsumer ranges) throws IOException, InterruptedException {
        new ChangedRanges(host, older, newer).report(ranges);
    }

    @Override
    public void close() {
        cleaner.close();
        local.close();
        reverts.close();
    }
}
