package dev.lockstep.colo.vm;

import dev.lockstep.colo.machine.Nonce;
import dev.lockstep.colo.machine.Order;
import dev.lockstep.colo.machine.Role;
import dev.lockstep.colo.machine.Standby;
import dev.lockstep.colo.machine.State;
import dev.lockstep.colo.machine.Timing;
import dev.lockstep.colo.node.NodeOptions;
import dev.lockstep.colo.node.ReplicaNode;
import dev.lockstep.colo.node.SupervisedNode;
import dev.lockstep.colo.vm.qemu.Qemu;
import dev.lockstep.colo.vm.qemu.QemuCommand;
import dev.lockstep.colo.vm.qemu.Unsupported;
import dev.lockstep.qmp.QmpException;
import dev.lockstep.qmp.QmpTunnel;
import dev.lockstep.runtime.Notifier;
import java.io.IOException;
import java.time.Duration;
import java.util.EnumSet;
import java.util.List;
import java.util.Objects;
import java.util.Optional;
import java.util.Set;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.FutureTask;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.concurrent.locks.LockSupport;
import java.util.function.BooleanSupplier;
import org.jspecify.annotations.Nullable;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;
import tools.jackson.databind.node.ObjectNode;

/// Runs a fault-tolerant virtual machine on one host: the node of its pair, and its QEMU.
///
/// One platform thread asks the [Policy] for the next step and carries it out. That thread starts every
/// QEMU, which the kernel kills when the thread or the process ends. All methods are thread-safe.
public final class Supervisor implements AutoCloseable {
    private static final Logger LOG = LoggerFactory.getLogger("dev.lockstep.state.vm");

    /// The interval at which the situation is examined.
    private static final Duration TICK = Duration.ofMillis(10);

    /// The decisions that are complete when they return, so that the next one is made at once.
    private static final Set<Policy.Decision> COMPLETE = EnumSet.of(
            Policy.Decision.ACTIVATE, Policy.Decision.HAND_OVER, Policy.Decision.CLOSE_STREAM, Policy.Decision.RESUME);

    private final ReplicaNode replica;
    private final SupervisedNode node;
    private final PeerSupervisor peer;
    private final VmReporter reporter;
    private final GuestRunner runner;
    private final Duration shutdownTimeout;
    private final BlockingQueue<FutureTask<?>> tasks = new LinkedBlockingQueue<>();
    private final Notifier ticks = new Notifier();
    private final Thread thread = Thread.ofPlatform().name("vm-supervisor").unstarted(this::run);

    /// Whether the guest is powered on, as reported to the peer in one session.
    private record Power(Nonce session, boolean on) {}

    /// The last report. Each session needs one, because the peer may still have that of an earlier process.
    private volatile Optional<Power> announced = Optional.empty();

    private final AtomicBoolean announcing = new AtomicBoolean();
    private volatile boolean ended;
    private volatile @Nullable IOException failure;

    private Supervisor(ReplicaNode replica, VmOptions options, QemuCommand command) throws IOException {
        this.replica = replica;
        node = replica.supervised();
        peer = new PeerSupervisor(node.peer(), options.guestTimeout().multipliedBy(2));
        shutdownTimeout = options.shutdownTimeout();
        reporter = new VmReporter(node);
        runner = new GuestRunner(node, options, command, peer, reporter::checkpoint);
    }

    /// Starts the node, and returns when its monitor accepts commands. The guest boots when the node is the primary.
    ///
    /// @param node options that were built with [NodeOptions.Builder#supervised]
    /// @throws IOException if QEMU is missing, or the node cannot start
    public static Supervisor start(NodeOptions node, VmOptions options) throws IOException, InterruptedException {
        QemuCommand command = QemuCommand.probe(options.command());
        try {
            command.requireSupported();
        } catch (Unsupported e) {
            LOG.error("the guest will run unprotected: {}", e.getMessage());
        }
        Supervisor supervisor =
                ReplicaNode.start(node, replica -> new Supervisor(replica, options, command).register());
        supervisor.thread.start();
        return supervisor;
    }

    private Supervisor register() {
        node.monitor().offerTunnel(PeerSupervisor.STREAM, this::acceptStream);
        node.monitor().offerTunnel(PeerSupervisor.FLASH_STREAM, this::acceptStream);
        new VmCommands(() -> this).commands().forEach(command -> command.register(node.monitor()));
        return this;
    }

    /// Checks that a program is a QEMU whose version can protect a guest.
    ///
    /// @throws IOException with the cause if it is not
    public static void requireQemu(String program) throws IOException {
        QemuCommand.probe(List.of(program)).requireSupported();
    }

