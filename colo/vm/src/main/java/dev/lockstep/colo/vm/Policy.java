package dev.lockstep.colo.vm;

import dev.lockstep.colo.machine.BufferUse;
import dev.lockstep.colo.machine.ReplicaState;
import dev.lockstep.colo.machine.Role;
import dev.lockstep.colo.machine.Standby;
import dev.lockstep.colo.machine.State;
import dev.lockstep.colo.vm.Situation.GuestState;
import dev.lockstep.colo.vm.Situation.Protection;
import dev.lockstep.colo.vm.Situation.StreamState;
import java.util.Optional;

/// Decides what the supervisor does next. It is a pure function, which the simulation drives together
/// with the pair's state machine.
///
/// The pair decides which host runs the guest. The policy adds one rule: while the secondary could take
/// over with a standby guest, the primary neither releases output without a checkpoint nor boots another
/// guest.
public final class Policy {
    /// A step of the supervisor.
    public enum Decision {
        /// Nothing is to be done.
        WAIT,
        /// Starts QEMU and boots the guest.
        BOOT,
        /// Makes the standby guest the active one, or ends it if its memory is not at the checkpoint.
        ACTIVATE,
        /// Kills QEMU, closes the migration stream, and reports that to the node.
        END_GUEST,
        /// Kills QEMU, closes the migration stream, and gives the primary role to the secondary.
        HAND_OVER,
        /// Stops QEMU's process, because the peer may have been promoted.
        SUSPEND,
        /// Continues a suspended process.
        RESUME,
        /// Starts a standby guest on the secondary, and the migration stream to it.
        PROTECT,
        /// Empties the secondary's buffers.
        CHECKPOINT,
        /// Parks the guest at the next checkpoint.
        SWITCH_OVER,
        /// Closes the migration stream.
        CLOSE_STREAM,
        /// Asks the secondary to discard its standby guest.
        DISCARD_STANDBY,
        /// Releases the guest's output, and lets it run without checkpoints.
        END_PROTECTION,
        /// Asks the guest to power off, and kills it after the shutdown time-out.
        POWER_DOWN,
        /// Ends the supervisor.
        EXIT
    }

    private Policy() {}

    /// Returns the next step.
    public static Decision decide(Situation now) {
        ReplicaState node = now.node();
        if (node.state() == State.FAILED) {
            return now.guest() != GuestState.NONE ? Decision.END_GUEST : idle(now);
        }
        return switch (now.guest()) {
            case STANDBY, DETACHED, BROKEN -> ofStandby(now);
            case NONE, ACTIVE, SUSPENDED, FROZEN, EXITED -> {
                if (node.role() == Role.PRIMARY) {
                    yield ofPrimary(now);
                }
                boolean remains = now.guest() != GuestState.NONE || node.standby() != Standby.NONE;
                yield remains ? Decision.END_GUEST : idle(now);
            }
        };
    }

    private static Decision idle(Situation now) {
        return now.stopping() ? Decision.EXIT : Decision.WAIT;
    }

    private static Decision ofStandby(Situation now) {
        if (now.node().role() == Role.PRIMARY) {
            return Decision.ACTIVATE;
        }
        boolean usable = switch (now.node().standby()) {
            case READY -> now.guest() != GuestState.BROKEN;
            case LOADING -> now.guest() == GuestState.STANDBY && now.node().isConnected();
            case NONE, DISCARDED -> false;
        };
        return usable && !now.stopping() ? Decision.WAIT : Decision.END_GUEST;
    }

