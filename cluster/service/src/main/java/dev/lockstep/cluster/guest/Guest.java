package dev.lockstep.cluster.guest;

import dev.lockstep.cluster.catalog.Sorted;
import dev.lockstep.cluster.guest.domain.Definition;
import dev.lockstep.cluster.guest.libvirt.Instance;
import java.util.HashMap;
import java.util.HashSet;
import java.util.Map;
import java.util.Objects;
import java.util.Set;
import java.util.function.Consumer;

/// A guest's record in the catalog. Its methods return the record after a transition.
///
/// @param host the only host that may run the guest
/// @param destination in the phase `MIGRATING`, the host that receives the guest. In the phase `RUNNING`, the
///     host that an operator has asked for, or [#ANY_HOST]. In the phase `STARTING`, [#ANY_HOST] while its host
///     offers it to better ones, and that host once it keeps it. Otherwise empty
/// @param fenced the volumes whose primary has confirmed [#writers]
/// @param deposed the hosts that may still have an instance or a definition, which they must discard
/// @param failed the hosts that could not start or receive the guest since it last reached a host
/// @param error the cause of the last such failure; empty if there was none
/// @param condition what applies to the instance beyond its phase
/// @param restartCause why the guest was last restarted, since it was last stopped; empty if it was not
/// @param histories each volume's history when the host's service stopped or a forced recovery began, until that
///     host has found that no writes were lost meanwhile
public record Guest(
        Definition definition,
        Request request,
        Phase phase,
        String host,
        String destination,
        Set<String> fenced,
        Set<String> deposed,
        Set<String> failed,
        String error,
        Condition condition,
        String restartCause,
        Map<String, String> histories) {
    /// The destination of a migration that any host may accept.
    public static final String ANY_HOST = "*";

    /// The requested state. The names are stored in the catalog.
    public enum Request {
        RUNNING,
        /// Off, after an orderly shutdown.
        STOPPED,
        /// Off at once.
        DESTROYED,
        /// No longer managed. The record is deleted when the volumes accept all hosts again.
        REMOVED
    }

    /// The state that the guest's host has recorded. The names are stored in the catalog.
    public enum Phase {
        OFF,
        /// The host starts the guest when the fence is in effect.
        STARTING,
        RUNNING,
        MIGRATING,
        /// The guest has arrived on its host, and is paused there.
        RESUMING
    }

    /// The condition of a guest's instance. The names are stored in the catalog.
    public enum Condition {
        NORMAL,
        /// Paused by an operator.
        SUSPENDED,
        /// Paused by libvirt, for another reason than an I/O error.
        PAUSED,
        IO_ERROR,
        NO_SPACE,
        /// `guest start` waits for the host to resume it.
        RESUME_REQUESTED,
        /// Its host's service was stopped cleanly, and has left it running.
        SERVICE_STOPPED,
        /// It is powered off and started again, because its caches do not match its volumes.
        WRITES_LOST,
        /// It cannot migrate off its drained host, so it is shut down and started on another one.
        RELOCATING,
        /// `cluster shutdown` stops it, so its end is not a request to stay off.
        HALTING;

        public static Condition of(Instance instance) {
            return switch (instance) {
                case SUSPENDED -> SUSPENDED;
                case PAUSED -> PAUSED;
                case IO_ERROR -> IO_ERROR;
                case NO_SPACE -> NO_SPACE;
                default -> NORMAL;
            };
        }

        /// Whether the guest is started again however its instance ends.
        public boolean forcesRestart() {
            return this == WRITES_LOST || this == HALTING || this == RELOCATING;
        }
    }

    public Guest {
        condition = Objects.requireNonNullElse(condition, Condition.NORMAL);
        restartCause = Objects.requireNonNullElse(restartCause, "");
        histories = Sorted.copyOf(Objects.requireNonNullElse(histories, Map.of()));
        fenced = Sorted.copyOf(fenced);
        deposed = Sorted.copyOf(deposed);
        failed = Sorted.copyOf(failed);
    }

    /// Returns the record of a new guest, which is started on a host unless it is running there.
    public static Guest added(Definition definition, String host) {
        return new Guest(
                definition,
                Request.RUNNING,
                Phase.STARTING,
                host,
                host,
                Set.of(),
                Set.of(),
                Set.of(),
                "",
                Condition.NORMAL,
                "",
                Map.of());
    }

    public String name() {
        return definition.name();
    }

    /// Returns the hosts that may write to the guest's volumes; empty for all.
    public Set<String> writers() {
        if (request == Request.REMOVED) {
            return Set.of();
        }
        return phase == Phase.MIGRATING ? Set.of(host, destination) : Set.of(host);
    }

    /// Whether the record shows a QEMU process.
    public boolean hasInstance() {
        return phase != Phase.OFF && phase != Phase.STARTING;
    }

    /// Whether every volume enforces [#writers].
    public boolean isFenced() {
        return fenced.containsAll(definition.volumes());
    }

    public Guest redefined(Definition next) {
        return edit(draft -> {
            draft.definition = next;
            draft.fenced.retainAll(next.volumes());
        });
    }

    public Guest requested(Request next) {
        return edit(draft -> {
            draft.request = next;
            if (next == Request.RUNNING && phase == Phase.OFF) {
                draft.phase = Phase.STARTING;
            }
            if (phase != Phase.MIGRATING) {
                draft.destination = "";
            }
            if (next != request || phase == Phase.RUNNING) {
                draft.forgetFailures();
            }
        });
    }

    /// Asks the host to resume the instance if it is paused. If that host's service is stopped, the guest no
    /// longer waits for it.
    public Guest resumeRequested() {
        return phase == Phase.RUNNING && condition != Condition.WRITES_LOST ? in(Condition.RESUME_REQUESTED) : this;
    }

    public Guest in(Condition next) {
        return edit(draft -> draft.condition = next);
    }

    public Guest withHistories(Map<String, String> next) {
        return edit(draft -> draft.histories = next);
    }

    /// Records a volume's history for the instance, unless an earlier one is recorded.
    public Guest withHistory(String volume, String history) {
        Map<String, String> next = new HashMap<>(histories);
        next.putIfAbsent(volume, history);
        return hasInstance() ? withHistories(next) : this;
    }

    /// Lets better hosts take a guest that is starting, or ends that offer. Any host may take a running guest.
    public Guest offered(boolean open) {
        return edit(draft -> draft.destination = open ? ANY_HOST : host);
    }

    /// Asks for a migration of a running guest, or withdraws the request if the destination is empty.
    public Guest migrationRequested(String to) {
        return edit(draft -> {
            draft.destination = to;
            draft.forgetFailures();
        });
    }

    public Guest fenceConfirmed(String volume) {
        return edit(draft -> draft.fenced.add(volume));
    }

    public Guest running() {
        return edit(draft -> {
            draft.request = phase == Phase.OFF ? Request.RUNNING : request;
            draft.destination = phase == Phase.STARTING ? "" : destination;
            draft.phase = Phase.RUNNING;
            draft.forgetFailures();
        });
    }

    Guest stopped() {
        return edit(draft -> {
            draft.request = Request.STOPPED;
            draft.phase = Phase.OFF;
            draft.condition = Condition.NORMAL;
            draft.restartCause = "";
            draft.destination = "";
            draft.forgetFailures();
        });
    }

    /// Assigns the guest to a host that has no instance. Any other host in the record is deposed.
    Guest startingOn(String next) {
        return edit(draft -> {
            draft.deposed.addAll(writers());
            draft.deposed.remove(next);
            draft.host = next;
            draft.destination = next.equals(host) ? "" : next;
            draft.phase = Phase.STARTING;
            draft.condition = Condition.NORMAL;
        });
    }

    /// Starts a guest again whose instance has ended or is lost.
    ///
    /// @param cause empty if the instance was meant to end
    Guest restartingOn(String next, String cause) {
        return startingOn(next).edit(draft -> draft.restartCause = cause);
    }

    Guest migratingTo(String next) {
        return edit(draft -> {
            draft.destination = next;
            draft.phase = Phase.MIGRATING;
        });
    }

    Guest migrated() {
        return edit(draft -> {
            draft.deposed.add(host);
            draft.host = destination;
            draft.destination = "";
            draft.phase = Phase.RESUMING;
        });
    }

    public Guest migrationAborted(String cause) {
        return failedOn(destination, "cannot migrate to %s: %s".formatted(destination, cause))
                .edit(draft -> {
                    draft.deposed.add(destination);
                    draft.destination = "";
                    draft.phase = Phase.RUNNING;
                });
    }

    public Guest startFailed(String cause) {
        return failedOn(host, "cannot start on %s: %s".formatted(host, cause));
    }

    private Guest failedOn(String failing, String message) {
        return edit(draft -> {
            draft.failed.add(failing);
            draft.error = message;
        });
    }

    public Guest discardedOn(String former) {
        return edit(draft -> draft.deposed.remove(former));
    }

    /// Applies a change. Other writers void the confirmations. So does a new start, which then waits until each
    /// volume has a primary.
    private Guest edit(Consumer<Draft> change) {
        Draft draft = new Draft();
        change.accept(draft);
        if (!draft.build().hasInstance()) {
            draft.histories = Map.of();
        }
        Guest next = draft.build();
        if (!next.writers().equals(writers()) || (next.phase == Phase.STARTING && phase != Phase.STARTING)) {
            draft.fenced.clear();
        }
        return draft.build();
    }

    private final class Draft {
        Definition definition = Guest.this.definition;
        Request request = Guest.this.request;
        Phase phase = Guest.this.phase;
        String host = Guest.this.host;
        String destination = Guest.this.destination;
        String error = Guest.this.error;
        Condition condition = Guest.this.condition;
        String restartCause = Guest.this.restartCause;
        Map<String, String> histories = Guest.this.histories;
        final Set<String> fenced = new HashSet<>(Guest.this.fenced);
        final Set<String> deposed = new HashSet<>(Guest.this.deposed);
        final Set<String> failed = new HashSet<>(Guest.this.failed);

        void forgetFailures() {
            failed.clear();
            error = "";
        }

        Guest build() {
            return new Guest(
                    definition,
                    request,
                    phase,
                    host,
                    destination,
                    fenced,
                    deposed,
                    failed,
                    error,
                    condition,
                    restartCause,
                    histories);
        }
    }
}
