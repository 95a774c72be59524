package dev.lockstep.cluster.simulation.libvirt;

import static java.nio.charset.StandardCharsets.UTF_8;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.cluster.guest.libvirt.Instance;
import dev.lockstep.cluster.simulation.SimulatedProcess;
import dev.lockstep.cluster.simulation.Simulator;
import dev.lockstep.cluster.simulation.libvirt.DomainText.Drive;
import dev.lockstep.cluster.simulation.libvirt.DomainText.ErrorPolicy;
import dev.lockstep.runtime.Notifier;
import dev.lockstep.runtime.Task;
import dev.lockstep.runtime.Time;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.file.Path;
import java.time.Duration;
import java.util.Arrays;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;
import java.util.Set;
import java.util.function.BooleanSupplier;
import java.util.function.UnaryOperator;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;

/// One boot of a guest, with its memory and its QEMU. A migration moves it to another machine. Its public methods are
/// what the guest or an administrator does; only those that declare an exception block.
public final class FakeInstance {
    private static final int TPM_HEADER_BYTES = 10;
    static final int VARIABLE_BYTES = 512;

    private final SimulatedProcess process;
    private final Notifier changed = new Notifier();
    private final int boot;
    private final Map<String, FakeDisk> drives = new LinkedHashMap<>();
    private FakeDaemon daemon;
    private DomainText definition;
    private Instance state = Instance.RUNNING;
    private int requestsInFlight;
    private int freezes;
    private boolean inStep;
    private boolean buttonPressed;
    private boolean ignoresButton;

    /// The volume that has replaced the file of UEFI variables in this QEMU process.
    private Optional<Drive> switchedNvram = Optional.empty();

    /// The UEFI variables that a new QEMU process has from the file of an earlier one, until the guest runs and it
    /// writes them; otherwise null.
    private byte @Nullable [] migratedVariables;

    /// Boots a guest whose QEMU has connected to its volumes.
    FakeInstance(FakeDaemon daemon, DomainText definition, Map<Drive, BlockDevice> connections) {
        this.daemon = daemon;
        this.definition = definition;
        boot = daemon.site.countBoot(name());
        connections.forEach((drive, connection) -> drives.put(drive.volume(), new FakeDisk(this, drive, connection)));
        process = Simulator.current().process(name() + "#" + boot);
        process.start("guest", this::run);
    }

    private void run() throws IOException, InterruptedException {
        Simulator.current().log("boots on " + machine());
        Workload workload = daemon.site.boot(this);
        while (true) {
            await(() -> state == Instance.RUNNING && freezes == 0);
            if (buttonPressed) {
                break;
            }
            inStep = true;
            Duration delay = workload.step();
            inStep = false;
            changed.signal();
            boolean _ = changed.await(() -> buttonPressed, delay);
        }
        inStep = true;
        workload.shutDown();
        try {
            sync();
        } catch (BlockException _) {
            // A guest powers off although its last flush has failed.
        }
        end(Instance.SHUT_DOWN);
    }

    public String name() {
        return definition.name();
    }

    public String uuid() {
        return definition.uuid();
    }

    /// Returns the machine on which it is now.
    public String machine() {
        return daemon.machine;
    }

    /// Returns the number of this boot among those of all domains of its name, from 1.
    public int boot() {
        return boot;
    }

    public Instance state() {
        return state;
    }

    /// Returns its writable disks by volume, in the order of its XML. A request to one waits while the guest is paused.
    /// With the error policy `stop` it never fails, but pauses the guest and is repeated.
    public Map<String, BlockDevice> disks() {
        Map<String, BlockDevice> disks = new LinkedHashMap<>(drives);
        nvramDrive().ifPresent(it -> disks.remove(it.volume()));
        definition().disks().stream()
                .filter(it -> it.xml().contains("<readonly"))
                .forEach(it -> it.drive().ifPresent(drive -> disks.remove(drive.volume())));
        return disks;
    }

    /// Runs work inside the guest, beside its workload.
    ///
    /// @throws IOException also if the guest ends before the work
    public <T> T execute(Task.Work<T> work) throws IOException, InterruptedException {
        return Processes.run(process, work);
    }

    /// Presses the power button, or runs `poweroff` inside.
    public void shutDown() {
        buttonPressed |= !ignoresButton;
        changed.signal();
    }

    /// Resets the guest. Unless that ends QEMU, libvirt shows no change, and the workload continues.
    public void reboot() {
        if (definition.xml().contains(Domains.ENDS_AT_REBOOT)) {
            end(Instance.SHUT_DOWN);
        }
    }

    /// Creates or deletes the metadata of a libvirt snapshot.
    public void setHasSnapshots(boolean has) {
        daemon.domain(uuid()).hasSnapshots = has;
        daemon.definitionChanged(uuid());
    }

    /// Makes [#shutDown] ineffective, as a guest without an ACPI daemon does.
    public void setIgnoresPowerButton(boolean ignores) {
        ignoresButton = ignores;
    }

