package dev.lockstep.colo.vm;

import dev.lockstep.colo.node.SupervisedNode;
import dev.lockstep.colo.vm.qemu.Flash;
import dev.lockstep.colo.vm.qemu.GuestNetwork;
import dev.lockstep.colo.vm.qemu.Hardware;
import dev.lockstep.colo.vm.qemu.LocalState;
import dev.lockstep.colo.vm.qemu.Qemu;
import dev.lockstep.colo.vm.qemu.QemuCommand;
import dev.lockstep.colo.vm.qemu.QemuMigration;
import dev.lockstep.colo.vm.qemu.RunDirectory;
import dev.lockstep.colo.vm.qemu.TapDevices;
import dev.lockstep.colo.vm.qemu.Unsupported;
import dev.lockstep.nbd.NbdUri;
import java.io.IOException;
import java.net.SocketTimeoutException;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Objects;
import java.util.Optional;
import java.util.concurrent.locks.LockSupport;
import java.util.function.Consumer;
import org.jspecify.annotations.Nullable;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;
import tools.jackson.databind.JsonNode;
import tools.jackson.databind.node.ObjectNode;

/// One QEMU process with its network filters and its sockets, from its start until it is killed.
///
/// The supervisor's thread starts, activates and closes it. The other methods are thread-safe.
final class Guest implements AutoCloseable {
    private static final Logger LOG = LoggerFactory.getLogger("dev.lockstep.state.vm");

    /// The poll interval during a takeover, for conditions that have no event.
    static final long POLL_NANOS = 1_000_000;

    // The members that the primary's description has beside those of its command line.
    private static final String HARDWARE = "hardware";
    private static final String FLASH_BYTES = "flash-bytes";
    private static final String BRIDGED_TAPS = "bridged-taps";

    private final SupervisedNode node;
    private final QemuCommand command;
    private final RunDirectory directory;
    private final Qemu qemu;
    private final QemuMigration migration;
    private final TapDevices taps;
    private final boolean booted;
    private final boolean buffersOutput;

    /// Null only while the guest starts.
    private volatile @Nullable GuestNetwork network;

    /// Null while the guest starts, and for a QEMU that is too old.
    private volatile @Nullable Hardware hardware;

    /// How many tap devices must be on a bridge: as many as the primary had when this standby guest started.
    private volatile int bridgedTaps;

    private volatile List<String> warnings = List.of();
    private volatile Runnable onOutput = () -> {};
    private volatile boolean active;

    private Guest(SupervisedNode node, QemuCommand command, RunDirectory directory, VmOptions options, boolean standby)
            throws IOException, InterruptedException {
        this.node = node;
        this.command = command;
        this.directory = directory;
        booted = !standby;
        buffersOutput = options.buffersOutput();
        directory.clear();
        qemu = new Qemu(
                command.complete(node.exports(), directory, standby), directory.control(), options.guestTimeout());
        migration = new QemuMigration(qemu, options.checkpointInterval());
        taps = new TapDevices(qemu.pid());
    }

    /// Starts QEMU. It boots the guest or, as the standby, listens for the migration stream.
    static Guest start(
            SupervisedNode node, QemuCommand command, RunDirectory directory, VmOptions options, boolean standby)
            throws IOException, InterruptedException {
        Guest guest = new Guest(node, command, directory, options, standby);
        try {
            guest.network = GuestNetwork.attach(guest.qemu, directory.sockets(), standby, guest.new Output());
            guest.taps.start();
            guest.hardware = command.isSupported() ? Hardware.query(guest.qemu) : null;
            guest.warnings = guest.findWarnings();
            guest.warnings.forEach(warning -> LOG.warn("{}: {}", node.name(), warning));
            if (standby) {
                guest.enableColo();
                guest.migration.receive(directory.migration());
            } else {
                guest.publish();
                JsonNode _ = guest.qemu.execute("cont");
            }
            return guest;
        } catch (IOException | InterruptedException | RuntimeException e) {
            guest.close();
            throw e;
        }
    }

    private List<String> findWarnings() throws IOException, InterruptedException {
        List<String> found = new ArrayList<>(Objects.requireNonNull(network).warnings());
        if (!buffersOutput) {
            found.add("--network none: clients can see replies that a failover takes back");
        }
        for (String file : LocalState.flashFiles(qemu, disks())) {
            found.add(
                    "the flash %s is replicated only while the guest is protected; make it a disk of the pair to replicate it always"
                            .formatted(file));
        }
        if (hardware != null && hardware.isEmulated()) {
            found.add("under TCG the standby guest may execute stale code; use KVM");
        }
        return List.copyOf(found);
    }

    /// Returns what a failover may lose or repeat with this configuration.
    List<String> warnings() {
        return warnings;
    }

    private final class Output implements GuestNetwork.Host {
        @Override
        public boolean mayEmit() {
            return node.state().mayRead(System.nanoTime());
        }

        @Override
        public void requestCheckpoint() {
            onOutput.run();
        }
    }

