package dev.lockstep.colo.node;

import dev.lockstep.colo.ColoMonitor;
import dev.lockstep.colo.Status;
import dev.lockstep.colo.arbiter.Fence;
import dev.lockstep.colo.machine.Action;
import dev.lockstep.colo.machine.DiskState;
import dev.lockstep.colo.machine.MemberStatus;
import dev.lockstep.colo.machine.MemberStatus.Condition;
import dev.lockstep.colo.machine.Membership;
import dev.lockstep.colo.machine.ModeChoice;
import dev.lockstep.colo.machine.ReplicaState;
import dev.lockstep.colo.machine.Role;
import dev.lockstep.colo.machine.State;
import java.util.LinkedHashMap;
import java.util.Locale;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;
import org.jspecify.annotations.Nullable;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;
import org.slf4j.event.Level;

/// Reports each change of a node's role, state, disk, connection, arbiter and members once: as a log line, as a QMP
/// event, and to the role hooks. Only the actor's thread reports.
final class NodeReporter implements AutoCloseable {
    private static final Logger LOG = LoggerFactory.getLogger("dev.lockstep.state.pair");

    private static final String NO_MEMBER = "none";

    private final NodeOptions options;
    private final ColoMonitor monitor;
    private final RoleHooks hooks;
    private final NodeHost.PromotionListener promotions;

    /// The primary that the membership record names.
    private Optional<String> primary;

    /// The primary that it named before; empty once this node has reported its promotion.
    private Optional<String> predecessor = Optional.empty();

    private Role role;
    private DiskState disk;
    private String connection = connection(false, false);
    private boolean arbiterFault;
    private long epoch;
    private boolean holdsWrites;

    /// The state of each member by name, at the last update.
    private Map<String, String> members = Map.of();

    /// The reason of the last change of state or role, which also explains what changes with it.
    private String cause = "start";

    /// Whether the primary was ordered to continue alone, so that the end of replication is no error.
    private volatile boolean goingAlone;

    NodeReporter(
            NodeOptions options,
            NodeHost.@Nullable Hosting hosting,
            ColoMonitor monitor,
            ReplicaState first,
            @Nullable Fence fence) {
        this.options = options;
        promotions = hosting == null ? NodeHost.PromotionListener.NONE : hosting.promotions();
        primary = first.membership().map(Membership::primary);
        this.monitor = monitor;
        hooks = new RoleHooks(options, fence);
        role = first.role();
        disk = first.diskState();
        epoch = first.epoch();
        if (options.settings.mode().source() == ModeChoice.Source.INFERRED) {
            LOG.info(
                    "{}: mode {}, because --mode is not set; a second guest needs --mode colo",
                    options.name,
                    first.mode().label());
        }
    }

    static String connection(boolean connected, boolean splitBrain) {
        return connected ? "connected" : splitBrain ? "split-brain" : "disconnected";
    }

    /// Lets the role hooks run.
    void enableHooks() {
        hooks.enable();
    }

    void expectGoingAlone() {
        goingAlone = true;
    }

    /// Returns the outcome of the last hook; null if none has run.
    Status.@Nullable Hook lastHook() {
        return hooks.last();
    }

    void stateChanged(ReplicaState node, Action.Changed changed) {
        Level level = changed.to() == State.FAILED
                ? Level.ERROR
                : changed.alarming() && !goingAlone ? Level.WARN : Level.INFO;
        LOG.atLevel(level)
                .log(
                        "{}: state {} -> {} ({}, epoch {})",
                        options.name,
                        changed.from().label(),
                        changed.to().label(),
                        changed.reason(),
                        changed.epoch());
        cause = changed.reason();
        monitor.changed(
                options.name, "state", changed.from().label(), changed.to().label(), cause);
        boolean replicated = changed.from() == State.RUNNING || changed.from() == State.SYNCING;
        if (changed.to() == State.FAILING_OVER) {
            monitor.coloExit(Role.SECONDARY, ColoMonitor.ExitReason.REQUEST);
        } else if (replicated && changed.to() != State.RUNNING && changed.to() != State.SYNCING) {
            boolean requested = goingAlone || !changed.alarming();
            monitor.coloExit(node.role(), requested ? ColoMonitor.ExitReason.REQUEST : ColoMonitor.ExitReason.ERROR);
            goingAlone = false;
        }
    }