    private void run() {
        try {
            Policy.Decision decision = Policy.Decision.WAIT;
            while (decision != Policy.Decision.EXIT && !node.isEnded()) {
                FutureTask<?> task = tasks.poll(COMPLETE.contains(decision) ? 0 : TICK.toNanos(), TimeUnit.NANOSECONDS);
                runner.watch();
                Situation now = runner.situation();
                decision = Policy.decide(now);
                runner.carryOut(decision);
                if (task != null) {
                    task.run();
                }
                announcePower(now);
                reporter.update(runner);
                ticks.signal();
            }
            runner.endGuest();
        } catch (IOException e) {
            failure = e;
        } catch (InterruptedException | RuntimeException | Error e) {
            LOG.error("internal error in the supervisor", e);
            failure = new IOException("internal error in the supervisor: " + e, e);
        } finally {
            ended = true;
            ticks.signal();
            replica.quit();
        }
    }

    /// Lets the secondary know whether to boot the guest if it is promoted.
    private void announcePower(Situation now) {
        Optional<Nonce> session = now.node().session();
        boolean on = VmState.of(now) != VmState.SHUT_OFF;
        Optional<Power> power = session.map(it -> new Power(it, on));
        if (now.node().role() == Role.PRIMARY
                && session.isPresent()
                && !now.stopping()
                && !power.equals(announced)
                && announcing.compareAndSet(false, true)) {
            Thread.ofVirtual().name("vm-power").start(() -> {
                try {
                    peer.setPower(on);
                    announced = power;
                } catch (IOException | InterruptedException _) {
                    // It is repeated for as long as the session lasts.
                    LockSupport.parkNanos(Timing.TICK_NANOS);
                } finally {
                    announcing.set(false);
                }
            });
        }
    }

    private QmpTunnel.Receiver acceptStream(ObjectNode primary) throws IOException, InterruptedException {
        FutureTask<Relay> task = new FutureTask<>(() -> runner.startStandby(primary));
        tasks.add(task);
        await(task::isDone, Long.MAX_VALUE, "the standby guest");
        try {
            return task.get()::run;
        } catch (ExecutionException e) {
            throw new IOException(Objects.requireNonNullElse(e.getCause(), e).getMessage(), e);
        }
    }

    /// Waits for a condition that the supervisor's thread brings about.
    private void await(BooleanSupplier condition, long timeoutNanos, String what) throws IOException {
        boolean inTime = ticks.awaitUninterruptibly(() -> condition.getAsBoolean() || ended, timeoutNanos);
        if (!inTime) {
            throw new QmpException(
                    "timed out while waiting for %s; `lockstep vm status` shows the cause".formatted(what));
        }
        IOException cause = failure;
        if (ended && !condition.getAsBoolean()) {
            throw new QmpException(cause == null ? "the supervisor has stopped" : String.valueOf(cause.getMessage()));
        }
    }

    /// Returns the node of the pair.
    public ReplicaNode node() {
        return replica;
    }

    /// Returns the present status. It never waits.
    public VmStatus status() {
        return reporter.status(runner);
    }

    /// Promotes this node, and returns when the guest runs here. The caller confirms that the primary is fenced.
    ///
    /// @param force promote the node even if data may be lost
    void failover(boolean force) throws IOException, InterruptedException {
        await(
                () -> node.state().standby() != Standby.DISCARDED,
                Qemu.START_TIMEOUT.toNanos(),
                "the standby guest to end");
        node.failover(force);
        if (runner.situation().poweredOn()) {
            awaitGuest();
        }
    }

    private void requirePrimary(String operation) throws QmpException {
        if (node.state().role() != Role.PRIMARY) {
            throw new QmpException("cannot %s the guest: this node is the secondary; run the command on the primary"
                    .formatted(operation));
        }
    }

    /// Powers the guest off, and returns when it has ended. It stays off until [#powerOn].
    ///
    /// @param force kill the guest at once, and not only after the shutdown time-out
    /// @return whether the guest was killed
    boolean powerOff(boolean force) throws IOException {
        requirePrimary("stop");
        if (VmState.of(runner.situation()) == VmState.SUSPENDED) {
            throw new QmpException("cannot stop the guest: " + status().cause() + "; stop the service instead");
        }
        runner.powerOff(force);
        awaitAsPrimary(
                "stop",
                () -> runner.guest() == null && runner.sender() == null,
                shutdownTimeout.plus(Qemu.START_TIMEOUT).toNanos(),
                "the guest to end");
        return runner.wasKilled();
    }

    /// Protects the guest without the delay after a failure, and returns when it is protected.
    void protect() throws IOException {
        requirePrimary("protect");
        // An attempt that began before this call may end with a cause that the operator has removed since.
        boolean earlierAttempt = runner.sender() != null;
        awaitAttempt();
        if (earlierAttempt && !isProtected()) {
            awaitAttempt();
        }
        if (!isProtected()) {
            throw new QmpException("cannot protect the guest: " + status().cause());
        }
    }

