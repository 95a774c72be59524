package dev.lockstep.cluster.simulation.libvirt;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.cluster.guest.libvirt.Instance;
import dev.lockstep.cluster.simulation.SimulatedProcess;
import dev.lockstep.cluster.simulation.Simulator;
import dev.lockstep.cluster.simulation.libvirt.DomainText.Drive;
import dev.lockstep.nbd.Address;
import dev.lockstep.nbd.NbdUri;
import dev.lockstep.nbd.client.RemoteOptions;
import dev.lockstep.runtime.Notifier;
import dev.lockstep.runtime.Time;
import java.io.IOException;
import java.time.Duration;
import java.util.HashMap;
import java.util.LinkedHashMap;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import java.util.TreeMap;
import java.util.TreeSet;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;

/// The domains and the firmware files of one machine, behind its [FakeLibvirt].
final class FakeDaemon {
    final Hypervisors site;
    final String machine;

    /// Signalled after each change of a domain.
    final Notifier changed = new Notifier();

    final Set<String> lacking = new TreeSet<>();

    /// The files of UEFI variables that a volume has replaced, until they are written again.
    final Set<String> replacedFiles = new TreeSet<>();

    SimulatedProcess process;
    boolean failsStarts;
    boolean failsMigrations;
    Duration migrationTime = Duration.ofSeconds(2);
    long memoryBytes = 16L << 30;
    long hugeBytes;
    int dryRuns;
    Set<String> machineTypes = Set.of("pc", "q35");
    final Map<String, String> pciModels = new HashMap<>();

    private final Map<String, FakeDomain> domains = new TreeMap<>();
    private final Map<String, byte[]> files = new HashMap<>();

    FakeDaemon(Hypervisors site, String machine) {
        this.site = site;
        this.machine = machine;
        process = Simulator.current().process(machine + "-libvirt");
    }

    void powerOff() {
        for (FakeDomain domain : domains.values()) {
            Optional.ofNullable(domain.instance).ifPresent(FakeInstance::crash);
            domain.pending = null;
            domain.migrating = false;
            domain.ended = Instance.OFF;
            domain.gate = null;
        }
        process.kill();
        changed.signal();
    }

    void define(String xml) throws IOException {
        DomainText text = new DomainText(xml.strip());
        require(!text.name().isEmpty() && !text.uuid().isEmpty(), "Failed to define domain: XML error");
        requireOwnName(text);
        domain(text.uuid()).next = text;
        definitionChanged(text.uuid());
    }

    /// Boots a domain, or resumes its saved memory.
    FakeInstance start(String uuid) throws IOException, InterruptedException {
        FakeDomain domain = domain(uuid);
        FakeInstance saved = domain.saved;
        DomainText text = saved != null
                ? saved.definition().withNvramOf(known(uuid))
                : new DomainText(known(uuid).xml());
        Map<Drive, BlockDevice> connections = launch(text);
        domain.pending = null;
        if (saved != null && saved.equals(domain.saved)) {
            domain.saved = null;
            saved.enter(this, text, connections, Instance.RUNNING);
            return saved;
        }
        FakeInstance instance = new FakeInstance(this, text, connections);
        domain.instance = instance;
        definitionChanged(uuid);
        return instance;
    }

    /// Starts a QEMU without a guest, and returns its connections. The domain is then [FakeDomain#pending].
    ///
    /// @param text an object of this launch alone, whose identity tells this QEMU from a later one
    Map<Drive, BlockDevice> launch(DomainText text) throws IOException, InterruptedException {
        FakeDomain domain = domain(text.uuid());
        require(!domain.state().isActive(), "Domain is already active");
        requireOwnName(text);
        require(rejection(text).isEmpty(), rejection(text));
        for (String need : lacking) {
            require(!text.xml().contains(need.substring(need.indexOf(' ') + 1)), "cannot access the " + need);
        }
        require(
                !failsStarts && text.memoryBytes() <= freeBytes(text.hasHugePages()),
                "QEMU has exited during its start");
        domain.pending = text;
        domain.ended = Instance.OFF;
        definitionChanged(text.uuid());
        Map<Drive, BlockDevice> connections = new LinkedHashMap<>();
        try {
            Time.sleep(Duration.ofMillis(Simulator.current().random().nextInt(100, 600)));
            for (Drive drive : text.drives()) {
                connections.put(drive, open(drive));
            }
            require(isPending(text), "domain is not running");
            return connections;
        } catch (IOException e) {
            abandon(text);
            connections.values().forEach(this::closeLater);
            throw e;
        }
    }

    /// Whether the QEMU of a [#launch] still waits for its guest.
    @SuppressWarnings("ReferenceEquality")
    boolean isPending(DomainText text) {
        return domain(text.uuid()).pending == text;
    }

