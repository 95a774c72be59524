package dev.lockstep.colo.machine;

import java.util.Locale;
import java.util.Optional;

/// What an operator can do about a node's state.
///
/// @param text the sentence that the status shows
/// @param order the command for this node that the text recommends
/// @param warnsOfLoss whether the text says that following it may lose acknowledged writes
/// @hidden
public record Advice(String text, Optional<Order> order, boolean warnsOfLoss) {
    /// Why a node that reconnects automatically does not resynchronise its peer.
    static final String UNKNOWN_DISK =
            "this disk is not copied automatically, because it may not be the one that the state"
                    + " file describes: it was replaced or restored, or is a device without a serial number";

    /// Returns the advice for a node; empty if it needs no operator, or its error says what to do.
    public static Optional<Advice> of(ReplicaState node) {
        if (node.state == State.FAILED) {
            return plain("fix the cause of the error, and restart this node");
        }
        if (node.hasMembers() && node.diskFailure.isEmpty()) {
            return ofMember(node);
        }
        if (node.peer.splitBrain) {
            return splitBrain(node);
        }
        if (node.diskFailure.isPresent()) {
            return failedDisk(node);
        }
        return (node.role == Role.PRIMARY ? ofPrimary(node) : ofSecondary(node))
                .or(() -> ReturnPath.fault(node).flatMap(_ -> plain(ReturnPath.REMEDY)));
    }

    private static Optional<Advice> plain(String text) {
        return Optional.of(new Advice(text, Optional.empty(), false));
    }

    private static Optional<Advice> splitBrain(ReplicaState node) {
        return Optional.of(new Advice(
                "choose the disk to keep; the writes that only the other disk has will be lost. Then "
                        + node.policy().remedies(node).splitBrain(),
                Optional.empty(),
                true));
    }

    private static Optional<Advice> failedDisk(ReplicaState node) {
        if (node.role == Role.SECONDARY) {
            return plain("repair the disk, or stop this node and replace it; the disk is tested every second");
        }
        return plain(
                node.record.filter(DurableRecord::isShared).isPresent() && !node.hasMembers()
                        ? "repair the disk; or stop this node and run `lockstep colo failover --to latest` on the secondary, which has every acknowledged write"
                        : "repair the disk, and restart this node if flushes still fail; the peer is outdated, so promoting it loses writes");
    }

    private static Optional<Advice> ofMember(ReplicaState node) {
        if (node.role == Role.PRIMARY) {
            return Optional.of(new Advice(
                            "start the missing members. If they are permanently gone, `lockstep colo member remove` removes them,"
                                    + " and `lockstep ctl x-colo-lost-heartbeat` continues below the minimum",
                            Optional.of(new Order.GoAlone()),
                            false))
                    .filter(_ -> node.holdsWrites());
        }
        if (node.isConnected()) {
            return Optional.empty();
        }
        if (node.membership.isEmpty()) {
            return plain(
                    node.record.isEmpty()
                            ? "for a new volume, start all members and run `lockstep colo promote` on the one whose disk has the data;"
                                    + " for an existing one, run `lockstep colo member add` on its primary"
                            : "this disk belongs to a pair; start both nodes with --peer, and run `lockstep colo member add` on the primary");
        }
        if (node.name.flatMap(node.membership.get()::member).isEmpty()) {
            return plain("this member has been removed; stop it, or run `lockstep colo member add` on the primary");
        }
        boolean force = Election.obstacle(node).isPresent();
        if (node.diskState() == DiskState.INCONSISTENT) {
            return plain("start the other members; this disk is resynchronised when there is a primary");
        }
        return Optional.of(new Advice(
                "start the other members. If they are permanently gone, `lockstep colo failover%s` promotes this node%s"
                        .formatted(force ? " --force" : "", force ? "; the writes that only they have are lost" : ""),
                Optional.of(new Order.Failover(FailoverTo.LATEST, force)),
                force));
    }

