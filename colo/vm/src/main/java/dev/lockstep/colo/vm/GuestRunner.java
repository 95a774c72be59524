package dev.lockstep.colo.vm;

import dev.lockstep.colo.machine.Order;
import dev.lockstep.colo.machine.ReplicaState;
import dev.lockstep.colo.machine.Role;
import dev.lockstep.colo.machine.Standby;
import dev.lockstep.colo.node.SupervisedNode;
import dev.lockstep.colo.vm.Situation.GuestState;
import dev.lockstep.colo.vm.qemu.Qemu;
import dev.lockstep.colo.vm.qemu.QemuCommand;
import dev.lockstep.colo.vm.qemu.RunDirectory;
import dev.lockstep.colo.vm.qemu.Unsupported;
import dev.lockstep.qmp.QmpException;
import java.io.IOException;
import java.time.Duration;
import java.util.Objects;
import java.util.Optional;
import java.util.concurrent.atomic.AtomicLong;
import java.util.concurrent.locks.LockSupport;
import java.util.function.Consumer;
import org.jspecify.annotations.Nullable;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;
import org.slf4j.event.Level;
import tools.jackson.databind.JsonNode;

/// Owns this host's guest and its migration stream. It observes them for the [Policy], and carries out the
/// policy's decisions.
///
/// Only the supervisor's thread changes it. The methods that say so may be called from any thread.
final class GuestRunner {
    private static final Logger LOG = LoggerFactory.getLogger("dev.lockstep.state.vm");

    /// The delay before a guest is booted or protected again after a failure.
    private static final Duration RETRY = Duration.ofSeconds(1);

    /// The delay before protection is attempted again with a configuration that was rejected.
    private static final Duration UNSUPPORTED_RETRY = Duration.ofSeconds(10);

    /// The size from which a checkpoint may have congested the link, and so have ended the pair's session.
    private static final long LARGE_CHECKPOINT_BYTES = 4 << 20;

    private final SupervisedNode node;
    private final VmOptions options;
    private final QemuCommand command;
    private final RunDirectory directory;
    private final PeerSupervisor peer;
    private final Consumer<CheckpointLog.Sample> samples;
    private final Watchdog watchdog;
    private final AtomicLong endedProtections = new AtomicLong();

    private volatile @Nullable Guest guest;
    private volatile @Nullable Sender sender;
    private volatile @Nullable Relay relay;
    private volatile boolean suspended;
    private volatile boolean frozen;
    private volatile boolean poweredOn = true;
    private volatile boolean stopping;
    private volatile boolean protectionWanted = true;
    private volatile RetryTime retryTime = RetryTime.none(System.nanoTime());

    /// Whether the guest is to be killed without waiting for it to power off.
    private volatile boolean forcedOff;

    /// Why the last guest or the last protection has ended; null if that was no failure.
    private volatile @Nullable String problem;

    /// Secondary: why the last standby guest cannot work with this configuration.
    private volatile Optional<String> unsupported = Optional.empty();

    /// Whether the last guest was killed because it had not powered off.
    private volatile boolean killedOnShutdown;

    /// Runs since the guest was asked to power off; null before that.
    private @Nullable StallTimer shutdownTimer;

    /// @param samples receives each checkpoint of the primary, and must not block
    GuestRunner(
            SupervisedNode node,
            VmOptions options,
            QemuCommand command,
            PeerSupervisor peer,
            Consumer<CheckpointLog.Sample> samples)
            throws IOException {
        this.node = node;
        this.options = options;
        this.command = command;
        this.peer = peer;
        this.samples = samples;
        watchdog = new Watchdog(node, options);
        directory = RunDirectory.create(options.directory());
    }

    /// Returns the present situation. Any thread.
    Situation situation() {
        long now = System.nanoTime();
        Optional<Situation.Protection> protection = Optional.ofNullable(sender).map(Sender::protection);
        Guest current = guest;
        GuestState state = current == null ? GuestState.NONE : stateOf(current);
        boolean on = poweredOn
                && !(state == GuestState.EXITED
                        && current != null
                        && current.qemu().isPoweredOff());
        ReplicaState storage = node.state();
        boolean retryDue = retryTime.remaining(now, storage.session()).isZero();
        return new Situation(storage, now, state, protection, on, protectionWanted, stopping, retryDue);
    }

