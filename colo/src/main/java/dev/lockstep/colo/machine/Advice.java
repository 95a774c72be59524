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

    /// The warning for a `colo secondary` whose disk was last used as the primary.
    static final String WAS_PRIMARY = "this disk was last used as the primary but was started as a secondary, so it is"
            + " waiting for a primary to connect. If the peer is also a secondary, stop this process and start it with"
            + " `lockstep colo primary`";

    private static final String RESYNC_ON_PRIMARY =
            "run `lockstep colo resync` on the primary, or start it with --sync full";

    /// Returns the advice for a node; empty if it needs no operator, or its error says what to do.
    public static Optional<Advice> of(ReplicaState node) {
        if (node.state == State.FAILED) {
            return plain("fix the cause of the error, and restart this node");
        }
        if (node.peer.splitBrain) {
            return splitBrain(node);
        }
        if (node.diskFailure.isPresent()) {
            return failedDisk(node);
        }
        return node.role == Role.PRIMARY ? ofPrimary(node) : ofSecondary(node);
    }

    private static Optional<Advice> plain(String text) {
        return Optional.of(new Advice(text, Optional.empty(), false));
    }

    private static Optional<Advice> splitBrain(ReplicaState node) {
        String steps = node.settings.negotiates()
                ? "stop and start the other node if it is a primary, and run `lockstep colo resync --force` on the node whose disk you keep"
                : "restart the other node with `lockstep colo secondary --force`, and run `lockstep colo resync` on the node whose disk you keep";
        return Optional.of(new Advice(
                "choose the disk to keep; the writes that only the other disk has will be lost. Then " + steps,
                Optional.empty(),
                true));
    }

    private static Optional<Advice> failedDisk(ReplicaState node) {
        if (node.role == Role.SECONDARY) {
            return plain("repair the disk, or stop this node and replace it; the disk is tested every second");
        }
        return plain(
                node.record.filter(DurableRecord::isShared).isPresent()
                        ? "repair the disk; or stop this node and run `lockstep colo failover --to latest` on the secondary, which has every acknowledged write"
                        : "repair the disk, and restart this node if flushes still fail; the peer is outdated, so promoting it loses writes");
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
        boolean negotiates = node.settings.negotiates();
        if (node.record.isEmpty()) {
            return plain(
                    negotiates
                            ? "run `lockstep colo failover` on the node whose disk has the data; the other disk will be overwritten"
                            : "start the primary with `lockstep colo primary`");
        }
        if (node.record.get().role() == Role.PRIMARY && !negotiates) {
            return plain(WAS_PRIMARY);
        }
        String waiting = negotiates
                ? "replication continues when the peer is the primary again"
                : node.inSync() ? "start the primary with `lockstep colo primary`" : RESYNC_ON_PRIMARY;
        if (node.diskIdentity == DiskIdentity.CHANGED) {
            waiting = "this disk was replaced or modified; "
                    + (negotiates
                            ? "it gets a full resync once the peer is the primary; if the peer is a secondary, run"
                                    + " `lockstep colo failover` there"
                            : RESYNC_ON_PRIMARY);
        }
        return Optional.of(failover(node, waiting));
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
