package dev.lockstep.cluster.service;

import dev.lockstep.cluster.ClusterClient;
import dev.lockstep.cluster.backup.BackupService;
import dev.lockstep.cluster.catalog.Catalog;
import dev.lockstep.cluster.catalog.CatalogStore;
import dev.lockstep.cluster.catalog.ClusterSettings;
import dev.lockstep.cluster.catalog.VolumeRecord;
import dev.lockstep.cluster.claim.ClaimCommands;
import dev.lockstep.cluster.claim.ClaimService;
import dev.lockstep.cluster.claim.MountFreeze;
import dev.lockstep.cluster.etcd.EtcdMembers;
import dev.lockstep.cluster.event.CommandEvents;
import dev.lockstep.cluster.guest.agent.GuestHost;
import dev.lockstep.cluster.guest.agent.GuestService;
import dev.lockstep.cluster.guest.libvirt.Libvirt;
import dev.lockstep.cluster.guest.snapshot.GuestDependent;
import dev.lockstep.cluster.guest.snapshot.GuestSnapshots;
import dev.lockstep.cluster.host.DriveCommands;
import dev.lockstep.cluster.host.HostConfig;
import dev.lockstep.cluster.host.IoSampler;
import dev.lockstep.cluster.host.LocalHost;
import dev.lockstep.cluster.host.ReplicaSpace;
import dev.lockstep.cluster.host.SpaceMeter;
import dev.lockstep.cluster.keys.KeyRotation;
import dev.lockstep.cluster.keys.LocalKeys;
import dev.lockstep.cluster.keys.VolumeKeys;
import dev.lockstep.cluster.schedule.ScheduleDependent;
import dev.lockstep.cluster.schedule.Scheduler;
import dev.lockstep.cluster.schedule.SnapshotSchedules;
import dev.lockstep.cluster.snapshot.Inventory;
import dev.lockstep.cluster.snapshot.SnapshotDependent;
import dev.lockstep.cluster.snapshot.SnapshotHost;
import dev.lockstep.cluster.snapshot.SnapshotService;
import dev.lockstep.cluster.snapshot.clone.CloneCommands;
import dev.lockstep.cluster.snapshot.clone.LocalClones;
import dev.lockstep.cluster.snapshot.record.Copies;
import dev.lockstep.cluster.snapshot.record.SnapshotIndex;
import dev.lockstep.cluster.status.ActivityCommands;
import dev.lockstep.cluster.status.StatusBuilder;
import dev.lockstep.cluster.volume.LocalFence;
import dev.lockstep.cluster.volume.VolumeCommands;
import dev.lockstep.cluster.volume.VolumeCreation;
import dev.lockstep.cluster.volume.VolumeDeletion;
import dev.lockstep.cluster.volume.VolumeDependent;
import dev.lockstep.cluster.volume.VolumeFence;
import dev.lockstep.cluster.volume.VolumeObserver;
import dev.lockstep.cluster.volume.planning.DriveRequests;
import dev.lockstep.cluster.volume.planning.Planning;
import dev.lockstep.cluster.volume.planning.Rebalancer;
import dev.lockstep.cluster.volume.replica.DriveMirror;
import dev.lockstep.cluster.volume.replica.RecoveryCommands;
import dev.lockstep.cluster.volume.replica.ReplicaDeletion;
import dev.lockstep.cluster.volume.replica.ReplicaHooks;
import dev.lockstep.cluster.volume.replica.ReserveCommands;
import dev.lockstep.cluster.volume.replica.VolumeWorker;
import dev.lockstep.cluster.volume.replica.VolumeWorkers;
import dev.lockstep.cluster.volume.scrub.Scrubber;
import dev.lockstep.cluster.volume.scrub.VerifyCommands;
import dev.lockstep.colo.node.Nodes;
import dev.lockstep.control.command.Command;
import dev.lockstep.nbd.Address;
import dev.lockstep.qmp.BuildVersion;
import dev.lockstep.qmp.QmpServer;
import dev.lockstep.runtime.Loop;
import dev.lockstep.runtime.Time;
import java.io.IOException;
import java.time.Duration;
import java.util.List;
import java.util.Objects;
import java.util.Optional;
import java.util.concurrent.CopyOnWriteArrayList;