    /// Asks for protection without a delay, and waits until it holds, is impossible, or an attempt has ended.
    private void awaitAttempt() throws IOException {
        long attempts = runner.endedProtections();
        runner.setProtection(true);
        awaitAsPrimary(
                "protect",
                () -> {
                    Situation now = runner.situation();
                    boolean possible = now.poweredOn()
                            && now.protectionWanted()
                            && now.guest() != Situation.GuestState.FROZEN
                            && (now.node().state() == State.RUNNING
                                    || now.node().state() == State.SYNCING);
                    return !possible || isProtected() || runner.endedProtections() != attempts;
                },
                Long.MAX_VALUE,
                "the guest's memory to be copied");
    }

    /// Ends the protection until [#protect], and returns when the guest runs without checkpoints.
    void unprotect() throws IOException {
        requirePrimary("unprotect");
        runner.setProtection(false);
        awaitAsPrimary(
                "unprotect",
                () -> runner.sender() == null,
                Qemu.START_TIMEOUT.toNanos(),
                "the secondary to discard its standby guest");
    }

    private void awaitAsPrimary(String operation, BooleanSupplier condition, long timeoutNanos, String what)
            throws IOException {
        await(() -> condition.getAsBoolean() || node.state().role() != Role.PRIMARY, timeoutNanos, what);
        requirePrimary(operation);
    }

    private boolean isProtected() {
        return VmState.of(runner.situation()) == VmState.PROTECTED;
    }

    /// Boots a guest that is powered off, and returns when it runs.
    void powerOn() throws IOException {
        requirePrimary("start");
        if (isGuestActive()) {
            throw new QmpException("cannot start the guest: it is running already");
        }
        runner.setPower(true);
        awaitGuest();
    }

    private void awaitGuest() throws IOException {
        await(this::isGuestActive, Qemu.START_TIMEOUT.toNanos(), "the guest to run");
    }

    private boolean isGuestActive() {
        Guest guest = runner.guest();
        return guest != null && guest.isActive();
    }

    /// Moves a protected guest to the peer at a checkpoint, and returns when it runs there.
    void switchover() throws IOException, InterruptedException {
        Sender sender = runner.sender();
        requirePrimary("move");
        if (sender == null || !isProtected()) {
            throw new QmpException("cannot move the guest, because it is not protected: "
                    + Objects.requireNonNullElse(status().cause(), "its memory is still being copied"));
        }
        if (!runner.situation().poweredOn()) {
            throw new QmpException("cannot move the guest, because it is being stopped");
        }
        Optional<String> fault = node.arbiterFault();
        if (fault.isPresent()) {
            throw new QmpException("cannot move the guest, because the peer could not take over: " + fault.get());
        }
        sender.park();
        await(() -> runner.sender() != sender, Qemu.START_TIMEOUT.toNanos(), "the next checkpoint");
        if (node.state().role() == Role.PRIMARY) {
            throw new QmpException("cannot move the guest: "
                    + Objects.requireNonNullElse(runner.problem(), "its protection has ended"));
        }
        for (long begin = System.nanoTime();
                System.nanoTime() - begin < peer.timeout().toNanos();
                Thread.sleep(TICK)) {
            String origin = peer.status().path("origin").asString();
            if (origin.equals(VmStatus.TAKEOVER)) {
                return;
            }
            if (origin.equals(VmStatus.BOOT)) {
                throw new QmpException("the standby guest failed, and the peer has booted the guest from its disks");
            }
        }
        throw new QmpException("the peer has not taken over the guest; `lockstep vm status` on both hosts shows why");
    }

    /// Discards this secondary's standby guest, and returns why its configuration rules one out, if it does.
    Optional<String> discardStandby() throws IOException, InterruptedException {
        node.order(Order.Supervise.DISCARD_STANDBY);
        await(() -> node.state().standby() == Standby.NONE, peer.timeout().toNanos(), "the standby guest to end");
        return runner.takeUnsupported();
    }

    /// Sets whether this secondary boots the guest if it is promoted.
    void setPower(boolean on) {
        if (node.state().role() == Role.SECONDARY) {
            runner.setPower(on);
        }
    }

    /// Waits until the monitor receives `quit`, or the node or the supervisor fails.
    public void awaitQuit() throws IOException, InterruptedException {
        replica.awaitQuit();
        IOException cause = failure;
        if (cause != null) {
            throw cause;
        }
    }

    /// Moves a protected guest to the peer or powers an unprotected one off, and then stops the node.
    @Override
    public void close() throws IOException {
        runner.stop();
        try (replica) {
            boolean _ = ticks.awaitUninterruptibly(() -> ended, Long.MAX_VALUE);
        }
    }
}
