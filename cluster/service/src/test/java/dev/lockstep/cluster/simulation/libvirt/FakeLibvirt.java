package dev.lockstep.cluster.simulation.libvirt;

import static dev.lockstep.cluster.simulation.libvirt.FakeDaemon.require;

import dev.lockstep.cluster.catalog.HostRecord;
import dev.lockstep.cluster.guest.libvirt.Instance;
import dev.lockstep.cluster.guest.libvirt.Libvirt;
import dev.lockstep.cluster.guest.libvirt.NbdDisk;
import dev.lockstep.cluster.simulation.SimulatedProcess;
import dev.lockstep.cluster.simulation.Simulator;
import dev.lockstep.cluster.snapshot.Frozen;
import dev.lockstep.io.Verb;
import dev.lockstep.nbd.Address;
import dev.lockstep.runtime.Task;
import dev.lockstep.runtime.Time;
import java.io.Closeable;
import java.io.IOException;
import java.io.InterruptedIOException;
import java.nio.file.Path;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import java.util.TreeMap;
import java.util.function.Consumer;
import java.util.function.UnaryOperator;
import java.util.stream.Collectors;
import org.jspecify.annotations.Nullable;

/// The libvirt of a simulated machine, which outlives the host's service. Definitions, firmware files and saved memory
/// also survive a power failure.
///
/// The methods of [Libvirt] take time and pass through the helper. The other public ones are what an administrator does
/// with `virsh`, or faults of the machine.
public final class FakeLibvirt implements Libvirt {
    private static final Duration START_TIMEOUT = Duration.ofMinutes(5);
    private static final Duration MIGRATION_TIMEOUT = Duration.ofHours(1);

    final FakeDaemon daemon;
    private final Map<String, String> kept = new TreeMap<>();
    private FakeMigration.@Nullable Receiver receiver;
    private boolean available = true;
    private boolean failsNvramSwitch;

    /// Whether [#markStored] fails.
    boolean hasFullDisk;

    private boolean departing;
    private boolean stopping;

    FakeLibvirt(Hypervisors site, String machine) {
        daemon = new FakeDaemon(site, machine);
    }

    /// Ends libvirt and all guests at once. It does not block.
    public void powerOff() {
        daemon.powerOff();
    }

    public void powerOn() {
        if (!daemon.process.isAlive()) {
            daemon.process = Simulator.current().process(daemon.process.name());
            departing = false;
            stopping = false;
        }
    }

    /// Begins the machine's shutdown. From now on the helper starts and receives no guest.
    public void beginShutdown() {
        departing = true;
    }

    /// Does what systemd does before it stops the service and calls [#powerOff]: it shuts the guests down, and waits
    /// a limited time for them. From now on the helper serves only firmware state.
    public void shutDownGuests() throws InterruptedException {
        stopping = true;
        daemon.instances()
                .filter(it -> !daemon.domain(it.uuid()).migrating)
                .toList()
                .forEach(FakeInstance::shutDown);
        boolean _ = daemon.changed.await(() -> daemon.instances().findAny().isEmpty(), Duration.ofMinutes(5));
    }

    /// Sets whether the helper answers. The guests keep running without it.
    public void setAvailable(boolean answers) {
        available = answers;
        daemon.changed.signal();
    }

    /// Sets whether the machine lacks something that a domain may need, such as `file /opt/local.iso`.
    public void setLacking(String need, boolean lacks) {
        boolean _ = lacks ? daemon.lacking.add(need) : daemon.lacking.remove(need);
    }

    /// Sets the memory for guests, which is 16 GiB at first.
    public void setMemory(long bytes) {
        daemon.memoryBytes = bytes;
    }

    /// Sets the further memory that is reserved in huge pages of the default size.
    public void setHugePages(long bytes) {
        daemon.hugeBytes = bytes;
    }

    /// Sets the machine types of QEMU, which are `pc` and `q35` at first.
    public void setMachineTypes(String... types) {
        daemon.machineTypes = Set.of(types);
    }

