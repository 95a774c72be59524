package dev.lockstep.colo.volume;

import dev.lockstep.colo.actor.Actor;
import dev.lockstep.colo.machine.DiskState;
import dev.lockstep.colo.machine.Membership;
import dev.lockstep.colo.machine.Nonce;
import dev.lockstep.colo.machine.Order;
import dev.lockstep.colo.machine.Ownership;
import dev.lockstep.colo.machine.ReplicaState;
import dev.lockstep.colo.machine.Role;
import java.util.Optional;
import java.util.concurrent.TimeUnit;

/// The state machine of a primary as the authority of its volume.
public record ActorAuthority(Actor actor) implements VolumeAuthority {
    /// How long a flush waits for the state machine to record a loss.
    private static final long LOSS_RECORD_NANOS = TimeUnit.SECONDS.toNanos(10);

    @Override
    public View view() {
        ReplicaState node = actor.node();
        boolean isServing = node.role() == Role.PRIMARY && !node.holdsWrites() && !node.isReverting();
        return new View(node.durableIdentity().orElseThrow(), node.owner(), isServing);
    }

    @Override
    public Nonce generation() {
        return actor.node().durableIdentity().orElseThrow().generation();
    }

    @Override
    public Optional<Membership> membership() {
        return actor.node().membership();
    }

    @Override
    public Optional<Ownership> owner() {
        return actor.node().owner();
    }

    @Override
    public Optional<String> acquire(Nonce group, long heldTerm) throws InterruptedException {
        return actor.ask(new Order.Acquire(group, heldTerm));
    }

    @Override
    public void awaitHandled() {
        actor.awaitHandled();
    }

    @Override
    public boolean awaitLossRecorded() {
        if (actor.node().isLossRecorded()) {
            return true;
        }
        boolean _ = actor.await(
                node -> node.isLossRecorded() || node.role() != Role.PRIMARY || node.diskState() == DiskState.FAILED,
                LOSS_RECORD_NANOS);
        if (actor.node().isLossRecorded()) {
            return true;
        }
        actor.awaitHandled();
        return false;
    }
}
