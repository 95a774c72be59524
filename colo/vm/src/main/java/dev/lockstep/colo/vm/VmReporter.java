package dev.lockstep.colo.vm;

import dev.lockstep.colo.machine.Advice;
import dev.lockstep.colo.machine.ReplicaState;
import dev.lockstep.colo.machine.Role;
import dev.lockstep.colo.machine.Standby;
import dev.lockstep.colo.machine.State;
import dev.lockstep.colo.node.SupervisedNode;
import dev.lockstep.colo.vm.Situation.GuestState;
import dev.lockstep.qmp.Json;
import java.util.List;
import java.util.Locale;
import java.util.Objects;
import java.util.Optional;
import org.jspecify.annotations.Nullable;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;
import org.slf4j.event.Level;

/// Reports the state of a virtual machine: in the status, and each change as a log line and a QMP event.
/// Only the supervisor's thread calls [#update]; the other methods are thread-safe.
final class VmReporter {
    private static final Logger LOG = LoggerFactory.getLogger("dev.lockstep.state.vm");
    private static final String CHANGED = "VM_STATE_CHANGED";
    private static final String CHECKPOINT = "VM_CHECKPOINT";

    private final SupervisedNode node;
    private final CheckpointLog checkpoints = new CheckpointLog();
    private VmState state = VmState.WAITING;
    private @Nullable String problem;

    VmReporter(SupervisedNode node) {
        this.node = node;
        List.of(CHANGED, CHECKPOINT).forEach(node.monitor()::announce);
    }

    /// Records a checkpoint of the primary.
    void checkpoint(CheckpointLog.Sample sample) {
        checkpoints.add(sample);
        node.monitor()
                .event(
                        CHECKPOINT,
                        Json.object()
                                .put("name", node.name())
                                .put(
                                        "pause-ms",
                                        CheckpointLog.millis(sample.pause().toNanos()))
                                .put(
                                        "storage-wait-ms",
                                        CheckpointLog.millis(
                                                sample.storageWait().toNanos()))
                                .put("bytes", sample.bytes()));
    }

    /// Reports what has changed since the last call.
    void update(GuestRunner runner) {
        Situation now = runner.situation();
        VmState next = stateOf(runner, now);
        if (next != state) {
            String cause = cause(runner, now, next);
            boolean alarming = (takesCheckpoints(state) && next == VmState.UNPROTECTED)
                    || next == VmState.SUSPENDED
                    || next == VmState.LINK_DOWN;
            LOG.atLevel(alarming ? Level.WARN : Level.INFO)
                    .log(
                            "{}: guest {} -> {}{}",
                            node.name(),
                            state.label(),
                            next.label(),
                            cause == null ? "" : " (%s)".formatted(cause));
            node.monitor()
                    .event(
                            CHANGED,
                            Json.object()
                                    .put("name", node.name())
                                    .put("from", state.label())
                                    .put("to", next.label())
                                    .put("cause", Objects.requireNonNullElse(cause, "")));
            if (takesCheckpoints(state) && !takesCheckpoints(next)) {
                checkpoints.reset();
            }
            state = next;
        }
        String current = runner.problem();
        if (state == VmState.UNPROTECTED
                && now.node().state() == State.RUNNING
                && current != null
                && !current.equals(problem)) {
            LOG.warn("{}: the guest runs unprotected: {}", node.name(), current);
            problem = current;
        } else if (state == VmState.PROTECTED) {
            problem = null;
        }
    }