    /// Ends the QEMU of a [#launch], unless it has received its guest.
    void abandon(DomainText text) {
        if (isPending(text)) {
            domain(text.uuid()).pending = null;
            definitionChanged(text.uuid());
        }
    }

    void destroy(String uuid) throws IOException {
        DomainText pending = domain(uuid).pending;
        if (pending == null) {
            active(uuid).destroy();
        } else {
            abandon(pending);
        }
    }

    void forget(String uuid) {
        Optional.ofNullable(domain(uuid).saved).ifPresent(FakeInstance::crash);
        domain(uuid).saved = null;
    }

    /// Returns the error; empty if there is none.
    String undefine(String uuid, boolean deletesTpm) {
        FakeDomain domain = domain(uuid);
        domain.storedRevision = "";
        if (domain.saved != null) {
            return "error: Refusing to undefine while domain managed save image exists";
        }
        if (deletesTpm) {
            domain.tpm = new byte[0];
        }
        domain.next = null;
        domain.hasSnapshots = false;
        domain.ended = Instance.OFF;
        definitionChanged(uuid);
        return "";
    }

    /// Returns the states of the active domains by UUID.
    Map<String, Instance> states() {
        Map<String, Instance> states = new TreeMap<>();
        domains.forEach((uuid, domain) -> states.put(uuid, domain.state()));
        states.values().removeIf(it -> !it.isActive());
        return states;
    }

    long freeBytes(boolean huge) {
        return (huge ? hugeBytes : memoryBytes)
                - instances()
                        .map(FakeInstance::definition)
                        .filter(it -> it.hasHugePages() == huge)
                        .mapToLong(DomainText::memoryBytes)
                        .sum();
    }

    /// Returns the error of a dry run; empty if there is none.
    String rejection(DomainText text) {

        String type = text.attribute("type", "machine");
        return type.isEmpty() || machineTypes.contains(type)
                ? ""
                : "Emulator does not support machine type '%s'".formatted(type);
    }

    static void require(boolean condition, String error) throws IOException {
        if (!condition) {
            throw new IOException(error);
        }
    }

    Stream<DomainText> definitions() {
        return domains.values().stream().flatMap(it -> Stream.ofNullable(it.inactive()));
    }

    private void requireOwnName(DomainText text) throws IOException {
        require(
                definitions()
                        .allMatch(
                                it -> it.name().equals(text.name()) == it.uuid().equals(text.uuid())),
                "domain '%s' already exists with another name or uuid".formatted(text.name()));
    }

    DomainText named(String name) throws IOException {
        return definitions()
                .filter(it -> it.name().equals(name))
                .findFirst()
                .orElseThrow(() -> new IOException("failed to get domain '%s'".formatted(name)));
    }

    DomainText known(String uuid) throws IOException {
        return Optional.ofNullable(domain(uuid).inactive())
                .orElseThrow(() -> new IOException("failed to get domain '%s'".formatted(uuid)));
    }

    FakeInstance active(String uuid) throws IOException {
        return Optional.ofNullable(domain(uuid).instance).orElseThrow(() -> new IOException("domain is not running"));
    }

    FakeInstance running(String uuid) throws IOException {
        require(domain(uuid).state() == Instance.RUNNING, "domain is not running");
        return active(uuid);
    }

    FakeDomain domain(String uuid) {
        return domains.computeIfAbsent(uuid, _ -> new FakeDomain());
    }

    Stream<FakeInstance> instances() {
        return domains.values().stream().flatMap(it -> Stream.ofNullable(it.instance));
    }

    void definitionChanged(String uuid) {
        domain(uuid).definitionChanges++;
        changed.signal();
    }

    void setGate(String uuid, @Nullable FakeTpmGate gate) {
        domain(uuid).gate = gate;
        changed.signal();
    }

    Set<String> gated() {
        return new TreeSet<>(
                domains.keySet().stream().filter(it -> domain(it).gate != null).toList());
    }

    void firmwareChanged(String uuid) {
        domain(uuid).firmwareChanges++;
        changed.signal();
    }

    byte[] file(String path) {
        return files.getOrDefault(path, new byte[0]);
    }

    /// Creates a missing file of UEFI variables from its template.
    void createFile(String path) {
        files.putIfAbsent(path, new byte[FakeInstance.VARIABLE_BYTES]);
    }

    void setFile(String path, byte[] content) {
        files.put(path, content);
        replacedFiles.remove(path);
    }

    BlockDevice open(Drive drive) throws IOException {
        NbdUri export = new NbdUri(new Address.Unix(drive.socket()), drive.volume());
        return site.opener.open(machine, RemoteOptions.of(export));
    }

    void closeLater(BlockDevice connection) {
        process.start("close", connection::close);
    }
}