    private static Decision ofPrimary(Situation now) {
        GuestState guest = now.guest();
        if (now.protection().filter(it -> handsOver(now, it)).isPresent()) {
            return Decision.HAND_OVER;
        }
        if (guest == GuestState.EXITED) {
            return Decision.END_GUEST;
        }
        if (guest == GuestState.NONE && now.stopping()) {
            return Decision.EXIT;
        }
        if (!now.node().mayRead(now.nanos())) {
            if (now.stopping()) {
                return Decision.END_GUEST;
            }
            boolean runs = guest != GuestState.NONE && guest != GuestState.SUSPENDED;
            return runs && !hasJustLostPeer(now) ? Decision.SUSPEND : Decision.WAIT;
        }
        if (guest == GuestState.SUSPENDED) {
            return Decision.RESUME;
        }
        Decision next = now.protection().map(it -> ofProtection(now, it)).orElseGet(() -> unprotected(now));
        // A guest that shuts down still writes, and stays protected meanwhile.
        boolean shutsDown =
                !now.poweredOn() || (now.stopping() && now.protection().isEmpty());
        boolean free = guest == GuestState.FROZEN || (guest == GuestState.ACTIVE && next == Decision.WAIT);
        return shutsDown && free ? Decision.POWER_DOWN : next;
    }

    /// Whether the peer cannot have been promoted yet, so that the claim at the arbiter may complete first.
    private static boolean hasJustLostPeer(Situation now) {
        long half = now.node().settings().heartbeatTimeoutNanos() / 2;
        return now.node()
                .heardNanos()
                .filter(heard -> now.nanos() - heard < half)
                .isPresent();
    }

    /// Whether the standby guest continues in place of one that has crashed, hangs or is parked.
    private static boolean handsOver(Situation now, Protection protection) {
        boolean lost = now.poweredOn() && (now.guest() == GuestState.EXITED || now.guest() == GuestState.FROZEN);
        return (lost || protection.stream() == StreamState.PARKED)
                && protection.established()
                && protection.stream() != StreamState.DISCARDED
                && isInSession(now.node(), protection);
    }

    private static Decision ofProtection(Situation now, Protection protection) {
        ReplicaState node = now.node();
        return switch (protection.stream()) {
            case OPEN, PARKED -> {
                boolean leaving = now.stopping() || !now.poweredOn();
                if (!isInSession(node, protection)
                        || !now.protectionWanted()
                        || (leaving && !protection.established())) {
                    yield Decision.CLOSE_STREAM;
                }
                yield now.stopping() && now.poweredOn() ? Decision.SWITCH_OVER : emptyBuffers(node);
            }
            case INTERRUPTED, ENDED -> {
                if (isStandbyOutdated(node, protection)) {
                    yield Decision.END_PROTECTION;
                }
                if (now.stopping() && !isInSession(node, protection)) {
                    yield Decision.END_GUEST;
                }
                boolean healthy = protection.stream() == StreamState.ENDED || now.guest() == GuestState.NONE;
                yield healthy && isInSession(node, protection) ? Decision.DISCARD_STANDBY : Decision.WAIT;
            }
            case DISCARDED -> Decision.END_PROTECTION;
        };
    }

    private static Decision unprotected(Situation now) {
        ReplicaState node = now.node();
        if (now.guest() == GuestState.NONE) {
            boolean serves = !node.acknowledgement().holds();
            return serves && now.poweredOn() && now.retryDue() ? Decision.BOOT : emptyBuffers(node);
        }
        boolean ready = now.guest() == GuestState.ACTIVE && node.state() == State.RUNNING && node.isIdle();
        boolean wanted = now.protectionWanted() && now.poweredOn() && !now.stopping();
        return ready && wanted && now.retryDue() ? Decision.PROTECT : emptyBuffers(node);
    }

    private static Decision emptyBuffers(ReplicaState node) {
        boolean due = node.state() == State.RUNNING
                && node.isIdle()
                && node.peerBuffers().filter(BufferUse::halfFull).isPresent();
        return due ? Decision.CHECKPOINT : Decision.WAIT;
    }

    /// Whether the pair is in sync, and has been since the protection began.
    static boolean isInSession(ReplicaState node, Protection protection) {
        return node.state() == State.RUNNING && node.session().equals(Optional.of(protection.session()));
    }

    /// Whether the standby guest can no longer take over: this node has continued alone, or the secondary
    /// has accepted another session.
    private static boolean isStandbyOutdated(ReplicaState node, Protection protection) {
        return node.acknowledgement().isLocalOnly()
                || node.session().filter(it -> !it.equals(protection.session())).isPresent();
    }
}