    private static Optional<Advice> ofPrimary(ReplicaState node) {
        if (node.state == State.RUNNING
                && node.peer.buffers.filter(BufferUse::filling).isPresent()
                && node.mode != Mode.SYNC) {
            return Optional.of(new Advice(
                    "`lockstep colo checkpoint` empties the secondary's buffers",
                    Optional.of(new Order.Checkpoint()),
                    false));
        }
        if (node.state != State.DEGRADED) {
            return Optional.empty();
        }
        if (node.holdsWrites()) {
            String waiting = node.settings.rejoins()
                    ? "writes continue when the peer" + (node.settings.waitsForPeer() ? "" : " or the arbiter")
                            + " is back"
                    : "run `lockstep colo resync` to reconnect the secondary";
            return Optional.of(new Advice(
                    waiting
                            + ". If the peer is switched off, `lockstep ctl x-colo-lost-heartbeat` continues without it;"
                            + " writes that the peer has acknowledged as a primary are then lost",
                    Optional.of(new Order.GoAlone()),
                    true));
        }
        String resync = "run `lockstep colo resync` to reconnect the secondary";
        boolean refused =
                node.peer.outdateNotice.filter(PeerState.Attempt::refused).isPresent();
        if (node.settings.rejoins() ? node.knowsDisk() : refused) {
            return Optional.empty();
        }
        return Optional.of(new Advice(
                node.settings.rejoins() ? UNKNOWN_DISK + "; " + resync : resync,
                Optional.of(new Order.Resync(false)),
                false));
    }

    private static Optional<Advice> ofSecondary(ReplicaState node) {
        if (node.isConnected()) {
            return Optional.empty();
        }
        RolePolicy.Remedies remedies = node.policy().remedies(node);
        if (node.record.isEmpty()) {
            return plain(remedies.newPair());
        }
        if (node.record.get().role() == Role.PRIMARY && !node.policy().reclaimsRole()) {
            return plain(remedies.absentPrimary());
        }
        return Optional.of(failover(
                node,
                node.diskIdentity == DiskIdentity.CHANGED
                        ? "this disk was replaced or modified; " + remedies.changedDisk()
                        : remedies.absentPrimary()));
    }

    /// Returns the advice on promoting a secondary whose primary does not return.
    private static Advice failover(ReplicaState node, String waiting) {
        FailoverTo to = node.automaticTarget();
        if (node.diskState() == DiskState.INCONSISTENT
                || Promotion.dataObstacle(node, to).isPresent()) {
            // A checkpoint is consistent, whereas the disk itself may not be.
            boolean safer = node.diskState() == DiskState.INCONSISTENT
                    || Promotion.dataObstacle(node, FailoverTo.CHECKPOINT).isEmpty();
            to = node.hasCheckpoint() && (safer || to == FailoverTo.CHECKPOINT)
                    ? FailoverTo.CHECKPOINT
                    : FailoverTo.LATEST;
        }
        if (node.diskState() == DiskState.INCONSISTENT
                && to == FailoverTo.LATEST
                && node.diskIdentity != DiskIdentity.CHANGED) {
            return new Advice(waiting, Optional.empty(), false);
        }
        boolean force = Promotion.dataObstacle(node, to).isPresent();
        String loss;
        if (force) {
            loss = "the writes that only the peer has are lost";
        } else if (to == FailoverTo.CHECKPOINT) {
            loss = "the primary's writes since the checkpoint are lost";
        } else {
            loss = node.settings.arbitrated() ? "" : "any writes that the peer acknowledged without this node are lost";
        }
        String command = "`lockstep colo failover --to %s%s`"
                .formatted(to.name().toLowerCase(Locale.ROOT), force ? " --force" : "");
        return new Advice(
                "%s. If the peer is permanently gone, %s promotes this node%s"
                        .formatted(waiting, command, loss.isEmpty() ? "" : "; " + loss),
                Optional.of(new Order.Failover(to, force)),
                !loss.isEmpty());
    }
}