    VmStatus status(GuestRunner runner) {
        Situation now = runner.situation();
        VmState current = stateOf(runner, now);
        Guest guest = runner.guest();
        Guest active = guest != null && guest.isActive() && now.guest() != GuestState.EXITED ? guest : null;
        long retryMs = runner.retryDelay().toMillis();
        return new VmStatus(
                node.name(),
                now.node().role().name().toLowerCase(Locale.ROOT),
                current.label(),
                VmState.isFaultTolerant(now)
                        && current != VmState.LINK_DOWN
                        && node.arbiterFault().isEmpty(),
                Optional.ofNullable(cause(runner, now, current))
                        .or(node::arbiterFault)
                        .orElse(null),
                active == null ? null : active.isBooted() ? VmStatus.BOOT : VmStatus.TAKEOVER,
                guest == null ? null : guest.qemu().pid(),
                active == null ? null : Objects.toString(active.console(), null),
                active == null ? null : active.directory().publicQmp().toString(),
                takesCheckpoints(current) ? checkpoints.summary() : null,
                current == VmState.UNPROTECTED && retryMs > 0 ? retryMs : null,
                guest == null ? List.of() : guest.warnings());
    }

    private static boolean takesCheckpoints(VmState state) {
        return state == VmState.PROTECTED || state == VmState.LINK_DOWN;
    }

    private static Optional<String> networkFault(GuestRunner runner) {
        return Optional.ofNullable(runner.guest()).flatMap(Guest::networkFault);
    }

    /// An attempt that one of the hosts rejects at once is no change of state.
    private static VmState stateOf(GuestRunner runner, Situation now) {
        VmState state = VmState.of(now);
        if (state == VmState.PROTECTED && networkFault(runner).isPresent()) {
            return VmState.LINK_DOWN;
        }
        Sender sender = runner.sender();
        return state == VmState.PROTECTING && (sender == null || !sender.isStreaming()) ? VmState.UNPROTECTED : state;
    }

    private static @Nullable String cause(GuestRunner runner, Situation now, VmState state) {
        ReplicaState node = now.node();
        return switch (state) {
            case PROTECTED, PROTECTING, LOADING -> null;
            case LINK_DOWN -> networkFault(runner).orElse(null);
            case SHUT_OFF -> "the guest has powered off; `lockstep vm start` on the primary boots it";
            case SUSPENDED ->
                "the peer is lost and may be running the guest, and the arbiter has not allowed this node to continue";
            case STANDBY -> node.isConnected() || node.role() == Role.PRIMARY ? null : withoutPrimary(node);
            case UNPROTECTED -> {
                if (now.guest() == GuestState.FROZEN) {
                    yield "QEMU does not answer; kill it to boot the guest again";
                }
                if (!now.poweredOn()) {
                    yield "the guest is being stopped";
                }
                if (!now.protectionWanted()) {
                    yield "the protection is turned off; `lockstep vm protect` turns it on";
                }
                yield node.state() == State.RUNNING ? protectionProblem(runner) : withoutSecondary(node);
            }
            case WAITING -> {
                if (node.role() == Role.PRIMARY || node.state() == State.FAILED) {
                    yield node.error()
                            .orElseGet(() -> Objects.requireNonNullElse(runner.problem(), "the guest is starting"));
                }
                yield node.isConnected()
                        ? Objects.requireNonNullElse(runner.problem(), "the peer is the primary")
                        : withoutPrimary(node);
            }
        };
    }

    private static String protectionProblem(GuestRunner runner) {
        Sender sender = runner.sender();
        String problem = sender != null && sender.isStreaming() && sender.isEnded()
                ? sender.cause().getMessage()
                : runner.problem();
        return Objects.requireNonNullElse(problem, "the standby guest is starting");
    }

    private static String withoutSecondary(ReplicaState node) {
        return node.state() == State.SYNCING
                ? "the secondary's disks are being resynchronised"
                : "the secondary is not connected"
                        + node.error().map(": "::concat).orElse("");
    }

    private static String withoutPrimary(ReplicaState node) {
        if (node.record().isEmpty()) {
            return "the pair is new; " + node.advice().map(Advice::text).orElse("run `lockstep vm promote`");
        }
        return node.standby() == Standby.READY && !node.settings().arbitrated()
                ? "the primary is not connected; if its host is switched off, run `lockstep vm failover`"
                : "the primary is not connected";
    }
}