    private GuestState stateOf(Guest current) {
        Relay stream = relay;
        if (current.isActive()) {
            if (current.qemu().hasExited() || mayNeverExit(current.qemu())) {
                return GuestState.EXITED;
            }
            return suspended ? GuestState.SUSPENDED : frozen ? GuestState.FROZEN : GuestState.ACTIVE;
        }
        if (stream == null) {
            return GuestState.DETACHED;
        }
        if (current.qemu().hasExited() || stream.isBroken() || frozen) {
            return GuestState.BROKEN;
        }
        return stream.isEnded() ? GuestState.DETACHED : GuestState.STANDBY;
    }

    /// Whether QEMU has begun to exit, and may not complete that. A checkpoint can hold its last flush and wait for
    /// memory that it no longer sends, or can resume the processors while QEMU waits for them to stop.
    private boolean mayNeverExit(Qemu qemu) {
        Sender stream = sender;
        boolean isProtected = stream != null && stream.protection().established();
        return (isProtected && (qemu.isTerminating() || qemu.isExitOverdue())) || (frozen && qemu.isPoweredOff());
    }

    /// Checks QEMU, its migration stream and a standby guest's network.
    void watch() throws InterruptedException {
        Guest current = guest;
        Relay incoming = relay;
        frozen = watchdog.isFrozen(suspended ? null : current, sender, incoming);
        watchdog.checkStream(sender);
        if (current != null && incoming != null && !incoming.isEnded()) {
            current.networkFault().ifPresent(incoming::reject);
        }
        if (node.state().role() == Role.SECONDARY) {
            protectionWanted = true;
        }
    }

    /// Carries out a decision.
    ///
    /// @throws IOException if the guest cannot be booted
    void carryOut(Policy.Decision decision) throws IOException, InterruptedException {
        switch (decision) {
            case WAIT, EXIT -> {}
            case BOOT -> boot();
            case ACTIVATE -> activate();
            case END_GUEST -> endGuest();
            case HAND_OVER -> handOver();
            case SUSPEND, RESUME -> {
                suspended = decision == Policy.Decision.SUSPEND;
                requireGuest().qemu().suspend(suspended);
            }
            case PROTECT -> protect();
            case CHECKPOINT -> checkpoint();
            case SWITCH_OVER -> requireSender().park();
            case CLOSE_STREAM -> requireSender().close("the secondary was lost");
            case DISCARD_STANDBY -> requireSender().discardStandby();
            case END_PROTECTION -> endProtection();
            case POWER_DOWN -> powerDown();
        }
    }

    /// Does nothing while a request of the previous guest is still in flight.
    private void boot() throws IOException, InterruptedException {
        if (node.hasRequests()) {
            return;
        }
        LOG.info("{}: booting the guest", node.name());
        forcedOff = false;
        guest = Guest.start(node, command, directory, options, false);
        problem = null;
    }

    private void activate() throws IOException, InterruptedException {
        try {
            if (!Objects.requireNonNull(relay).finish()) {
                throw new IOException("its memory is not at the checkpoint");
            }
            relay = null;
            requireGuest().activate(options.guestTimeout());
            problem = null;
            LOG.info("{}: the standby guest has taken over", node.name());
        } catch (IOException e) {
            LOG.error(
                    "{}: the standby guest cannot take over, so the guest is booted: {}", node.name(), e.getMessage());
            endGuest();
        }
    }

    /// Kills QEMU and closes its migration stream.
    private void killGuest() throws IOException, InterruptedException {
        Guest ending = guest;
        if (ending != null) {
            // The kill replaces QEMU's exit status, and only after it are all events known.
            Optional<String> failure = describeFailure(ending);
            ending.close();
            noteExit(ending, failure);
        }
        Sender outgoing = sender;
        if (outgoing != null) {
            outgoing.close("QEMU has ended");
        }
        Relay incoming = relay;
        if (incoming != null) {
            unsupported = incoming.unsupported();
            unsupported.ifPresent(reason -> problem = reason);
            incoming.close();
        }
        guest = null;
        relay = null;
        suspended = false;
        frozen = false;
        shutdownTimer = null;
    }