/// The service of one host. It serves every volume of the cluster, runs this host's replicas, and accepts the commands
/// of a [ClusterClient]. Thread-safe.
///
/// It starts without etcd, from the catalog in its pool. Once etcd responds, a new host joins the cluster or founds it.
public final class ClusterService implements AutoCloseable {
    /// How long a start waits for the pool, and then for etcd. After that it serves the catalog that it has, which may
    /// have deleted volumes.
    private static final Duration CATALOG_TIMEOUT = Duration.ofSeconds(3);

    private final LocalHost host;
    private final Nodes nodes;
    private final QmpServer control = new QmpServer(BuildVersion.qmpVersion(), Time::now);
    private final Planning planning;
    private final Rebalancer rebalancer;
    private final LocalClones clones;
    private final IoSampler sampler;
    private final VolumeWorkers workers;
    private final VolumeCreation creation;
    private final Scrubber scrubber;
    private final GuestService guests;
    private final ClaimService claims;
    private final StopGate stopGate;
    private final ClusterShutdown shutdown;
    private final Scheduler scheduler;
    private final SnapshotService snapshots;
    private final GuestSnapshots guestSnapshots;
    private final SnapshotSchedules snapshotSchedules;
    private final BackupService backups;
    private final LocalKeys keys;
    private final VolumeKeys volumeKeys;
    private final List<Loop> loops = new CopyOnWriteArrayList<>();

    private ClusterService(HostConfig config, Environment environment) {
        nodes = environment.nodes();
        host = new LocalHost(
                config,
                environment.storage(),
                environment.etcd(),
                nodes,
                environment.network(),
                CatalogMigration::edit);
        keys = new LocalKeys(host);
        volumeKeys = new VolumeKeys(host);
        planning = new Planning(host);
        rebalancer = new Rebalancer(host, (view, reports, volume) -> new Copies(view, reports).allowsMove(volume));
        clones = new LocalClones(host, snapshot -> snapshots().open(snapshot));
        sampler = new IoSampler(() -> ActivityCommands.counters(nodes), Time::nanos);
        scrubber = new Scrubber(host);
        VolumeFence fence = new LocalFence(config.name(), nodes, host.store(), client());
        claims = new ClaimService(host, fence, environment.mounts());
        guests = new GuestService(
                new GuestHost(config.name(), config.export(), fence, host.peers(), environment.libvirt()),
                host.store());
        ReplicaHooks hooks = new ReplicaHooks(
                clones, Copies::objection, SnapshotIndex::fullNames, volumeKeys, guests::superviseVolume);
        workers = new VolumeWorkers(
                host,
                sampler,
                environment.processors(),
                clones,
                (name, starts) -> new VolumeWorker(name, host, starts, scrubber, planning::lost, hooks));
        creation = new VolumeCreation(host);
        stopGate = new StopGate(host);
        shutdown = new ClusterShutdown(host, workers);
        scheduler = new Scheduler(
                config.name(), host.store(), guests::definitions, SnapshotService::construction, host.events()::record);
        SnapshotHost snapshotHost = new SnapshotHost(host, nodes, host.peers());
        snapshots = new SnapshotService(
                snapshotHost, volumeKeys, (volumes, required) -> MountFreeze.begin(host.peers(), volumes, required));
        guestSnapshots = new GuestSnapshots(snapshotHost, snapshots, guests);
        snapshotSchedules = new SnapshotSchedules(snapshotHost, snapshots, guestSnapshots, scheduler);
        snapshotSchedules.register();
        nodes.setReservations(name -> reservation(host.view().catalog(), name));
        backups = new BackupService(snapshotHost, snapshots, snapshotSchedules, scheduler);
    }

