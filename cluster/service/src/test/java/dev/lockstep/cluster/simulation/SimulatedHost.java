package dev.lockstep.cluster.simulation;

import dev.lockstep.cluster.ClusterCalls;
import dev.lockstep.cluster.ClusterClient;
import dev.lockstep.cluster.call.Connection;
import dev.lockstep.cluster.call.Network;
import dev.lockstep.cluster.catalog.Catalog;
import dev.lockstep.cluster.host.ClusterSetup;
import dev.lockstep.cluster.host.HostConfig;
import dev.lockstep.cluster.pool.Storage;
import dev.lockstep.cluster.service.ClusterService;
import dev.lockstep.cluster.service.Environment;
import dev.lockstep.cluster.simulation.libvirt.FakeLibvirt;
import dev.lockstep.colo.arbiter.EtcdClient;
import dev.lockstep.colo.node.Nodes;
import dev.lockstep.colo.volume.ServedVolume;
import dev.lockstep.nbd.Address;
import dev.lockstep.qmp.QmpServer;
import dev.lockstep.runtime.Notifier;
import java.io.IOException;
import java.net.ConnectException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.TreeMap;
import java.util.function.BooleanSupplier;
import org.jspecify.annotations.Nullable;

/// A machine with a pool and libvirt, on which the real [ClusterService] runs.
public final class SimulatedHost {
    private static final Duration STOP_WAIT = Duration.ofSeconds(20);

    private final Site site;
    private final String name;
    private final Path directory;
    private final SimulatedPool pool;
    private final Map<Path, SimulatedPool> drives = new TreeMap<>();
    private final Notifier changed = new Notifier();
    private @Nullable SimulatedProcess process;

    /// The monitor of the running process, once it listens.
    private @Nullable QmpServer monitor;

    /// Null until its start has returned.
    private @Nullable ClusterService service;

    private final SimulatedMounts mounts = new SimulatedMounts(this);
    private boolean powered = true;

    private final SimulatedAddresses addresses;

    /// Where [#monitor] listens.
    private @Nullable Address monitorAddress;

    SimulatedHost(Site site, String name, Path directory) throws IOException {
        this.site = site;
        this.name = name;
        this.directory = directory;
        addresses = new SimulatedAddresses(site, this, directory);

        pool = new SimulatedPool(site, name, directory);
        drives.put(directory, pool);
        pool.initialize();
    }

    public String name() {
        return name;
    }

    public Network network() {
        return new SimulatedNetwork(site, this);
    }

    public SimulatedAddresses addresses() {
        return addresses;
    }

    public SimulatedMounts mounts() {
        return mounts;
    }

    public FakeLibvirt libvirt() {
        return site.hypervisors().on(name);
    }

    /// Powers the machine on, and starts or continues its service. It does not block.
    public void start() {
        if (!powered) {
            powered = true;
            site.topology().setOn(name, true);
            libvirt().powerOn();
        }
        if (process != null) {
            process.setSuspended(false);
            return;
        }
        Simulator.current().log("starting " + name);
        SimulatedProcess started = Simulator.current().process(name);
        process = started;
        started.onKill(() -> {
            process = null;
            monitor = null;
            service = null;
            changed.signal();
        });
        started.start("main", () -> serve(started));
    }

    private void serve(SimulatedProcess own) throws IOException, InterruptedException {
        HostConfig config = site.configure(name, directory);
        EtcdClient etcd = site.etcd().client(name, config.etcd().members());
        Nodes nodes = site.nodes().start(config, etcd);
        ClusterService running =
                ClusterService.start(config, new Environment(storage(), etcd, nodes, network(), libvirt(), mounts, 1));
        monitor = nodes.monitor();
        monitorAddress = config.monitor();
        service = running;
        changed.signal();
        running.awaitShutdown();
        running.stop(STOP_WAIT);
        own.kill();
    }

    /// Prepares the drives as `cluster init` and `cluster join` do.
    public void prepare(boolean isMember) throws IOException, InterruptedException {
        ClusterSetup.prepare(site.configure(name, directory), storage(), isMember);
    }

    public Path driveList() {
        return Path.of(directory + ".drives");
    }

    /// Waits until the service has started, or its process has ended.
    public void awaitStart() throws InterruptedException {
        boolean _ = changed.await(() -> service != null || process == null, Duration.ofMinutes(1));
    }

    /// Kills the service with SIGKILL. The guests keep running.
    public void kill() {
        if (process != null) {
            Simulator.current().log("killing " + name);
            process.kill();
        }
    }

    /// Stops the service with SIGSTOP, until [#start].
    public void suspend() {
        if (process != null) {
            Simulator.current().log("suspending " + name);
            process.setSuspended(true);
        }
    }

    public void powerOff() {
        if (powered) {
            Simulator.current().log("powering off " + name);
            powered = false;
            site.topology().setOn(name, false);
            libvirt().powerOff();
            mounts.powerOff();
            kill();
        }
    }

