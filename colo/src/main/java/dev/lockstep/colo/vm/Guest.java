package dev.lockstep.colo.vm;

import com.fasterxml.jackson.databind.JsonNode;
import dev.lockstep.colo.node.SupervisedNode;
import dev.lockstep.nbd.NbdUri;
import java.io.IOException;
import java.net.SocketTimeoutException;
import java.nio.file.Path;
import java.time.Duration;
import java.util.Objects;
import java.util.concurrent.locks.LockSupport;
import java.util.function.Consumer;
import org.jspecify.annotations.Nullable;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/// One QEMU process with its network filters and its sockets, from its start until it is killed.
///
/// The supervisor's thread starts, activates and closes it. The other methods are thread-safe.
final class Guest implements AutoCloseable {
    private static final Logger LOG = LoggerFactory.getLogger("dev.lockstep.state.vm");

    /// The poll interval during a takeover, for conditions that have no event.
    static final long POLL_NANOS = 1_000_000;

    private final SupervisedNode node;
    private final QemuCommand command;
    private final RunDirectory directory;
    private final Qemu qemu;
    private final QemuMigration migration;
    private final boolean booted;
    private final boolean buffersOutput;

    /// Null only while the guest starts.
    private volatile @Nullable GuestNetwork network;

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
    }

    /// Starts QEMU. It boots the guest or, as the standby, listens for the migration stream.
    static Guest start(
            SupervisedNode node, QemuCommand command, RunDirectory directory, VmOptions options, boolean standby)
            throws IOException, InterruptedException {
        Guest guest = new Guest(node, command, directory, options, standby);
        try {
            guest.network = GuestNetwork.attach(guest.qemu, directory.sockets(), standby, guest.new Output());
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
        migration.enable(node.exports().stream().map(NbdUri::export).toList());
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
        qemu.close();
        withNetwork(GuestNetwork::close);
        directory.clear();
    }
}
