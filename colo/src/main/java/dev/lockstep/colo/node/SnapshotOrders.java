package dev.lockstep.colo.node;

import dev.lockstep.colo.actor.MachineRunner;
import dev.lockstep.colo.machine.Event;
import dev.lockstep.colo.machine.Membership;
import dev.lockstep.colo.machine.Nonce;
import dev.lockstep.colo.machine.Order;
import dev.lockstep.colo.machine.Refusal;
import dev.lockstep.colo.machine.Role;
import dev.lockstep.colo.machine.SnapshotPhase;
import dev.lockstep.colo.machine.Timing;
import dev.lockstep.qmp.QmpException;
import java.io.IOException;
import java.util.Optional;
import java.util.Set;
import java.util.concurrent.TimeUnit;

/// The operations on a member's snapshots that its state machine carries out. A subclass adds those that read the
/// journal. Thread-safe.
///
/// @hidden
public abstract class SnapshotOrders implements ReplicaSnapshots {
    /// How long a snapshot waits for its turn, and for enough members in sync.
    private static final long TURN_NANOS = TimeUnit.SECONDS.toNanos(15);

    /// Another host counts as having clients for two seconds after the last one has gone, and a busy one for longer.
    private static final long CLIENTS_NANOS = TimeUnit.SECONDS.toNanos(6);

    private final String volume;
    private final MachineRunner actor;

    protected SnapshotOrders(String volume, MachineRunner actor) {
        this.volume = volume;
        this.actor = actor;
    }

    @Override
    public boolean isPrimary() {
        return actor.node().role() == Role.PRIMARY;
    }

    @Override
    public void prepare(Nonce id) throws IOException, InterruptedException {
        if (actor.node().membership().filter(it -> it.snapshots().isEmpty()).isPresent()) {
            order("take a snapshot of", new Order.AllowSnapshots());
        }
        long deadline = actor.nanos() + TURN_NANOS;
        while (true) {
            boolean ready = actor.await(
                    node -> node.snapshotObstacle().isEmpty() || node.role() != Role.PRIMARY || !node.hasMembers(),
                    deadline - actor.nanos());
            Optional<Refusal> refusal = actor.submit(new Order.TakeSnapshot(SnapshotPhase.PREPARE, id));
            if (refusal.isEmpty()) {
                return;
            }
            // Another attempt may have begun between the wait and the order.
            if (!ready || !isPrimary() || refusal.get().code() != Refusal.Code.SNAPSHOT_IN_PROGRESS) {
                throw rejected("take a snapshot of", refusal.get());
            }
        }
    }

    @Override
    public void hold(Nonce id) throws IOException, InterruptedException {
        take(SnapshotPhase.HOLD, id);
    }

    @Override
    public void cut(Nonce id) throws IOException, InterruptedException {
        take(SnapshotPhase.CUT, id);
    }

    @Override
    public void awaitDurable(Nonce id) throws IOException, InterruptedException {
        take(SnapshotPhase.FLUSH, id);
    }

    @Override
    public void abort(Nonce id) {
        actor.post(new Event.OperatorCommand(0, new Order.TakeSnapshot(SnapshotPhase.ABORT, id)));
    }

    private void take(SnapshotPhase phase, Nonce id) throws QmpException, InterruptedException {
        order("take a snapshot of", new Order.TakeSnapshot(phase, id));
    }

    private void order(String operation, Order order) throws QmpException, InterruptedException {
        Optional<Refusal> refusal = actor.submit(order);
        if (refusal.isPresent()) {
            throw rejected(operation, refusal.get());
        }
    }

    private QmpException rejected(String operation, Refusal refusal) {
        return new QmpException("cannot %s %s: %s".formatted(operation, volume, refusal.reason()));
    }

    @Override
    public boolean hasClients() {
        return actor.node().hasClients();
    }

    @Override
    public void revert(Nonce id) throws IOException, InterruptedException {

        boolean _ = actor.await(node -> !node.hasClients() || node.isReverting(), CLIENTS_NANOS);
        order("revert", new Order.Revert(Optional.of(id)));
        Membership intended = actor.node().membership().orElseThrow();
        long writableNanos = actor.nanos();
        while (true) {
            boolean ended = actor.await(node -> !node.isReverting(), Timing.RETRY_NANOS);
            if (actor.node().membership().orElseThrow().hasGivenUpRevert(id, intended)) {
                throw new QmpException(ABANDONED.formatted(volume));
            }
            if (ended && isPrimary()) {
                break;
            }
            if (Thread.interrupted()) {
                throw new InterruptedException();
            }
            Optional<String> hold = actor.node().holdReason();
            writableNanos = hold.isEmpty() ? actor.nanos() : writableNanos;
            Optional<String> failure = actor.isEnded() || !isPrimary()
                    ? Optional.of("this node is no longer the primary")
                    : actor.nanos() - writableNanos > TURN_NANOS
                            ? hold.map(it -> "writes are waiting for " + it)
                            : actor.node().revertError();
            if (failure.isPresent()) {
                throw new QmpException(
                        "the revert of %s has not completed yet: %s; it continues in the background, and clients wait for it"
                                .formatted(volume, failure.get()));
            }
        }
        // The step that ends the revert also routes this host's clients.
        actor.awaitHandled();
    }

    @Override
    public void abandonRevert() throws IOException, InterruptedException {
        order("give up the revert of", new Order.Revert(Optional.empty()));
    }

    @Override
    public void retain(Set<Nonce> wanted, Set<Nonce> deleted) {
        actor.post(new Event.OperatorCommand(0, new Order.Retain(wanted, deleted)));
    }

    @Override
    public Set<Nonce> incoming() {
        return actor.node().incomingSnapshots();
    }

    @Override
    public Optional<String> error() {
        return actor.node().snapshotError();
    }
}