    void roleChanged(ReplicaState node, Action.RoleChanged changed) {
        String to = label(changed.role());
        LOG.atLevel(changed.cause().isPlanned() ? Level.INFO : Level.WARN)
                .log(
                        "{}: {} to {} ({})",
                        options.name,
                        changed.role() == Role.PRIMARY ? "promoted" : "demoted",
                        to,
                        changed.reason());
        cause = changed.reason();
        monitor.changed(options.name, "role", label(role), to, cause);
        role = changed.role();
        hooks.run(node, changed);
        trackPrimary(node);
        if (role == Role.PRIMARY) {
            promotions.promoted(options.name, predecessor, changed.cause());
            predecessor = Optional.empty();
        }
    }

    private void trackPrimary(ReplicaState node) {
        Optional<String> named = node.membership().map(Membership::primary);
        if (!named.equals(primary)) {
            predecessor = primary;
            primary = named;
        }
    }

    /// Reports what differs from the previous state.
    ///
    /// @param fault why the arbiter cannot be used; null if it can
    void update(ReplicaState node, @Nullable String fault) {
        trackPrimary(node);
        if (node.diskState() != disk) {
            boolean failed = node.diskState() == DiskState.FAILED;
            String reason =
                    failed ? node.error().orElse(cause) : disk == DiskState.FAILED ? "the disk works again" : cause;
            report(
                    failed ? Level.ERROR : Level.INFO,
                    "disk",
                    disk.label(),
                    node.diskState().label(),
                    reason);
            disk = node.diskState();
        }
        String now = connection(node.isConnected(), node.isSplitBrain());
        if (!now.equals(connection)) {
            report(
                    Level.INFO,
                    "connection",
                    connection,
                    now,
                    node.isConnected()
                            ? "the peer is in the session"
                            : node.error().orElse(cause));
            connection = now;
        }
        if ((fault != null) != arbiterFault) {
            arbiterFault = fault != null;
            report(
                    arbiterFault ? Level.WARN : Level.INFO,
                    "arbiter",
                    arbiter(!arbiterFault),
                    arbiter(arbiterFault),
                    Objects.requireNonNullElse(fault, "it answers again"));
        }
        if (node.hasMembers()) {
            updateMembers(node);
        }
        if (node.durableEpoch() != epoch) {
            epoch = node.durableEpoch();
            monitor.epoch(options.name, epoch);
        }
    }

    /// A primary reports each member's state, and a secondary only that a member was added or removed.
    private void updateMembers(ReplicaState node) {
        Map<String, String> before = members;
        members = new LinkedHashMap<>();
        for (MemberStatus status : node.members()) {
            String name = status.member().name();
            String from = before.getOrDefault(name, NO_MEMBER);
            String to = status.condition().label();
            members.put(name, to);
            boolean isNews = from.equals(NO_MEMBER) ? !before.isEmpty() : role == Role.PRIMARY && !status.primary();
            if (isNews && !from.equals(to)) {
                boolean lost = status.condition() == Condition.DISCONNECTED
                        && status.error().isPresent();
                String reason = switch (status.condition()) {
                    case IN_SYNC -> "it has every write";
                    case SYNCING -> "it has joined the primary";
                    case DISCONNECTED, UNKNOWN ->
                        from.equals(NO_MEMBER)
                                ? "it has been added"
                                : status.error().orElse("it has no session");
                };
                reportMember(lost ? Level.WARN : Level.INFO, name, from, to, reason);
            }
        }
        before.forEach((name, from) -> {
            if (!members.containsKey(name)) {
                reportMember(Level.INFO, name, from, NO_MEMBER, "it has been removed");
            }
        });
        if (node.holdsWrites() != holdsWrites) {
            holdsWrites = node.holdsWrites();
            report(
                    Level.INFO,
                    "writes",
                    writes(!holdsWrites),
                    writes(holdsWrites),
                    node.holdReason()
                            .filter(_ -> holdsWrites)
                            .map(reason -> "they wait for " + reason)
                            .orElse(role == Role.PRIMARY ? "enough members are in sync" : cause));
        }
    }

    private static String writes(boolean held) {
        return held ? "suspended" : "allowed";
    }

    private void reportMember(Level level, String member, String from, String to, String reason) {
        LOG.atLevel(level).log("{}: member {} {} -> {} ({})", options.name, member, from, to, reason);
        monitor.memberChanged(options.name, member, from, to, reason);
    }

    static String arbiter(boolean fault) {
        return fault ? "unavailable" : "available";
    }

    private void report(Level level, String what, String from, String to, String reason) {
        LOG.atLevel(level).log("{}: {} {} -> {} ({})", options.name, what, from, to, reason);
        monitor.changed(options.name, what, from, to, reason);
    }

    private static String label(Role role) {
        return role.name().toLowerCase(Locale.ROOT);
    }

    @Override
    public void close() {
        hooks.close();
    }
}