    /// Kills QEMU, and waits up to the guest time-out for its connections and requests to end.
    void endGuest() throws IOException, InterruptedException {
        killGuest();
        for (long begin = System.nanoTime();
                node.hasClients() || node.hasRequests();
                LockSupport.parkNanos(Guest.POLL_NANOS)) {
            if (System.nanoTime() - begin > options.guestTimeout().toNanos()) {
                break;
            }
        }
        if (node.state().standby() != Standby.NONE) {
            try {
                node.order(Order.Supervise.GUEST_ENDED);
            } catch (QmpException e) {
                LOG.debug("the node has failed or stopped: {}", e.description());
            }
        }
        // After a later demotion the policy ends the guest again.
        if (node.state().role() == Role.SECONDARY) {
            sender = null;
        }
    }

    /// Returns how a QEMU that is about to be killed has failed; empty if it has not.
    private Optional<String> describeFailure(Guest ending) throws InterruptedException {
        Qemu qemu = ending.qemu();
        boolean exited = qemu.hasExited() || qemu.isTerminating();
        if (isPoweredOff(ending) || !(exited || frozen)) {
            return Optional.empty();
        }
        return Optional.of((ending.isActive() ? "QEMU " : "the standby QEMU ")
                + (exited ? qemu.describeExit() : "does not answer"));
    }

    private static boolean isPoweredOff(@Nullable Guest candidate) {
        return candidate != null && candidate.isActive() && candidate.qemu().isPoweredOff();
    }

    private void noteExit(Guest ended, Optional<String> failure) {
        retryTime = RetryTime.none(System.nanoTime());
        if (isPoweredOff(ended)) {
            if (!stopping) {
                poweredOn = false;
            }
            problem = null;
        } else if (failure.isPresent()) {
            problem = failure.get();
            LOG.warn("{}: {}", node.name(), problem);
            retryTime = retryTime.fixed(System.nanoTime(), RETRY, Optional.empty());
        }
    }

    /// Does not wait for QEMU's requests, because a checkpoint may hold them until the demotion cancels it.
    private void handOver() throws IOException, InterruptedException {
        Guest ending = guest;
        boolean parked = requireSender().protection().stream() == Situation.StreamState.PARKED;
        killGuest();
        if (!parked && isPoweredOff(ending)) {
            // QEMU seemed to hang, but reported a power-off after the policy's decision.
            endGuest();
            return;
        }
        try {
            node.order(Order.Supervise.HAND_OVER);
        } catch (QmpException e) {
            problem = "cannot move the guest: " + e.description();
            LOG.warn("{}: {}", node.name(), problem);
        }
    }

    private void protect() {
        node.state().session().ifPresent(session -> {
            Sender started = new Sender(node, requireGuest(), peer, session, samples);
            started.start();
            sender = started;
        });
    }

    /// A checkpoint of the disks alone would discard a standby guest that takes checkpoints.
    private void checkpoint() {
        Sender stream = sender;
        if (stream != null && stream.isReady()) {
            stream.requestCheckpoint();
        } else {
            node.submit(new Order.Checkpoint());
        }
    }

    /// Is repeated until QEMU has left COLO.
    private void endProtection() throws InterruptedException {
        Sender stream = requireSender();
        stream.close("the secondary was lost");
        Guest current = guest;
        if (current != null) {
            current.stopHoldingOutput();
            try {
                if (!stream.releaseGuest()) {
                    return;
                }
            } catch (IOException e) {
                LOG.debug("QEMU has not left COLO: {}", e.getMessage());
                return;
            }
            if (protectionWanted && poweredOn) {
                problem = stream.cause().getMessage();
                retryTime = retryTimeAfter(stream);
            }
        }
        endedProtections.incrementAndGet();
        sender = null;
    }