    /// Starts the service, and returns when it listens.
    ///
    /// @throws IOException if an address cannot be bound, credentials cannot be read, or an online host is too old
    /// @throws IllegalArgumentException if the configuration is invalid
    public static ClusterService start(HostConfig config) throws IOException, InterruptedException {
        Libvirt libvirt = Libvirt.system(config.toRecord(), config.tls());
        ClusterSettings _ = config.toSettings();
        return start(config, Environment.open(config, libvirt));
    }

    /// Starts the service in an environment, which it closes also if that fails.
    public static ClusterService start(HostConfig config, Environment environment)
            throws IOException, InterruptedException {
        ClusterService service = new ClusterService(config, environment);
        try {
            service.run();
            return service;
        } catch (IOException | InterruptedException | RuntimeException e) {
            service.close();
            throw e;
        }
    }

    private void run() throws IOException, InterruptedException {
        EtcdMembers etcd = new EtcdMembers(host);
        register(new StatusCommands(host, etcd, planning, workers, guests, snapshots, scheduler, keys, volumeKeys)
                .commands());
        register(new HostCommands(host, etcd, guests.evacuation()).commands());
        register(new AddressCommands(host, etcd, guests).commands());
        register(new CatalogCommands(host).commands());
        DriveCommands drives = new DriveCommands(host);
        register(drives.commands());
        register(workers.commands());
        register(keys.commands());
        register(volumeKeys.commands());
        register(new KeyRotation(host, keys).commands());
        register(guests.commands());
        register(claims.commands());
        register(new ClaimCommands(host, SnapshotService::obstacleToClaim).commands());
        register(snapshots.commands(guestSnapshots));
        register(List.of(guestSnapshots.command(), snapshotSchedules.command()));
        register(scheduler.commands());
        register(backups.commands());
        register(List.of(stopGate.command(), stopGate.departure(guests)));
        register(new ActivityCommands(host, sampler).commands());
        register(shutdown.commands());
        register(new HostEvents(host).commands());
        register(ReplicaSpace.commands(host));
        register(new SpaceCommands(host).commands());
        register(List.of(ReplicaDeletion.command(host), DriveMirror.command(host)));
        registerVolumeCommands();
        register(new ReserveCommands(host, workers).commands());
        Address socket = host.config().control();
        if (socket != null) {
            Address _ = control.listen(socket);
        }
        volumeKeys.load();
        host.start(CATALOG_TIMEOUT);
        workers.start();
        sampler.start();
        keys.start();
        follow("volume keys", volumeKeys);
        follow("etcd address", etcd::renumber);
        follow("planner", planning);
        follow("rebalancing", rebalancer);
        follow("drive requests", new DriveRequests(host));
        creation.start();
        follow("clones", clones::releaseSources);
        follow("drives", drives);
        follow("scrub", scrubber);
        follow("repairs", host.repairs());
        guests.start();
        claims.start();
        shutdown.start();
        snapshots.start();
        guestSnapshots.start();
        backups.start();
        scheduler.start();
    }

    /// Connects the commands on volumes with the reports and the objections of the upper layers.
    private void registerVolumeCommands() {
        Address export = host.config().export();
        VolumeObserver observer = new VolumeObserver(
                host,
                (view, reports, volume) -> new StatusBuilder(
                                view, reports, export, SpaceMeter.forStatus(host, reports::containsKey))
                        .volume(volume));
        GuestDependent ofGuests = new GuestDependent(guests, export);
        List<VolumeDependent> dependents = List.of(ofGuests, new SnapshotDependent(), new ScheduleDependent());
        register(new VolumeCommands(host, creation, observer, dependents).commands());
        VolumeDeletion deletion = new VolumeDeletion(host, creation, observer, dependents);
        register(List.of(deletion.command(), Inventory.command(host)));
        register(new GuestDeletion(host, deletion, guests, ofGuests, snapshots).commands());
        register(new VerifyCommands(host, scrubber, observer).commands());
        CloneCommands cloning = new CloneCommands(host, creation, clones);
        register(cloning.commands());
        register(List.of(new GuestCloning(host, creation, cloning, guests).command()));
        register(new RecoveryCommands(host, workers, observer.statuses(), guests::recordHistory).commands());
    }

