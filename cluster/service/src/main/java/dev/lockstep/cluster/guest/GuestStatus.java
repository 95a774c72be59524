package dev.lockstep.cluster.guest;

import com.fasterxml.jackson.annotation.JsonEnumDefaultValue;
import dev.lockstep.cluster.advice.Action;
import dev.lockstep.cluster.advice.Advice;
import dev.lockstep.cluster.advice.Note;
import dev.lockstep.cluster.catalog.ClusterView;
import dev.lockstep.cluster.guest.Guest.Condition;
import dev.lockstep.cluster.guest.Guest.Phase;
import dev.lockstep.cluster.guest.Guest.Request;
import dev.lockstep.cluster.host.ShutdownRecord;
import java.util.ArrayList;
import java.util.List;
import java.util.Locale;
import java.util.Optional;
import org.jspecify.annotations.Nullable;

/// The status of a guest.
///
/// @param state `running`, `paused`, `resuming`, `migrating`, `stopping`, `stopped`, `fencing` (it waits for its
///     volumes), `starting`, `lost` (its host has no lease) or `removing`
/// @param requested `running` or `stopped`
/// @param destination the host that it is migrating to; null if there is none
/// @param pauseReason `operator`, `I/O error`, `no space`, `service stopped` or `libvirt`; null unless it is
///     paused
/// @param restartCause why it was last restarted, since it was last stopped; null if it was not
/// @param policy what `guest set` has stored
/// @param notes what needs attention, one message each
@SuppressWarnings("InvalidParam") // The comment names a value.
public record GuestStatus(
        String name,
        State state,
        State requested,
        String host,
        @Nullable String destination,
        List<String> volumes,
        int restartAfterSeconds,
        @Nullable PauseReason pauseReason,
        @Nullable String restartCause,
        GuestPolicy policy,
        List<Note> notes) {
    /// The state of a guest.
    public enum State {
        RUNNING,
        PAUSED,
        RESUMING,
        MIGRATING,
        STOPPING,
        STOPPED,
        FENCING,
        STARTING,
        LOST,
        REMOVING,
        /// Only `guest-remove` returns it.
        REMOVED,
        /// A state of a later release.
        @JsonEnumDefaultValue
        UNKNOWN;

        @Override
        public String toString() {
            return name().toLowerCase(Locale.ROOT);
        }
    }

    /// Why a guest is paused.
    public enum PauseReason {
        OPERATOR,
        IO_ERROR,
        NO_SPACE,
        SERVICE_STOPPED,
        LIBVIRT,
        /// A reason of a later release.
        @JsonEnumDefaultValue
        UNKNOWN;

        @Override
        public String toString() {
            return this == IO_ERROR
                    ? "I/O error"
                    : name().toLowerCase(Locale.ROOT).replace('_', ' ');
        }
    }

    static GuestStatus of(Guest guest, ClusterView view, GuestPolicy policy, List<Note> policyNotes) {
        List<String> volumes = List.copyOf(guest.definition().volumes());
        State state = state(guest, view);
        List<Note> notes = new ArrayList<>(policyNotes);
        conditionNote(guest).filter(_ -> state != State.LOST).ifPresent(notes::add);
        if (state == State.LOST) {
            notes.add(startHost(guest.host())
                    .note("its host %s is offline or cut off from etcd".formatted(guest.host())));
        } else if (state == State.FENCING || state == State.REMOVING) {
            volumes.stream()
                    .filter(volume -> !guest.fenced().contains(volume))
                    .forEach(volume -> notes.add(Advice.WAIT.note("it waits for the primary of the volume " + volume)));
        }
        if (guest.phase() == Phase.STARTING
                && GuestCatalog.hosts(view, "").drained().contains(guest.host())) {
            notes.add(Advice.to(Action.RESUME_HOST)
                    .onHost(guest.host())
                    .note("it waits for a host with libvirt, because %s is drained".formatted(guest.host())));
        }
        if (!guest.error().isEmpty()) {
            // `guest start` clears the error, but a drain repeats the migration.
            boolean blocksDrain = guest.hasInstance()
                    && GuestCatalog.hosts(view, "").drained().contains(guest.host());
            Note error = Note.of(
                    guest.error(),
                    Advice.WAIT,
                    blocksDrain ? Advice.to(Action.RESUME_HOST).onHost(guest.host()) : start(guest));
            boolean mayStay = guest.phase() == Phase.RUNNING
                    && policyNotes.stream().allMatch(Note::isNotice)
                    && GuestCatalog.hosts(view, "").takesGuests(guest.host());
            notes.add(mayStay ? error.asNotice() : error);
        }
        for (String host : deposed(guest, view)) {
            if (!view.isOnline(host)) {
                notes.add(startHost(host)
                        .note("an old instance may still run on %s, where it cannot write".formatted(host)));
            }
        }
        return new GuestStatus(
                guest.name(),
                state,
                requested(guest),
                guest.host(),
                guest.phase() == Phase.MIGRATING ? guest.destination() : null,
                volumes,
                guest.definition().restartAfterSeconds(),
                state == State.PAUSED ? pauseReason(guest) : null,
                guest.restartCause().isEmpty() ? null : guest.restartCause(),
                policy,
                notes);
    }

    static @Nullable PauseReason pauseReason(Guest guest) {
        return switch (guest.condition()) {
            case SUSPENDED -> PauseReason.OPERATOR;
            case PAUSED -> PauseReason.LIBVIRT;
            case IO_ERROR -> PauseReason.IO_ERROR;
            case NO_SPACE -> PauseReason.NO_SPACE;
            case SERVICE_STOPPED -> PauseReason.SERVICE_STOPPED;
            default -> null;
        };
    }

    private static Advice start(Guest guest) {
        return Advice.to(Action.START_GUEST).onGuest(guest.name());
    }

    private static Advice startHost(String host) {
        return Advice.to(Action.START_HOST).onHost(host);
    }

    private static Optional<Note> conditionNote(Guest guest) {
        return Optional.ofNullable(
                switch (guest.condition()) {
                    case PAUSED ->
                        start(guest)
                                .note(
                                        "libvirt has paused it; see `virsh domstate --reason` on %s. `lockstep guest start` resumes it"
                                                .formatted(guest.host()));
                    case IO_ERROR ->
                        Advice.WAIT.note("an I/O error has paused it; it continues when its volumes serve again");
                    case NO_SPACE ->
                        Advice.WAIT.note(
                                "it is paused for lack of space; it continues when the pools of its volumes have some");
                    case SERVICE_STOPPED ->
                        Note.of(
                                ("its I/O waits until the service on %s runs again. It is restarted elsewhere if that host loses"
                                                + " power or its network, or after `lockstep guest start`")
                                        .formatted(guest.host()),
                                startHost(guest.host()),
                                start(guest));
                    case RELOCATING ->
                        Note.of(
                                "it is shutting down, to start on another host. If it ignores the power button, run `lockstep guest stop --force` and `lockstep guest start`, or only the latter to keep it running",
                                Advice.WAIT,
                                Advice.to(Action.RESTART_GUEST).onGuest(guest.name()));
                    case WRITES_LOST -> Advice.WAIT.note("a volume has lost some of its writes, so it is restarted");
                    default -> null;
                });
    }

    public static State requested(Guest guest) {
        return guest.request() == Request.RUNNING ? State.RUNNING : State.STOPPED;
    }

    public static State state(Guest guest, ClusterView view) {
        if (guest.request() == Request.REMOVED) {
            return State.REMOVING;
        }
        boolean halted = ShutdownRecord.of(view.catalog()).isPresent();
        if (halted && guest.phase() == Phase.STARTING) {
            return State.STOPPED;
        }
        if (guest.phase() != Phase.OFF && view.isCurrent() && !view.isOnline(guest.host())) {
            return guest.condition() == Condition.SERVICE_STOPPED ? State.PAUSED : State.LOST;
        }
        return switch (guest.phase()) {
            case OFF -> State.STOPPED;
            case STARTING ->
                guest.request() != Request.RUNNING ? State.STOPPING : guest.isFenced() ? State.STARTING : State.FENCING;
            case RUNNING -> {
                if (guest.request() != Request.RUNNING
                        || guest.condition() == Condition.WRITES_LOST
                        || guest.condition() == Condition.RELOCATING
                        || (halted && guest.condition() == Condition.HALTING)) {
                    yield State.STOPPING;
                }
                if (guest.condition() == Condition.RESUME_REQUESTED) {
                    yield State.RESUMING;
                }
                yield pauseReason(guest) == null ? State.RUNNING : State.PAUSED;
            }
            case MIGRATING, RESUMING -> State.MIGRATING;
        };
    }

    /// Returns the deposed hosts that still belong to the cluster.
    public static List<String> deposed(Guest guest, ClusterView view) {
        return view.catalog().presentNames(guest.deposed()::contains);
    }

    /// Whether the guest runs on a host, or is about to, so that a drain of that host is not complete.
    public boolean isActiveOn(String name) {
        return (host.equals(name) || name.equals(destination)) && state != State.STOPPED && state != State.REMOVING;
    }

    /// Whether it is off and no start is requested, so that its volumes may be overwritten. While the cluster shuts
    /// down, a guest also has the state `stopped` if it will start again.
    public boolean isStopped() {
        return state == State.STOPPED && requested == State.STOPPED;
    }

    /// Whether it runs, and is neither paused, migrating nor stopping.
    public boolean isRunning() {
        return state == State.RUNNING;
    }

    /// Whether its host is offline.
    public boolean isLost() {
        return state == State.LOST;
    }

    /// Whether it waits for its volumes, or is paused by another cause than the operator.
    public boolean isBlocked() {
        return state == State.FENCING || (state == State.PAUSED && pauseReason != PauseReason.OPERATOR);
    }
}