    /// Installs or replaces a PCI device.
    public void setPciModel(String address, String model) {
        daemon.pciModels.put(address, model);
    }

    /// Returns how often [#dryRun] was called.
    public int dryRuns() {
        return daemon.dryRuns;
    }

    /// Sets whether QEMU fails to start here, also as the destination of a migration.
    public void setFailsStarts(boolean fails) {
        daemon.failsStarts = fails;
    }

    /// Sets whether migrations from this machine fail at their end.
    public void setFailsMigrations(boolean fails) {
        daemon.failsMigrations = fails;
    }

    /// Sets whether [#switchNvram] fails.
    public void setFailsNvramSwitch(boolean fails) {
        failsNvramSwitch = fails;
    }

    /// Sets how long a migration from this machine copies memory, which is 2 s at first.
    public void setMigrationTime(Duration time) {
        daemon.migrationTime = time;
    }

    /// Runs `virsh define`.
    public void define(String xml) throws IOException {
        daemon.define(xml);
    }

    /// Runs `virsh edit`.
    public void edit(String name, UnaryOperator<String> change) throws IOException {
        define(change.apply(daemon.named(name).xml()));
    }

    /// Runs `virsh start`.
    public FakeInstance start(String name) throws IOException, InterruptedException {
        String uuid = daemon.named(name).uuid();
        return Task.start("start", () -> Processes.run(daemon.process, () -> daemon.start(uuid)))
                .await(START_TIMEOUT, "virsh start timed out");
    }

    /// Returns the XML for a domain's next start; empty if libvirt does not know the domain.
    public Optional<String> definition(String name) {
        return daemon.definitions()
                .filter(it -> it.name().equals(name))
                .findFirst()
                .map(DomainText::xml);
    }

    @Override
    public String describe(String name) throws IOException {
        return request(() -> daemon.named(name).xml());
    }

    @Override
    public Inspection inspect(String uuid) throws IOException {
        return request(() -> {
            FakeDomain domain = daemon.domain(uuid);
            if (domain.next == null) {
                return new Inspection(domain.saved != null, "", "", false, "", domain.storedRevision);
            }
            DomainText live = domain.live();
            return new Inspection(
                    domain.saved != null,
                    domain.next.xml(),
                    live == null ? domain.next.xml() : live.xml().replaceFirst("<domain ", "<domain id='1' "),
                    domain.hasSnapshots,
                    domain.revision(),
                    domain.storedRevision);
        });
    }

    @Override
    public void markStored(String uuid, String revision) throws IOException {
        if (hasFullDisk) {
            throw new IOException("No space left on device");
        }
        command(() -> daemon.domain(uuid).storedRevision = revision);
    }

    @Override
    public List<String> keptDefinitions() {
        return List.copyOf(kept.keySet());
    }

    /// Deletes one of the [#keptDefinitions], and returns its XML; empty if there is no such file.
    public Optional<String> deleteKeptDefinition(String path) {
        return Optional.ofNullable(kept.remove(path));
    }

    @Override
    public void define(String uuid, String xml) throws IOException {
        command(() -> define(xml));
    }

    @Override
    public String undefine(String uuid, boolean deletesTpm) throws IOException {
        return request(() -> daemon.undefine(uuid, deletesTpm));
    }

    @Override
    public Map<String, String> domains() throws IOException {
        return request(() -> daemon.definitions().collect(Collectors.toMap(DomainText::name, DomainText::uuid)));
    }

    @Override
    public Instance state(String uuid) throws IOException {
        return request(() -> daemon.domain(uuid).state());
    }

