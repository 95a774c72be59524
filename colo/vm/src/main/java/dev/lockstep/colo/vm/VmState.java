package dev.lockstep.colo.vm;

import dev.lockstep.colo.machine.Role;
import dev.lockstep.colo.machine.State;
import dev.lockstep.colo.vm.Situation.GuestState;
import dev.lockstep.colo.vm.Situation.StreamState;
import java.util.Locale;

/// The protection state of a virtual machine on one host.
enum VmState {
    /// No QEMU runs on this host.
    WAITING,
    /// The guest is powered off, and stays off until `lockstep vm start`.
    SHUT_OFF,
    /// The guest runs on this host only.
    UNPROTECTED,
    /// The guest's memory is being copied to the secondary.
    PROTECTING,
    /// The guest runs, and the secondary can continue it from the last checkpoint.
    PROTECTED,
    /// The secondary can continue the guest, but a tap device of this host is down.
    LINK_DOWN,
    /// The guest is stopped, because the peer may have been promoted.
    SUSPENDED,
    /// This secondary is receiving the guest's memory.
    LOADING,
    /// This secondary has the guest at the last checkpoint.
    STANDBY;

    /// Returns the state that a situation amounts to. It does not know of [#LINK_DOWN].
    static VmState of(Situation now) {
        return switch (now.guest()) {
            case NONE, EXITED, BROKEN -> now.poweredOn() ? WAITING : SHUT_OFF;
            case SUSPENDED -> SUSPENDED;
            case STANDBY, DETACHED ->
                switch (now.node().standby()) {
                    case READY -> STANDBY;
                    case LOADING -> LOADING;
                    case NONE -> now.node().role() == Role.PRIMARY ? STANDBY : WAITING;
                    case DISCARDED -> WAITING;
                };
            case ACTIVE, FROZEN ->
                now.protection()
                        .filter(it -> it.stream() == StreamState.OPEN || it.stream() == StreamState.PARKED)
                        .filter(it -> Policy.isInSession(now.node(), it))
                        .map(it -> it.established() ? PROTECTED : PROTECTING)
                        .orElse(UNPROTECTED);
        };
    }

    /// Whether the guest of a situation runs on one host, and would continue on the other.
    static boolean isFaultTolerant(Situation now) {
        return switch (of(now)) {
            case PROTECTED -> true;
            case STANDBY -> now.guest() == GuestState.STANDBY && now.node().state() == State.RUNNING;
            case WAITING, SHUT_OFF, UNPROTECTED, PROTECTING, LINK_DOWN, SUSPENDED, LOADING -> false;
        };
    }

    /// Returns the name in the status.
    String label() {
        return name().toLowerCase(Locale.ROOT).replace('_', '-');
    }
}