    /// Stops the service as systemd does, with SIGTERM and after a time-out with SIGKILL.
    public void stop() throws InterruptedException {
        SimulatedProcess own = process;
        ClusterService running = service;
        if (own != null && running != null) {
            Simulator.current().log("stopping " + name);
            own.start("signal", () -> {
                try {
                    running.stop(STOP_WAIT);
                } catch (IOException e) {
                    Simulator.current().log("the stop has failed: " + e.getMessage());
                }
                own.kill();
            });
            boolean _ = changed.await(() -> !own.isAlive(), Duration.ofSeconds(90));
            own.kill();
        }
    }

    /// Shuts the machine down in systemd's order: the migrations, the other guests, the service, the power.
    public void shutDown(Duration migrationTimeout) throws InterruptedException {
        Simulator.current().log("shutting down " + name);
        libvirt().beginShutdown();
        try (ClusterClient client = client()) {
            var _ = client.call(
                    ClusterCalls.DEPART.within(migrationTimeout.plusMinutes(1)),
                    new ClusterCalls.Depart(migrationTimeout.toSeconds()));
        } catch (IOException e) {
            Simulator.current().log("the migrations have failed: " + e.getMessage());
        }
        libvirt().shutDownGuests();
        stop();
        powerOff();
    }

    /// Whether the service has started, and is not suspended.
    public boolean isServing() {
        return service != null && !isSuspended();
    }

    /// Returns a condition that holds for as long as the present process of the service exists.
    public BooleanSupplier sameProcess() {
        SimulatedProcess present = process;
        return () -> present != null && present.isAlive();
    }

    boolean isSuspended() {
        return process != null && !process.isRunning();
    }

    /// Whether the machine refuses connections to the monitor.
    boolean refuses() {
        return powered && monitor == null;
    }

    Storage storage() {
        return new Storage(
                (path, id) -> drives.getOrDefault(path, new SimulatedPool(site, name, path))
                        .open(id),
                driveList());
    }

    /// Returns the catalog that the service has; an empty one if it does not run.
    public Catalog catalog() {
        return service == null ? Catalog.EMPTY : service.store().view().catalog();
    }

    /// Returns a volume as this host's clients use it; empty if the service does not serve it.
    public Optional<ServedVolume> served(String volume) {
        return Optional.ofNullable(service).flatMap(it -> it.nodes().served(volume));
    }

    /// Accepts a connection to the monitor from a machine, without a check of its key.
    public Connection accept(String client) throws ConnectException {
        if (process == null || monitor == null) {
            throw new ConnectException("cannot connect to %s: Connection refused".formatted(name));
        }
        return new SimulatedConnection(site, client, name, process, monitor);
    }

    /// Accepts a connection at one of the machine's addresses.
    Connection accept(String client, Address address) throws ConnectException {
        return address.equals(monitorAddress) && monitor != null ? accept(client) : addresses.accept(address);
    }

    /// Connects to the control socket, from the calling process.
    public ClusterClient client() throws IOException {
        return new ClusterClient(accept(name));
    }

    public SimulatedPool.Condition disk() {
        return pool.condition();
    }

    /// Sets the space that other files take in the pool, which has 64 MiB.
    public void occupy(long bytes) {
        pool.setOtherBytes(bytes);
    }

    public void setDisk(SimulatedPool.Condition next) {
        pool.setCondition(next);
    }

    /// Returns the machine's drives, whether or not the service uses them. The first is that of `--pool`.
    public List<SimulatedPool> drives() {
        return List.copyOf(drives.values());
    }

    /// Mounts a further, empty drive.
    public SimulatedPool plugDrive() throws IOException {
        SimulatedPool drive =
                new SimulatedPool(site, name, Files.createDirectory(Path.of(directory + "-" + drives.size())));
        drives.put(drive.path(), drive);
        return drive;
    }

    /// Boots the machine with an empty mount point in place of a drive.
    public void bootWithout(SimulatedPool drive) throws IOException {
        powerOff();
        drive.unmount();
        start();
    }

    /// Boots the machine with two drives at each other's mount points.
    public void bootSwapped(SimulatedPool one, SimulatedPool other) throws IOException {
        powerOff();
        one.unmount();
        other.unmount();
        one.mountInstead(other);
        other.mountInstead(one);
        start();
    }

    /// Makes all drives work at their own mount points.
    public void repairDrives() {
        Simulator.current().log("repairing the drives of " + name);
        for (SimulatedPool drive : drives()) {
            drive.mount();
            drive.setOtherBytes(0);
            drive.setCondition(SimulatedPool.Condition.WORKING);
        }
    }

    /// Kills the service, and gives the host an empty pool.
    public void replaceDisk() throws IOException {
        kill();
        Simulator.current().log("replacing the disk of " + name);
        for (SimulatedPool drive : drives()) {
            drive.replace();
        }
        Files.deleteIfExists(driveList());
        pool.initialize();
    }
}
