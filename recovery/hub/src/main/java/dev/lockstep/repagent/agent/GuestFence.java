package dev.lockstep.repagent.agent;

import java.util.Optional;
import java.util.concurrent.atomic.AtomicReference;
import java.util.function.BooleanSupplier;
import org.jspecify.annotations.Nullable;

/// Decides whether the guest on the source host may write. Thread-safe.
///
/// After a failover, that guest's cache describes disks that no longer exist. Closing its connection would not
/// stop it, because a client may reconnect by itself. The fence therefore stays until no guest is connected.
final class GuestFence {
    private enum State {
        OPEN,
        FAILING_OVER,
        DEPOSED,
        AWAITING_GUEST
    }

    private final AtomicReference<State> state = new AtomicReference<>(State.OPEN);
    private final BooleanSupplier hasGuest;

    GuestFence(BooleanSupplier hasGuest) {
        this.hasGuest = hasGuest;
    }

    /// Whether a guest is connected to a disk of the machine.
    boolean hasGuest() {
        return hasGuest.getAsBoolean();
    }

    /// Records that a planned failover has begun or was cancelled.
    void setFailingOver(boolean now) {
        state.compareAndSet(now ? State.OPEN : State.FAILING_OVER, now ? State.FAILING_OVER : State.OPEN);
    }

    /// Records that the machine runs on another host.
    void depose() {
        state.set(State.DEPOSED);
    }

    /// Records that the hub has accepted these disks as the machine's current ones.
    void reinstate() {
        setFailingOver(false);
        state.compareAndSet(State.DEPOSED, State.AWAITING_GUEST);
        openIfUnused();
    }

    /// Allows writes to reinstated disks once the deposed guest has disconnected.
    void openIfUnused() {
        if (state.get() == State.AWAITING_GUEST && !hasGuest()) {
            state.compareAndSet(State.AWAITING_GUEST, State.OPEN);
        }
    }

    /// Describes a fence that neither the hub's status nor the agent's state explains.
    Optional<String> problem() {
        return state.get() == State.AWAITING_GUEST ? Optional.ofNullable(reason()) : Optional.empty();
    }

    /// Returns why writes are rejected and the remedy, or null if they are allowed.
    @Nullable
    String reason() {
        return switch (state.get()) {
            case OPEN -> null;
            case FAILING_OVER ->
                "a failover to the hub has begun. Stop this guest. If the failover has failed, restart the agent";
            case DEPOSED ->
                "the machine was recovered at the hub, so this disk is out of date. Stop this guest, and see "
                        + "`lockstep hub status` on the hub. Only if the hub's data is permanently lost, stop the agent "
                        + "and delete its *.repagent files";
            case AWAITING_GUEST ->
                "a guest has been connected since the machine ran elsewhere. Stop all users of its disks, and then "
                        + "start the guest";
        };
    }
}
