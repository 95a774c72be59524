package dev.lockstep.colo.machine.pair;

import dev.lockstep.colo.machine.DurableRecord;
import dev.lockstep.colo.machine.Lineage;
import dev.lockstep.colo.machine.Message;
import dev.lockstep.colo.machine.Nonce;
import dev.lockstep.colo.machine.Standing;
import dev.lockstep.colo.machine.Timing;
import dev.lockstep.colo.machine.core.Stamps;

/// Keeps the acknowledged writes that a primary has lost in a crash, and that its secondary still has.
///
/// The primary keeps the role, and copies the blocks that its write-intent bitmap marks back from the secondary before
/// it serves. If that would take long, or an arbiter decides on the roles anyway, it hands over to a secondary that can
/// serve its clients. A disk that another program may have changed after the crash is copied back whole.
///
/// The restart races with the secondary's heartbeat time-out. A secondary that has not noticed the crash yet is still
/// connected to the old process, and rejects every join. The primary therefore serves without the peer's writes only
/// when its joins have been rejected for that time-out and [Timing#REJOIN_NANOS]. A failure of the link is no
/// rejection, and is retried without a limit.
final class CrashRecovery {
    /// About as much as a link carries in the time of a failover.
    private static final long QUICK_COPY_BYTES = 256L << 20;

    /// Bits 64 to 95 of the generation of a join that copies back. They are part of the peer's state file.
    private static final int COPY_BACK_MARK = 0x6261636b;

    static final String RESTORED =
            "this disk lacks writes that the peer has, as after a restore from a snapshot, so it does not become the primary again; run `lockstep colo failover --to latest --force` on the peer";

    private CrashRecovery() {}

    /// Whether this node's disk and state file are from an earlier time of the session that the peer has followed.
    static boolean wasRestored(PairTransition t, Message.Known peer) {
        return Lineage.isBehind(t.node.stamp, Stamps.of(peer)) && isFollowedBy(t, peer);
    }

    /// Whether the peer is the secondary of this node's last session, and has not stored that it is outdated.
    static boolean isFollowedBy(PairTransition t, Message.Known peer) {
        return peer.record()
                .filter(theirs -> theirs.standing() == Standing.FOLLOWING)
                .filter(theirs -> t.isOwnGeneration(theirs.identity().generation()))
                .isPresent();
    }

    /// Marks the generation of a join that copies back. The peer stores it, so the mark survives a crash of either
    /// node.
    static Nonce markCopyBack(Nonce drawn) {
        return new Nonce((drawn.high() & ~0xffffffffL) | COPY_BACK_MARK, drawn.low());
    }

    /// Whether a secondary's record is inconsistent only because of a join that copies back. Its disk is usable all the
    /// same: the resync of such a join begins when the disks are equal.
    static boolean isCopyBackSource(DurableRecord record) {
        return record.standing() == Standing.INCONSISTENT
                && isCopyBack(record.identity().generation());
    }

    private static boolean isCopyBack(Nonce generation) {
        return (int) generation.high() == COPY_BACK_MARK;
    }

    /// Whether the peer has accepted a join that copies back, and this node has not stored that join. The peer's record
    /// is then inconsistent, but no resync has changed its disk.
    static boolean isCopyBackUnfinished(PairTransition t, Message.Known peer) {
        return peer.record()
                .filter(theirs -> isCopyBackSource(theirs) && peer.sameDisk() && t.sharesHistory())
                .map(DurableRecord::identity)
                .filter(theirs -> theirs.ancestors().stream().limit(1).anyMatch(t::isOwnGeneration))
                .isPresent();
    }

    /// Whether this node asks its peer to take over.
    static boolean handsOver(PairTransition t, Message.Known peer) {
        if (!mayLackWritesOf(t, peer) || !peer.details().wantsRole()) {
            return false;
        }
        // A standby guest would be lost in a new session, so that handover is repeated.
        boolean givenUp = t.node.takeOverRefused && t.node.forwardsClients();
        return !givenUp && !prefersToCopyBack(t, peer);
    }

    private static boolean prefersToCopyBack(PairTransition t, Message.Known peer) {
        if (t.settings.arbitrated() || !t.node.forwardsClients()) {
            return false;
        }
        boolean isQuick = !t.node.tampered && t.node.markedBytesAtStart <= QUICK_COPY_BYTES;
        return isQuick && copiesBack(t, peer) && !hasGivenUpJoining(t, peer);
    }

    /// Whether this node joins its peer before it serves. A peer that has crashed too has no newer writes to keep,
    /// but its copy is the only evidence against damage in the marked regions.
    static boolean joinsBeforeServing(PairTransition t, Message.Known peer) {
        if (copiesBack(t, peer)) {
            return !hasGivenUpJoining(t, peer);
        }
        boolean mayCompareMarkedRegions = t.node.hasResyncBitmap() && peer.sameDisk();
        return mayLackWritesOf(t, peer) && mayCompareMarkedRegions && !t.node.resumeFailed;
    }

    /// Whether this node copies blocks back from its peer in the next join.
    static boolean copiesBack(PairTransition t, Message.Known peer) {
        if (!mayLackWritesOf(t, peer)) {
            return false;
        }
        if (isCopyBackUnfinished(t, peer)) {
            return true;
        }
        if (t.node.tampered) {
            return hasFlushedWrites(t, peer);
        }
        return t.node.hasResyncBitmap() && peer.details().upToDate();
    }

    /// Whether the secondary of the last session, which may have crashed too, was neither changed nor restored.
    private static boolean hasFlushedWrites(PairTransition t, Message.Known peer) {
        return peer.sameDisk() && Stamps.of(peer) != 0 && !Lineage.isBehind(Stamps.of(peer), t.node.stamp);
    }

    /// Secondary: whether a join would repeat a copy back during which this disk has failed. A dead drive can pass its
    /// test, and would keep the primary from serving if this node accepted every such join.
    static boolean repeatsFailedCopy(PairTransition t, Message.Join join) {
        return t.node.diskFailedSinceJoin
                && isCopyBack(join.identity().generation())
                && t.node.record.filter(CrashRecovery::isCopyBackSource).isPresent();
    }

    /// Reports it if this node is about to serve without the writes that it should have copied back.
    static void reportAbandonedCopy(PairTransition t, Message.Known peer) {
        if (copiesBack(t, peer) && hasGivenUpJoining(t, peer)) {
            t.node.joinRejection.ifPresent(rejection -> t.report(
                    ("cannot copy back from the secondary (%s), so this node serves its own disk. Writes that were not"
                                    + " flushed before the crash may be lost; check the secondary")
                            .formatted(rejection.reason())));
        }
    }

    /// Whether joins have been rejected for so long that this node serves without the peer's writes.
    private static boolean hasGivenUpJoining(PairTransition t, Message.Known peer) {
        long limitNanos = peer.details().heartbeatTimeoutNanos() + Timing.REJOIN_NANOS;
        return t.node.joinRejection
                .filter(it -> it.lastNanos() - it.firstNanos() > limitNanos)
                .isPresent();
    }

    /// Whether this node has crashed as the primary, and has acknowledged nothing without the peer.
    static boolean mayLackWritesOf(PairTransition t, Message.Known peer) {
        boolean crashedWhilePaired =
                t.sharesHistory() && t.node.wasPrimary() && t.record().open();
        return crashedWhilePaired && (isFollowedBy(t, peer) || isCopyBackUnfinished(t, peer));
    }
}