    /// Returns why this host refuses ordinary clients of a volume; empty if it admits them.
    private Optional<String> reservation(Catalog catalog, String name) {
        VolumeRecord volume = catalog.volumes().get(name);
        return volume != null && volume.isReadOnly()
                ? Optional.ofNullable(volume.origin()).map(_ -> "the volume %s is still being created".formatted(name))
                : new SnapshotIndex(catalog)
                        .refusal(name)
                        .or(() -> ClaimService.reservation(catalog, name, host.name()));
    }

    /// Starts a loop that each change of the view wakes. A stop does not wait for its current step.
    private void follow(String name, Loop.Step step) {
        Loop loop = new Loop(name, step);
        loops.add(loop);
        store().onChange(loop::wake);
        loop.start();
    }

    /// Waits until this host has joined and holds its lease.
    ///
    /// @throws IOException with the cause, if that does not happen in time
    public void awaitRegistered(Duration timeout) throws IOException, InterruptedException {
        if (!store().await(host::isRegistered, timeout)) {
            throw new IOException(Objects.toString(host.fault(store().view()), "this host has no lease in etcd"));
        }
    }

    /// Waits a limited time until a new host has joined, unless etcd is unavailable.
    public void awaitJoining() throws InterruptedException {
        if (store().isConnected()) {
            host.awaitJoining();
        }
    }

    /// Returns a client that calls this service directly.
    public ClusterClient client() {
        return new ClusterClient(host.peers().local());
    }

    /// Adds commands to the host's monitor and to its control socket.
    private void register(List<Command<?>> commands) {
        for (Command<?> plain : commands) {
            Command<?> command = CommandEvents.recorded(plain, host.name(), host.events()::record);
            command.register(nodes.monitor());
            command.register(control);
        }
    }

    public SnapshotService snapshots() {
        return snapshots;
    }

    public CatalogStore store() {
        return host.store();
    }

    public Nodes nodes() {
        return nodes;
    }

    private void stopDeciding() {
        control.close();
        keys.close();
        scheduler.close();
        backups.close();
        snapshots.close();
        guestSnapshots.close();
        guests.close();
        claims.close();
        shutdown.close();
        loops.forEach(Loop::stop);
        creation.close();
        sampler.close();
        workers.stop();
    }

    /// Stops as if the process had been killed: nothing is handed over, and the lease expires by itself.
    public void crash() {
        stopDeciding();
        host.crash();
        clones.stopAll();
        nodes.crash();
        clones.close();
        workers.close();
    }

    /// Waits until `cluster shutdown` has stopped this host's volumes, and the process should end.
    public void awaitShutdown() throws InterruptedException {
        shutdown.awaitExit();
    }

    /// Stops like [#close], with regard for guests. It first keeps serving while a guest on another host cannot
    /// write without this host, and then records that this host's guests wait for the service.
    ///
    /// @param waitMax how long it keeps serving at most
    public void stop(Duration waitMax) throws IOException {
        try {
            if (!shutdown.isExiting()) {
                stopGate.await(waitMax, () -> guests.status(store().view()));
                guests.close();
                guests.leaveGuestsRunning();
            }
        } catch (InterruptedException _) {
            Thread.currentThread().interrupt();
        } finally {
            close();
        }
    }

    /// Hands the primaries over to other hosts, and stops.
    @Override
    public void close() throws IOException {
        try (host;
                workers;
                clones;
                nodes) {
            stopDeciding();
            clones.stopAll();
        }
    }
}
