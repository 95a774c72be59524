package dev.lockstep.colo.vm;

import com.fasterxml.jackson.databind.JsonNode;
import dev.lockstep.colo.machine.Nonce;
import dev.lockstep.colo.machine.Order;
import dev.lockstep.colo.machine.ReplicaState;
import dev.lockstep.colo.machine.Role;
import dev.lockstep.colo.machine.Standby;
import dev.lockstep.colo.node.SupervisedNode;
import dev.lockstep.colo.vm.Situation.GuestState;
import dev.lockstep.qmp.QmpException;
import java.io.IOException;
import java.time.Duration;
import java.util.Objects;
import java.util.Optional;
import java.util.concurrent.locks.LockSupport;
import java.util.function.Consumer;
import org.jspecify.annotations.Nullable;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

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

    /// The limit of the delay, which doubles while attempts fail after they have begun to copy the memory.
    private static final Duration RETRY_MAX = Duration.ofMinutes(10);

    private final SupervisedNode node;
    private final VmOptions options;
    private final QemuCommand command;
    private final RunDirectory directory;
    private final PeerSupervisor peer;
    private final Consumer<CheckpointLog.Sample> samples;
    private final StallTimer qemuTimer = new StallTimer();
    private final StallTimer streamTimer = new StallTimer();
    private final StallTimer shutdownTimer = new StallTimer();

    private volatile @Nullable Guest guest;
    private volatile @Nullable Sender sender;
    private volatile @Nullable Relay relay;
    private volatile boolean suspended;
    private volatile boolean frozen;
    private volatile boolean poweredOn = true;
    private volatile boolean stopping;
    private volatile long retryNanos = System.nanoTime();

    /// The session in which protection failed. The delay does not apply to a later one.
    private volatile Optional<Nonce> failedSession = Optional.empty();

    /// Why the last guest or the last protection has ended; null if that was no failure.
    private volatile @Nullable String problem;

    /// Secondary: why the last standby guest cannot work with this configuration.
    private volatile Optional<String> unsupported = Optional.empty();

    private Duration retryDelay = Duration.ZERO;
    private boolean poweringDown;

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
        boolean retryDue = now - retryNanos >= 0
                || failedSession
                        .filter(it -> !storage.session().equals(Optional.of(it)))
                        .isPresent();
        return new Situation(storage, now, state, protection, on, stopping, retryDue);
    }

    private GuestState stateOf(Guest current) {
        Relay stream = relay;
        if (current.isActive()) {
            if (current.qemu().hasExited() || isTerminatingWhileProtected(current)) {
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

    /// Such a QEMU may never exit: a checkpoint holds its last flush, and waits for memory that it no longer sends.
    private boolean isTerminatingWhileProtected(Guest current) {
        Sender stream = sender;
        return current.qemu().isTerminating()
                && stream != null
                && stream.protection().established();
    }

    /// Detects a QEMU or a migration stream that makes no progress.
    ///
    /// QEMU does not answer while it waits for its disks or sends a checkpoint, so neither counts as hanging.
    /// A stream that the secondary does not read is closed, after which a healthy QEMU answers again.
    void watch() throws InterruptedException {
        Guest current = guest;
        Sender stream = sender;
        long now = System.nanoTime();
        boolean busy = suspended || node.hasRequests() || (stream != null && stream.isWriting());
        frozen = qemuTimer.isStalled(
                current == null || busy ? now : current.qemu().answeredNanos(), options.guestTimeout());
        Duration limit = options.guestTimeout()
                .plus(stream != null && stream.isIdle() ? options.checkpointInterval() : Duration.ZERO);
        if (streamTimer.isStalled(stream == null ? now : stream.progress(), limit) && stream != null) {
            stream.close("the migration stream made no progress for %d s".formatted(limit.toSeconds()));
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
            noteExit(ending);
            ending.close();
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

    private void noteExit(Guest ending) throws InterruptedException {
        retryAfter(Duration.ZERO, Optional.empty());
        Qemu qemu = ending.qemu();
        boolean exited = qemu.hasExited() || qemu.isTerminating();
        if (ending.isActive() && qemu.isPoweredOff()) {
            poweredOn = stopping;
            problem = null;
        } else if (exited || frozen) {
            problem = (ending.isActive() ? "QEMU " : "the standby QEMU ")
                    + (exited ? qemu.describeExit() : "does not answer");
            LOG.warn("{}: {}", node.name(), problem);
            retryAfter(RETRY, Optional.empty());
        }
    }

    /// Does not wait for QEMU's requests, because a checkpoint may hold them until the demotion cancels it.
    private void handOver() throws IOException, InterruptedException {
        killGuest();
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
            IOException cause = stream.cause();
            problem = cause.getMessage();
            Situation.Protection ended = stream.protection();
            Duration least = cause instanceof Unsupported ? UNSUPPORTED_RETRY : RETRY;
            // Each copy of the memory slows or pauses the guest.
            boolean repeated =
                    stream.isStreaming() && !ended.established() && failedSession.equals(Optional.of(ended.session()));
            long doubled = Math.clamp(2 * retryDelay.toMillis(), least.toMillis(), RETRY_MAX.toMillis());
            retryAfter(repeated ? Duration.ofMillis(doubled) : least, Optional.of(ended.session()));
        }
        sender = null;
    }

    private void powerDown() throws IOException, InterruptedException {
        if (!poweringDown) {
            poweringDown = true;
            LOG.warn(
                    "{}: no standby guest can take over; waiting up to {} s for the guest to power off",
                    node.name(),
                    options.shutdownTimeout().toSeconds());
            try {
                JsonNode _ = requireGuest().qemu().execute("system_powerdown");
            } catch (IOException e) {
                LOG.warn("{}: cannot ask the guest to power off: {}", node.name(), e.getMessage());
            }
        } else if (shutdownTimer.isStalled(0, options.shutdownTimeout())) {
            LOG.warn("{}: the guest has not powered off, and is killed", node.name());
            endGuest();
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
        try {
            command.requireSame(primary);
            Guest standby = Guest.start(node, command, directory, options, true);
            guest = standby;
            Relay started = new Relay(
                    node,
                    directory.migration(),
                    options.guestTimeout(),
                    standby.migration().standbyPreparation());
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

    private void retryAfter(Duration delay, Optional<Nonce> session) {
        retryDelay = delay;
        failedSession = session;
        retryNanos = System.nanoTime() + delay.toNanos();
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

    /// Makes the policy move the guest to the peer, or power it off. Any thread.
    void stop() {
        stopping = true;
    }
}
