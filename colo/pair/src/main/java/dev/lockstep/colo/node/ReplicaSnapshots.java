package dev.lockstep.colo.node;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.Extent;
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
import java.util.List;
import java.util.Optional;
import java.util.Set;
import java.util.concurrent.TimeUnit;

/// The snapshots of a volume, as the cluster service uses them on one member. Thread-safe.
///
/// A snapshot is taken on the primary by [#prepare], [#hold], [#cut] and [#awaitDurable]. An exception ends the
/// attempt, and the next one needs a new ID. Some members may have committed the old one, so it needs a tombstone.
///
/// The state machine carries out the operations of this class. A subclass adds those that read the journal.
public abstract class ReplicaSnapshots {
    /// The error of a revert that another command has ended. Its argument is the volume's name.
    public static final String ABANDONED =
            "another command has abandoned or replaced the revert of %s; revert again if it needs this snapshot's data";

    /// A durable copy of a snapshot on this member.
    ///
    /// @param sizeBytes the size of the volume when the snapshot was taken
    /// @param usedBytes the space of the blocks that were overwritten between this snapshot and the next
    /// @param lostBytes the size of the blocks that could not be read when they were overwritten
    public record Held(Nonce id, long sizeBytes, long usedBytes, long lostBytes) {}

    /// What a revert would cost on this member.
    ///
    /// @param spaceBytes how much it allocates
    /// @param lostBytes how much it fills with zeroes, because the snapshot lacks the data
    public record RevertNeeds(long spaceBytes, long lostBytes) {}

    /// How long a snapshot waits for its turn, and for enough members in sync.
    private static final long TURN_NANOS = TimeUnit.SECONDS.toNanos(15);

    /// Another host counts as having clients for two seconds after the last one has gone, and a busy one for longer.
    private static final long CLIENTS_NANOS = TimeUnit.SECONDS.toNanos(6);

    private final String volume;
    private final MachineRunner actor;

    protected ReplicaSnapshots(String volume, MachineRunner actor) {
        this.volume = volume;
        this.actor = actor;
    }

    public boolean isPrimary() {
        return actor.node().role() == Role.PRIMARY;
    }

    /// Does the slow part of a snapshot, before any client is held. The attempt expires after 30 s.
    ///
    /// The first call raises the format of the membership record.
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

    /// Holds the requests of the clients, and returns when none is in flight. The hold ends after at most 2 s.
    public void hold(Nonce id) throws IOException, InterruptedException {
        take(SnapshotPhase.HOLD, id);
    }

    /// Cuts the snapshot on the members, and releases the clients. It fails if the hold has ended.
    public void cut(Nonce id) throws IOException, InterruptedException {
        take(SnapshotPhase.CUT, id);
    }

    /// Commits the snapshot, and returns when at least the volume's minimum of members has it durably.
    public void awaitDurable(Nonce id) throws IOException, InterruptedException {
        take(SnapshotPhase.FLUSH, id);
    }

    /// Ends the attempt with this ID, if it is in progress, and releases the clients. It does not block.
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

    /// Whether the primary knows of clients on any host. Another host reports its first client a moment after that has
    /// connected, and disconnects it if a revert has begun meanwhile.
    public boolean hasClients() {
        return actor.node().hasClients();
    }

    /// Reverts the volume on its primary, and returns when it serves again. Newer snapshots are kept.
    ///
    /// Once the membership record holds the intent, the next primary completes the revert after any failure.
    ///
    /// @throws IOException if the volume has clients, or the revert is abandoned or has not completed on this node
    public void revert(Nonce id) throws IOException, InterruptedException {
        // The state learns of clients only at an event, so the order comes before the wait for their end.
        Order revert = new Order.Revert(Optional.of(id));
        Optional<Refusal> refusal = actor.submit(revert);
        if (refusal.isPresent() && refusal.get().code() == Refusal.Code.HAS_CLIENTS) {
            boolean _ = actor.await(node -> !node.hasClients() || node.isReverting(), CLIENTS_NANOS);
            refusal = actor.submit(revert);
        }
        if (refusal.isPresent()) {
            throw rejected("revert", refusal.get());
        }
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

    /// Gives up a revert whose snapshot no member has any more. The volume is then served as it is, partly reverted.
    public void abandonRevert() throws IOException, InterruptedException {
        order("give up the revert of", new Order.Revert(Optional.empty()));
    }

    /// Replaces what this member knows of the catalog. It does not block. A snapshot in neither set is kept.
    ///
    /// @param wanted the complete snapshots; missing ones are copied from any member that has them
    /// @param deleted the snapshots that have a tombstone
    public void retain(Set<Nonce> wanted, Set<Nonce> deleted) {
        actor.post(new Event.OperatorCommand(0, new Order.Retain(wanted, deleted)));
    }

    /// Returns the intact snapshots of this member, oldest first. It does not block.
    public abstract List<Held> list();

    /// Whether this member has yet to free the space of deleted snapshots, including damaged ones. It does not block.
    ///
    /// @param deleted the IDs that have a tombstone
    public abstract boolean isReclaiming(Set<String> deleted);

    /// Returns the snapshots that this member is copying, and may still receive after their deletion. It does not
    /// block.
    public Set<Nonce> incoming() {
        return actor.node().incomingSnapshots();
    }

    /// Returns why the last copy, deletion or revert failed, until one succeeds.
    public Optional<String> error() {
        return actor.node().snapshotError();
    }

    /// Opens a read-only view of a snapshot, which the caller closes. Its requests fail once the snapshot is deleted
    /// or the replica has stopped.
    public abstract BlockDevice open(Nonce id) throws BlockException;

    /// Returns the next ranges from an offset on in which two snapshots may differ, in ascending order; nothing at the
    /// end. The caller continues at the end of the last range.
    public abstract List<Extent> changes(Nonce older, Nonce newer, long offset) throws BlockException;

    /// Returns what a revert to a snapshot would cost, and fails if this member has no intact copy.
    ///
    /// @param verifies whether to read the snapshot's data first
    public abstract RevertNeeds revertNeeds(Nonce id, boolean verifies) throws BlockException;

    /// Returns the snapshots that would be intact if the image had not been suspected of a change. It does not block.
    public List<Nonce> doubted() {
        return List.of();
    }

    /// Makes a [#doubted] snapshot count as intact, with whatever the image had at that time.
    public void trust(Nonce id) throws BlockException {
        throw new BlockException(BlockException.Kind.GONE, "this member has no doubted copy of the snapshot " + id);
    }
}