    /// Each copy of the memory slows or pauses the guest, so the delay grows unless the copy is not to blame.
    private RetryTime retryTimeAfter(Sender stream) {
        long now = System.nanoTime();
        Situation.Protection ended = stream.protection();
        Duration least = stream.cause() instanceof Unsupported ? UNSUPPORTED_RETRY : RETRY;
        boolean hostLost = ended.established()
                && !Policy.isInSession(node.state(), ended)
                && stream.unfinishedBytes() < LARGE_CHECKPOINT_BYTES;
        return stream.isStreaming() && !hostLost
                ? retryTime.doubled(now, least, stream.protectedTime())
                : retryTime.fixed(now, least, Optional.of(ended.session()));
    }

    private void powerDown() throws IOException, InterruptedException {
        if (forcedOff || (shutdownTimer != null && shutdownTimer.isStalled(0, options.shutdownTimeout()))) {
            LOG.warn("{}: the guest has not powered off, and is killed", node.name());
            killedOnShutdown = true;
            endGuest();
        } else if (shutdownTimer == null) {
            shutdownTimer = new StallTimer();
            LOG.atLevel(poweredOn ? Level.WARN : Level.INFO)
                    .log(
                            "{}: {}waiting up to {} s for the guest to power off",
                            node.name(),
                            poweredOn ? "no standby guest can take over; " : "",
                            options.shutdownTimeout().toSeconds());
            requireGuest().pressPowerButton();
        }
    }

    /// Starts a standby guest for a primary, and returns the receiver of its migration stream.
    ///
    /// @param primary the description of the primary's QEMU
    Relay startStandby(JsonNode primary) throws IOException, InterruptedException {
        if (stopping) {
            throw new IOException("it is stopping");
        }
        node.order(Order.Supervise.START_STANDBY);
        poweredOn = true;
        forcedOff = false;
        try {
            command.requireSame(primary);
            Guest standby = Guest.start(node, command, directory, options, true);
            guest = standby;
            standby.requireSame(primary);
            Relay started = new Relay(node, standby, options.guestTimeout());
            relay = started;
            problem = null;
            unsupported = Optional.empty();
            return started;
        } catch (IOException e) {
            endGuest();
            problem = e.getMessage();
            unsupported = Optional.of("the secondary cannot run a standby guest: " + e.getMessage());
            throw e;
        }
    }

    private Guest requireGuest() {
        return Objects.requireNonNull(guest);
    }

    private Sender requireSender() {
        return Objects.requireNonNull(sender);
    }

    /// Returns the guest; null if there is none. Any thread.
    @Nullable
    Guest guest() {
        return guest;
    }

    /// Returns the primary's migration stream; null if there is none. Any thread.
    @Nullable
    Sender sender() {
        return sender;
    }

    /// Returns why the last guest or the last protection has ended; null if that was no failure. Any thread.
    @Nullable
    String problem() {
        return problem;
    }

    /// Returns, once, why this secondary's configuration ruled out the last standby guest. Any thread.
    Optional<String> takeUnsupported() {
        Optional<String> reason = unsupported;
        unsupported = Optional.empty();
        return reason;
    }

    /// Sets whether the guest is to run. Any thread.
    void setPower(boolean on) {
        poweredOn = on;
    }

    /// Makes the policy power the guest off. Any thread.
    ///
    /// @param force whether to kill it at once
    void powerOff(boolean force) {
        killedOnShutdown = false;
        poweredOn = false;
        if (force) {
            forcedOff = true;
        }
    }

    /// Whether the guest was killed since [#powerOff]. Any thread.
    boolean wasKilled() {
        return killedOnShutdown;
    }

    /// Sets whether the guest is to be protected, and cancels the delay after a failure. Any thread.
    void setProtection(boolean wanted) {
        retryTime = RetryTime.none(System.nanoTime());
        problem = null;
        protectionWanted = wanted;
    }

    /// Returns the number of attempts to protect the guest that have ended. Any thread.
    long endedProtections() {
        return endedProtections.get();
    }

    /// Returns the time until the guest may be protected again. Any thread.
    Duration retryDelay() {
        return retryTime.remaining(System.nanoTime(), node.state().session());
    }

    /// Makes the policy move the guest to the peer, or power it off. Any thread.
    void stop() {
        stopping = true;
    }
}
