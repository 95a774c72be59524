package dev.lockstep.colo.machine.pair;

import dev.lockstep.colo.machine.Advice;
import dev.lockstep.colo.machine.BufferUse;
import dev.lockstep.colo.machine.DiskIdentity;
import dev.lockstep.colo.machine.DiskState;
import dev.lockstep.colo.machine.DurableRecord;
import dev.lockstep.colo.machine.FailoverTo;
import dev.lockstep.colo.machine.Mode;
import dev.lockstep.colo.machine.Order;
import dev.lockstep.colo.machine.Role;
import dev.lockstep.colo.machine.State;
import dev.lockstep.colo.machine.core.FillRule;
import dev.lockstep.colo.machine.core.PeerState;
import dev.lockstep.colo.machine.core.ReturnPath;
import java.util.List;
import java.util.Locale;
import java.util.Optional;

/// Chooses the [Advice] for the node of a pair.
final class PairAdvice {
    /// Why a node with a blank unproven disk does not serve without its peer.
    static final String BLANK_DISK = "a disk of this node is blank, and the peer's may have data; start the peer, or"
            + " restart this node without that disk if you have added it";

    /// Why a node that reconnects automatically does not resynchronise its peer.
    static final String UNKNOWN_DISK =
            "this disk is not copied automatically, because it may not be the one that the state"
                    + " file describes: it was replaced or restored, or is a device without a serial number";

    private PairAdvice() {}

    static Optional<Advice> of(PairState node) {
        if (node.splitBrain) {
            return splitBrain(node);
        }
        if (node.diskFailure.isPresent()) {
            return node.role == Role.PRIMARY
                            && node.record.filter(DurableRecord::isShared).isPresent()
                    ? Advice.plain(
                            "repair the disk; or stop this node and run `lockstep colo failover --to latest` on the secondary, which has every acknowledged write")
                    : Advice.forFailedDisk(node.role);
        }
        return (node.role == Role.PRIMARY ? ofPrimary(node) : ofSecondary(node))
                .or(() -> ReturnPath.fault(node).flatMap(_ -> Advice.plain(ReturnPath.REMEDY)));
    }

    private static Optional<Advice> splitBrain(PairState node) {
        return Optional.of(new Advice(
                "choose the disk to keep; the writes that only the other disk has will be lost. Then "
                        + node.policy().remedies(node).splitBrain(),
                Optional.empty(),
                true));
    }

    private static Optional<Advice> ofPrimary(PairState node) {
        if (node.state == State.RUNNING
                && node.peerBuffers.filter(BufferUse::filling).isPresent()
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
            return Optional.of(new Advice(
                    endOfHold(node) + ". If the peer is switched off and was not promoted, `lockstep colo continue`"
                            + " releases them",
                    Optional.of(new Order.GoAlone()),
                    true));
        }
        String resync = "run `lockstep colo resync` to reconnect the secondary";
        boolean refused = node.outdateNotice.filter(PeerState.Attempt::refused).isPresent();
        if (node.settings.rejoins() ? node.knowsDisk() : refused) {
            return Optional.empty();
        }
        return Optional.of(new Advice(
                node.settings.rejoins() ? UNKNOWN_DISK + "; " + resync : resync,
                Optional.of(new Order.Resync(false)),
                false));
    }

    /// Returns what ends the wait of held writes, apart from the operator's release.
    private static String endOfHold(PairState node) {
        boolean refused = node.outdateNotice.filter(PeerState.Attempt::refused).isPresent();
        if (PeerLoss.needsOutdatedPeer(node) && (node.settings.rejoins() || !refused)) {
            return "writes wait until the peer is back, because a failover to it would lose them";
        }
        if (!node.settings.rejoins()) {
            return "writes wait until `lockstep colo resync` has reconnected the secondary";
        }
        return "writes wait until the peer" + (node.settings.waitsForPeer() ? "" : " or the arbiter") + " is back";
    }

    private static Optional<Advice> ofSecondary(PairState node) {
        if (node.isConnected()) {
            return Optional.empty();
        }
        Optional<String> foreign = FillRule.foreignDiskAdvice(node);
        if (foreign.isPresent()) {
            return Advice.plain(foreign.get());
        }
        RolePolicy.Remedies remedies = node.policy().remedies(node);
        if (node.record.isEmpty()) {
            // A node with a fixed role does not know its peer.
            String facts = node.policy().reclaimsRole() ? FillRule.describe(node, List.of(node.peer)) : "";
            return Advice.plain(facts + remedies.newPair());
        }
        if (node.record.get().role() == Role.PRIMARY && !node.policy().reclaimsRole()) {
            return Advice.plain(remedies.absentPrimary());
        }
        if (RoleNegotiation.hasNewPeer(node)) {
            return Optional.of(failover(
                    node,
                    "the peer has no state file, and does not become the primary. Restart it with its own disk, with a"
                            + " blank one, or with --force to give its data up"));
        }
        if (node.diskIdentity == DiskIdentity.CHANGED) {
            return Optional.of(failover(node, "this disk was replaced or modified; " + remedies.changedDisk()));
        }
        if (node.content.looksBlank()) {
            return Optional.of(failover(node, BLANK_DISK));
        }
        String usable = isCopyBackSource(node)
                ? "this disk is usable, because the peer has only copied from it after a crash; "
                : "";
        return Optional.of(failover(node, usable + remedies.absentPrimary()));
    }

    private static boolean isCopyBackSource(PairState node) {
        return node.isDiskUnchanged()
                && node.record.filter(CrashRecovery::isCopyBackSource).isPresent();
    }

    /// Returns the advice on promoting a secondary whose primary does not return.
    private static Advice failover(PairState node, String waiting) {
        FailoverTo to = isCopyBackSource(node) ? node.automaticTarget() : node.defaultTarget();
        boolean isUnusable = node.diskState() == DiskState.INCONSISTENT && !isCopyBackSource(node);
        if (isUnusable || Promotion.dataObstacle(node, to).isPresent()) {
            // A checkpoint is consistent, whereas the disk itself may not be.
            boolean safer = isUnusable
                    || Promotion.dataObstacle(node, FailoverTo.CHECKPOINT).isEmpty();
            to = node.hasCheckpoint() && (safer || to == FailoverTo.CHECKPOINT)
                    ? FailoverTo.CHECKPOINT
                    : FailoverTo.LATEST;
        }
        if (isUnusable && to == FailoverTo.LATEST && node.diskIdentity != DiskIdentity.CHANGED) {
            return new Advice(waiting, Optional.empty(), false);
        }
        boolean force = Promotion.dataObstacle(node, to).isPresent()
                || PeerLoss.doubt(node, to).isPresent();
        String loss;
        if (force) {
            loss = "the writes that only the peer has are lost";
        } else if (to == FailoverTo.CHECKPOINT) {
            loss = "the primary's writes since the checkpoint are lost";
        } else if (node.primaryHolds) {
            loss = "nothing is lost, unless you have let the peer continue without this node";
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