    @Override
    public void run(Verb verb, String uuid) throws IOException {
        command(() -> {
            switch (verb) {
                case START -> {
                    requireTakesGuests();
                    FakeInstance _ = start(daemon.known(uuid).name());
                }
                case SHUTDOWN -> daemon.running(uuid).shutDown();
                case DESTROY -> daemon.destroy(uuid);
                case RESUME -> {
                    require(daemon.active(uuid).state().isPaused(), "domain is already running");
                    daemon.active(uuid).resume();
                }
                case ALLOW_REBOOT -> daemon.active(uuid).editLive(xml -> xml.replace(Domains.ENDS_AT_REBOOT, ""));
                case CANCEL_MIGRATION -> {
                    require(daemon.domain(uuid).migrating, "no job is active on the domain");
                    daemon.domain(uuid).migrating = false;
                }
                case UNGATE -> daemon.setGate(uuid, null);
                case FORGET -> daemon.forget(daemon.known(uuid).uuid());
                case KEEP_DEFINITION ->
                    kept.put(
                            "/%s.%s.xml".formatted(uuid, daemon.domain(uuid).revision()),
                            daemon.known(uuid).xml());
            }
            daemon.definitionChanged(uuid);
        });
    }

    @Override
    public byte[] readTpm(String uuid, String version) throws IOException {
        return firmwareRequest(() -> daemon.domain(uuid).tpm.clone());
    }

    @Override
    public void writeTpm(String uuid, String version, byte[] state) throws IOException {
        command(() -> {
            require(!daemon.domain(uuid).state().isActive(), "the domain is running");
            daemon.domain(uuid).tpm = state.clone();
            daemon.firmwareChanged(uuid);
        });
    }

    @Override
    public GatedTpm gateTpm(String uuid, String name, String version) throws IOException {
        return firmwareRequest(() -> {
            FakeTpmGate gate = new FakeTpmGate(daemon, daemon.domain(uuid), this::answers);
            daemon.setGate(uuid, gate);
            return gate;
        });
    }

    @Override
    public Set<String> gatedTpms() {
        return daemon.gated();
    }

    @Override
    public byte[] readNvram(String uuid, String path) throws IOException {
        return firmwareRequest(() -> {
            DomainText live = daemon.domain(uuid).live();
            return (live == null || live.nvramFile().equals(Optional.of(path))) && !daemon.replacedFiles.contains(path)
                    ? daemon.file(path).clone()
                    : new byte[0];
        });
    }

    @Override
    public void switchNvram(String uuid, String path, String volume, Path socket) throws IOException {
        boolean _ = firmwareRequest(() -> {
            FakeInstance instance = daemon.domain(uuid).instance;
            if (instance != null
                    && instance.definition().nvramFile().equals(Optional.of(path))
                    && !daemon.replacedFiles.contains(path)) {
                require(!failsNvramSwitch, "blockdev-add: Permission denied");
                instance.switchVariables(path, volume, socket);
            }
            return true;
        });
    }

    @Override
    public Map<String, String> probe(Set<String> resources) throws IOException {
        return request(() -> resources.stream()
                .filter(it -> !daemon.lacking.contains(it))
                .collect(Collectors.toMap(it -> it, _ -> "")));
    }

    @Override
    public String dryRun(String xml) throws IOException {
        daemon.dryRuns++;
        String error = request(() -> daemon.rejection(new DomainText(xml)));
        return error.isEmpty() ? "" : "error: " + error;
    }

    @Override
    public String pciModel(String address) {
        return daemon.pciModels.getOrDefault(address, "");
    }

    @Override
    public Changes follow(String uuid, String name) throws IOException {
        return firmwareRequest(() -> new FakeChanges(daemon, daemon.domain(uuid), this::answers));
    }

    @Override
    public void watch(Consumer<Map<String, Instance>> listener) throws IOException, InterruptedException {
        command(() -> {});
        while (answers()) {
            Map<String, Instance> reported = daemon.states();
            listener.accept(reported);
            boolean _ = daemon.changed.await(() -> !answers() || !reported.equals(daemon.states()), Time.UNLIMITED);
            Time.sleep(latency());
        }
        throw new IOException("libvirt has closed the connection");
    }