    /// Kills QEMU with SIGKILL.
    public void crash() {
        end(Instance.OFF);
    }

    /// Sends QEMU SIGTERM.
    public void terminate() {
        end(Instance.TERMINATED);
    }

    /// Runs `virsh destroy`.
    public void destroy() {
        end(Instance.SHUT_DOWN);
    }

    /// Runs `virsh suspend`.
    public void suspend() {
        if (state == Instance.RUNNING) {
            setState(Instance.SUSPENDED);
        }
    }

    /// Runs `virsh resume`.
    public void resume() {
        if (state.isPaused()) {
            setState(Instance.RUNNING);
        }
    }

    /// Runs `virsh managedsave`.
    public void save() throws IOException, InterruptedException {
        FakeDaemon home = daemon;
        boolean _ = Processes.run(home.process, () -> {
            Instance _ = drain();
            leave(Instance.SHUT_DOWN);
            home.domain(uuid()).saved = this;
            return true;
        });
    }

    /// Changes the XML of the running guest, as `virsh` does with `--live`. A volume that is new in it is attached.
    public void editLive(UnaryOperator<String> change) throws IOException {
        DomainText next = new DomainText(change.apply(definition.xml()));
        List<Drive> wanted =
                Stream.concat(next.drives().stream(), switchedNvram.stream()).toList();
        for (Drive drive : wanted) {
            if (!drives.containsKey(drive.volume())) {
                BlockDevice connection = daemon.open(drive);
                drives.put(drive.volume(), new FakeDisk(this, drive, connection));
            }
        }
        for (String volume : List.copyOf(drives.keySet())) {
            if (wanted.stream().noneMatch(it -> it.volume().equals(volume))) {
                Objects.requireNonNull(drives.remove(volume)).disconnect();
            }
        }
        definition = next;
        daemon.definitionChanged(uuid());
    }

    /// Returns the word in its TPM; empty if none was stored.
    public String tpm() {
        byte[] file = daemon.domain(uuid()).tpm;
        return file.length == 0 ? "" : new String(file, TPM_HEADER_BYTES, file.length - TPM_HEADER_BYTES, UTF_8);
    }

    /// Stores a word in its TPM, and waits for the TPM's reply.
    public void setTpm(String word) throws IOException, InterruptedException {
        sendToTpm(word);
        boolean _ = execute(() -> daemon.changed.await(() -> !awaitsTpm(), Time.UNLIMITED));
    }

    /// Whether the gate holds back a reply of its TPM.
    public boolean awaitsTpm() {
        FakeDomain domain = daemon.domain(uuid());
        return domain.gate != null && domain.tpmReplies < domain.tpmWrites;
    }

    /// Begins to store a word in its TPM, which changes a file on its machine.
    public void sendToTpm(String word) {
        byte[] bytes = word.getBytes(UTF_8);
        int length = TPM_HEADER_BYTES + bytes.length;
        daemon.domain(uuid()).tpm = ByteBuffer.allocate(length)
                .put((byte) 2)
                .position(6)
                .putInt(length)
                .put(bytes)
                .array();
        daemon.domain(uuid()).tpmWrites++;
        if (daemon.domain(uuid()).gate == null) {
            daemon.firmwareChanged(uuid());
        }
        daemon.changed.signal();
    }

    /// Returns the word in its UEFI variables; empty if none was stored.
    public String variable() throws IOException, InterruptedException {
        ByteBuffer block = ByteBuffer.allocate(VARIABLE_BYTES);
        Optional<Drive> drive = nvramDrive();
        if (drive.isEmpty()) {
            block.put(daemon.file(definition.nvramFile().orElseThrow()));
        } else {
            boolean _ = execute(() -> {
                disk(drive.get().volume()).read(0, block);
                return true;
            });
        }
        return new String(block.array(), UTF_8).replace("\0", "");
    }

    /// Stores a word in its UEFI variables, which are in a volume or in a file on its machine.
    public void setVariable(String word) throws IOException, InterruptedException {
        byte[] block =
                ByteBuffer.allocate(VARIABLE_BYTES).put(word.getBytes(UTF_8)).array();
        Optional<Drive> drive = nvramDrive();
        if (drive.isEmpty()) {
            daemon.setFile(definition.nvramFile().orElseThrow(), block);
            daemon.firmwareChanged(uuid());
        } else {
            boolean _ = execute(() -> {
                disk(drive.get().volume()).write(0, ByteBuffer.wrap(block), Set.of());
                disk(drive.get().volume()).flush();
                return true;
            });
        }
    }

    public boolean isFrozen() {
        return freezes > 0;
    }

    @Override
    public String toString() {
        return process.name() + " on " + machine();
    }

    private Optional<Drive> nvramDrive() {
        return switchedNvram.or(() -> definition.nvram().flatMap(DomainText::drive));
    }

    FakeDaemon daemon() {
        return daemon;
    }

    DomainText definition() {
        return definition;
    }

    FakeDisk disk(String volume) {
        return Objects.requireNonNull(drives.get(volume), volume);
    }