    /// Lets a standby guest whose stream is closed continue as the active one.
    ///
    /// @param timeout how long QEMU may take, apart from waiting for its disks
    void activate(Duration timeout) throws IOException, InterruptedException {
        long since = System.nanoTime();
        while (!tryActivate()) {
            since = node.hasRequests() ? System.nanoTime() : since;
            if (System.nanoTime() - since > timeout.toNanos()) {
                throw new IOException("QEMU did not leave COLO within %d s".formatted(timeout.toSeconds()));
            }
            LockSupport.parkNanos(POLL_NANOS);
        }
        publish();
    }

    private boolean tryActivate() throws IOException, InterruptedException {
        try {
            if (!migration.leave(false)) {
                return false;
            }
            Objects.requireNonNull(network).activate();
            return true;
        } catch (SocketTimeoutException _) {
            return false;
        }
    }

    private void publish() {
        try {
            directory.publish(command.needsConsole());
        } catch (IOException e) {
            LOG.error(
                    "{}: cannot create the links to the guest's sockets in {}: {}",
                    node.name(),
                    directory.root(),
                    e.toString());
        }
        active = true;
    }

    /// Checks that this QEMU can replicate its guest, and enables COLO.
    void enableColo() throws IOException, InterruptedException {
        command.requireSupported();
        migration.enable(disks());
    }

    private List<String> disks() {
        return node.exports().stream().map(NbdUri::export).toList();
    }

    /// Returns what a standby guest has to match, for [#requireSame].
    ObjectNode describe() throws IOException, InterruptedException {
        return command.describe()
                .put(FLASH_BYTES, flashBytes())
                .put(BRIDGED_TAPS, taps.countBridged())
                .set(HARDWARE, Objects.requireNonNull(hardware).description());
    }

    /// Rejects a primary whose guest this standby guest cannot continue, although the command lines match.
    void requireSame(JsonNode primary) throws IOException, InterruptedException {
        Objects.requireNonNull(hardware).requireSame(primary.path(HARDWARE));
        long theirs = primary.path(FLASH_BYTES).asLong();
        long ours = flashBytes();
        if (theirs != ours) {
            throw new Unsupported(
                    "the writable flash has %d bytes on the primary and %d on the secondary; use files of the same size"
                            .formatted(theirs, ours));
        }
        bridgedTaps = primary.path(BRIDGED_TAPS).asInt();
        Optional<String> fault = networkFault();
        if (fault.isPresent()) {
            throw new Unsupported(fault.get());
        }
    }

    private long flashBytes() throws IOException, InterruptedException {
        return Flash.findChips(qemu).stream().mapToLong(Flash.Chip::bytes).sum();
    }

    /// Returns the flash for a new migration stream.
    Flash newFlash() throws IOException, InterruptedException {
        Flash flash = new Flash(qemu, Flash.findChips(qemu));
        flash.requireAccess();
        return flash;
    }

    /// Returns why the guest is cut off from its network, or would be after a takeover.
    Optional<String> networkFault() {
        return taps.fault(active ? 0 : bridgedTaps).map((active ? "the primary's " : "the secondary's ")::concat);
    }

    Qemu qemu() {
        return qemu;
    }

    QemuMigration migration() {
        return migration;
    }

    RunDirectory directory() {
        return directory;
    }

    /// Whether the guest runs as the virtual machine, and not as its standby.
    boolean isActive() {
        return active;
    }

    /// Whether the guest was booted on this host.
    boolean isBooted() {
        return booted;
    }

    /// Asks the guest to power off. It does not wait for QEMU, which may be sending a checkpoint.
    void pressPowerButton() {
        Thread.ofVirtual().name("vm-powerdown").start(() -> {
            try {
                JsonNode _ = qemu.execute("system_powerdown");
            } catch (IOException | InterruptedException e) {
                LOG.debug("QEMU has not confirmed system_powerdown: {}", e.toString());
            }
        });
    }

    /// Returns the link to the serial console; null if the user's arguments define the console.
    @Nullable
    Path console() {
        return command.needsConsole() ? directory.publicConsole() : null;
    }

    /// Sets what runs when a network frame waits for a checkpoint. It must not block.
    void onOutput(Runnable action) {
        onOutput = action;
    }

    /// Makes outgoing network frames wait for [#releaseOutput], unless the user has turned that off.
    void holdOutput() {
        if (buffersOutput) {
            withNetwork(GuestNetwork::hold);
        }
    }

    /// Sends the frames that precede a committed checkpoint.
    void releaseOutput() {
        withNetwork(GuestNetwork::release);
    }

    /// Sends the waiting frames, and all later ones at once.
    void stopHoldingOutput() {
        withNetwork(GuestNetwork::passThrough);
    }

    private void withNetwork(Consumer<GuestNetwork> action) {
        GuestNetwork filters = network;
        if (filters != null) {
            action.accept(filters);
        }
    }

    /// Kills QEMU, and removes its sockets.
    @Override
    public void close() throws IOException {
        taps.close();
        qemu.close();
        withNetwork(GuestNetwork::close);
        directory.clear();
    }
}