    @Override
    public Closeable receive(Expected expected) throws IOException {
        require(receiver == null || !receiver.process().isAlive(), "cannot listen for migrations: Address in use");
        receiver = new FakeMigration.Receiver(Simulator.current().running(), expected);
        return () -> receiver = null;
    }

    @Override
    public void migrate(String uuid, HostRecord destination, Path runDirectory)
            throws IOException, InterruptedException {
        FakeLibvirt other = daemon.site.on(destination.name());
        if (!daemon.site.topology.connects(daemon.machine, destination.name())) {
            Time.sleep(Duration.ofSeconds(10));
            throw new IOException("cannot connect to %s: timed out".formatted(destination.name()));
        }
        FakeMigration.Receiver tunnel = other.receiver;
        if (tunnel == null || !tunnel.process().isAlive()) {
            throw new IOException("cannot connect to %s: Connection refused".formatted(destination.name()));
        }
        SimulatedProcess sender = Simulator.current().running();
        boolean[] waits = {true};
        try {
            command(() -> {
                FakeMigration migration =
                        new FakeMigration(daemon.active(uuid), other, tunnel, () -> waits[0] && sender.isAlive());
                boolean _ = Task.start("migrate", () -> Processes.run(daemon.process, migration::run))
                        .await(MIGRATION_TIMEOUT, "virsh migrate timed out");
            });
        } finally {
            waits[0] = false;
        }
    }

    @Override
    public void touch(String uuid, NbdDisk disk) throws IOException {
        command(() -> {
            FakeInstance instance = daemon.active(uuid);
            FakeDisk device = attached(instance, disk);
            boolean _ = instance.execute(() -> {
                device.touch();
                return true;
            });
        });
    }

    @Override
    public void resize(String uuid, NbdDisk disk, long sizeBytes) throws IOException {
        command(() -> attached(daemon.active(uuid), disk).resize(sizeBytes));
    }

    private static FakeDisk attached(FakeInstance instance, NbdDisk disk) throws IOException {
        require(instance.disks().containsKey(disk.volume()), "the domain has no such disk");
        return instance.disk(disk.volume());
    }

    @Override
    public Frozen freeze(String uuid) throws IOException {
        FakeInstance instance = request(() -> daemon.running(uuid));
        require(instance.definition().hasAgent(), "QEMU guest agent is not configured");
        require(!instance.isFrozen(), "Command guest-fsfreeze-freeze has been disabled");
        return FakeFreeze.begin(instance);
    }

    @Override
    public Memory memory() {
        return new Memory(daemon.freeBytes(false), 0, Map.of(Memory.DEFAULT_HUGE_PAGE, daemon.freeBytes(true)));
    }

    @Override
    public boolean isRefused(Address address) {
        return daemon.site.refusals.test(daemon.machine, address);
    }

    private void command(Task.Action action) throws IOException {
        boolean _ = request(() -> {
            action.run();
            return true;
        });
    }

    private <T> T request(Task.Work<T> work) throws IOException {
        return firmwareRequest(() -> {
            requireAvailable();
            return work.run();
        });
    }

    /// Runs a request that the helper serves also while the host shuts down. The caller may be killed before or after
    /// its effect.
    private <T> T firmwareRequest(Task.Work<T> work) throws IOException {
        try {
            Time.sleep(latency());
            require(answers(), "cannot connect to /run/lockstep-guest.sock: No such file or directory");
            T result = work.run();
            Time.sleep(latency());
            return result;
        } catch (InterruptedException _) {
            Thread.currentThread().interrupt();
            throw new InterruptedIOException("the request to libvirt was interrupted");
        }
    }

    private static Duration latency() {
        return Duration.ofMillis(Simulator.current().random().nextInt(2, 40));
    }

    private boolean answers() {
        return available && daemon.process.isAlive();
    }

    void requireTakesGuests() throws IOException {
        requireAvailable();
        require(!departing, "this host is shutting down");
    }

    private void requireAvailable() throws IOException {
        require(answers() && !stopping, "this host is shutting down");
    }
}