    private void sync() throws BlockException {
        for (BlockDevice disk : disks().values()) {
            disk.flush();
        }
    }

    /// Ends the present step and flushes the disks. No step begins until [#thaw], which must follow a failure too.
    void freeze(Duration timeout) throws IOException, InterruptedException {
        freezes++;
        Task<Boolean> flushed = Task.start(
                "fsfreeze",
                () -> execute(() -> {
                    await(() -> !inStep);
                    sync();
                    return true;
                }));
        boolean _ = flushed.await(timeout, "Guest agent is not responding");
    }

    void thaw() {
        freezes--;
        changed.signal();
    }

    void beginRequest() {
        await(() -> state == Instance.RUNNING);
        requestsInFlight++;
    }

    void endRequest() {
        requestsInFlight--;
        if (state != Instance.RUNNING) {
            changed.signal();
        }
    }

    void pauseOnError(BlockException error) {
        if (state == Instance.RUNNING) {
            Simulator.current().log("pauses: " + error.getMessage());
            setState(error.kind() == BlockException.Kind.NO_SPACE ? Instance.NO_SPACE : Instance.IO_ERROR);
        }
    }

    /// Pauses the guest, waits for its requests and flushes its volumes, and returns its state from before. After a
    /// failure it has that state again.
    Instance drain() throws IOException {
        Instance before = state;
        if (before == Instance.RUNNING) {
            setState(Instance.PAUSED);
        }
        try {
            await(() -> requestsInFlight == 0 || !state.isPaused());
            for (FakeDisk drive : List.copyOf(drives.values())) {
                requirePaused();
                drive.flushConnection();
            }
            requirePaused();
            return before;
        } catch (IOException e) {
            endDrain(before);
            throw e;
        }
    }

    private void requirePaused() throws IOException {
        if (!state.isPaused()) {
            throw new IOException("operation failed: the domain has ended or was resumed");
        }
    }

    void endDrain(Instance before) {
        if (state == Instance.PAUSED) {
            setState(before);
        }
    }

    /// Mirrors the file of UEFI variables to a volume, and continues on that.
    void switchVariables(String path, String volume, Path socket) throws IOException, InterruptedException {
        FakeDaemon home = daemon;
        Drive drive = new Drive(volume, socket, Time.UNLIMITED, ErrorPolicy.REPORT, ErrorPolicy.REPORT);
        boolean _ = execute(() -> {
            BlockDevice connection = home.open(drive);
            try {
                byte[] copied;
                do {
                    copied = home.file(path);
                    connection.write(0, ByteBuffer.wrap(Arrays.copyOf(copied, VARIABLE_BYTES)), Set.of());
                    connection.flush();
                } while (!Arrays.equals(copied, home.file(path)));
                FakeDaemon.require(
                        equals(home.domain(uuid()).instance) && nvramDrive().isEmpty(), "the copy has failed");
            } catch (IOException e) {
                home.closeLater(connection);
                throw e;
            }
            drives.put(volume, new FakeDisk(this, drive, connection));
            switchedNvram = Optional.of(drive);
            return home.replacedFiles.add(path);
        });
    }

    /// Continues in a new QEMU process, after [#leave].
    void enter(FakeDaemon destination, DomainText text, Map<Drive, BlockDevice> connections, Instance next) {
        if (migratedVariables == null && nvramDrive().isEmpty()) {
            migratedVariables = definition.nvramFile().map(daemon::file).orElse(null);
        }
        daemon = destination;
        definition = text;
        switchedNvram = Optional.empty();
        connections.forEach((drive, connection) -> {
            if (drives.containsKey(drive.volume())) {
                disk(drive.volume()).replaceConnection(connection);
            } else {
                drives.put(drive.volume(), new FakeDisk(this, drive, connection));
            }
        });
        daemon.domain(uuid()).instance = this;
        setState(next);
    }

    /// Ends its QEMU, but keeps the guest's memory.
    void leave(Instance reason) {
        drives.values().forEach(FakeDisk::disconnect);
        FakeDomain domain = daemon.domain(uuid());
        domain.instance = null;
        domain.ended = reason;
        setState(reason);
    }

    /// Ends the guest, or deletes its saved memory. A thread of the guest that calls this does not return.
    void end(Instance reason) {
        if (state.isActive()) {
            Simulator.current().log("%s ends: %s".formatted(this, reason));
            leave(reason);
        }
        process.kill();
    }

    private void setState(Instance next) {
        if (next == Instance.RUNNING && migratedVariables != null) {
            String word = new String(migratedVariables, UTF_8);
            migratedVariables = null;
            process.start("flash", () -> setVariable(word));
        }
        state = next;
        changed.signal();
        daemon.definitionChanged(uuid());
    }

    private void await(BooleanSupplier condition) {
        try {
            boolean _ = changed.await(condition, Time.UNLIMITED);
        } catch (InterruptedException e) {
            throw new AssertionError("a thread of QEMU was interrupted", e);
        }
    }
}
