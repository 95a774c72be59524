package dev.lockstep.cluster.guest;

import java.util.HashSet;
import java.util.Set;
import java.util.function.Consumer;

/// A guest's record in the catalog. Its methods return the record after a transition.
///
/// @param host the only host that may run the guest
/// @param destination in the phase `MIGRATING`, the host that receives the guest. In the phase `RUNNING`, the
///     host that an operator has asked for, or [#ANY_HOST]. Otherwise empty
/// @param fenced the volumes whose primary has confirmed [#writers]
/// @param deposed the hosts that may still have an instance or a definition, which they must discard
/// @param failed the hosts that could not start or receive the guest since it last reached a host
/// @param error the cause of the last such failure; empty if there was none
record Guest(
        Definition definition,
        Request request,
        Phase phase,
        String host,
        String destination,
        Set<String> fenced,
        Set<String> deposed,
        Set<String> failed,
        String error) {
    /// The destination of a migration that any host may accept.
    static final String ANY_HOST = "*";

    /// The requested state. The names are stored in the catalog.
    enum Request {
        RUNNING,
        /// Off, after an orderly shutdown.
        STOPPED,
        /// Off at once.
        DESTROYED,
        /// No longer managed. The record is deleted when the volumes accept all hosts again.
        REMOVED
    }

    /// The state that the guest's host has recorded. The names are stored in the catalog.
    enum Phase {
        OFF,
        /// The host starts the guest when the fence is in effect.
        STARTING,
        RUNNING,
        MIGRATING,
        /// The guest has arrived on its host, and is paused there.
        RESUMING
    }

    Guest {
        fenced = Set.copyOf(fenced);
        deposed = Set.copyOf(deposed);
        failed = Set.copyOf(failed);
    }

    /// Returns the record of a new guest, which is started on a host unless it is running there.
    static Guest added(Definition definition, String host) {
        return new Guest(definition, Request.RUNNING, Phase.STARTING, host, "", Set.of(), Set.of(), Set.of(), "");
    }

    String name() {
        return definition.name();
    }

    /// Returns the hosts that may write to the guest's volumes; empty for all.
    Set<String> writers() {
        if (request == Request.REMOVED) {
            return Set.of();
        }
        return phase == Phase.MIGRATING ? Set.of(host, destination) : Set.of(host);
    }

    /// Whether every volume enforces [#writers].
    boolean isFenced() {
        return fenced.containsAll(definition.volumes());
    }

    Guest redefined(Definition next) {
        return edit(draft -> draft.definition = next);
    }

    Guest requested(Request next) {
        return edit(draft -> {
            draft.request = next;
            if (next == Request.RUNNING && phase == Phase.OFF) {
                draft.phase = Phase.STARTING;
            }
            if (phase != Phase.MIGRATING) {
                draft.destination = "";
            }
            if (next != request) {
                draft.forgetFailures();
            }
        });
    }

    /// Asks for a migration of a running guest, or withdraws the request if the destination is empty.
    Guest migrationRequested(String to) {
        return edit(draft -> {
            draft.destination = to;
            draft.forgetFailures();
        });
    }

    Guest fenceConfirmed(String volume) {
        return edit(draft -> draft.fenced.add(volume));
    }

    Guest running() {
        return edit(draft -> {
            draft.request = phase == Phase.OFF ? Request.RUNNING : request;
            draft.phase = Phase.RUNNING;
            draft.forgetFailures();
        });
    }

    Guest stopped() {
        return edit(draft -> {
            draft.request = Request.STOPPED;
            draft.phase = Phase.OFF;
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
            draft.destination = "";
            draft.phase = Phase.STARTING;
        });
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

    Guest migrationAborted(String cause) {
        return failedOn(destination, "cannot migrate to %s: %s".formatted(destination, cause))
                .edit(draft -> {
                    draft.deposed.add(destination);
                    draft.destination = "";
                    draft.phase = Phase.RUNNING;
                });
    }

    Guest startFailed(String cause) {
        return failedOn(host, "cannot start on %s: %s".formatted(host, cause));
    }

    private Guest failedOn(String failing, String message) {
        return edit(draft -> {
            draft.failed.add(failing);
            draft.error = message;
        });
    }

    Guest discardedOn(String former) {
        return edit(draft -> draft.deposed.remove(former));
    }

    /// Applies a change. Other writers void the confirmations. So does a new start, which then waits until each
    /// volume has a primary.
    private Guest edit(Consumer<Draft> change) {
        Draft draft = new Draft();
        change.accept(draft);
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
        final Set<String> fenced = new HashSet<>(Guest.this.fenced);
        final Set<String> deposed = new HashSet<>(Guest.this.deposed);
        final Set<String> failed = new HashSet<>(Guest.this.failed);

        void forgetFailures() {
            failed.clear();
            error = "";
        }

        Guest build() {
            return new Guest(definition, request, phase, host, destination, fenced, deposed, failed, error);
        }
    }
}
