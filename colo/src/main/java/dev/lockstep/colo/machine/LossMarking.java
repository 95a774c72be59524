package dev.lockstep.colo.machine;

/// Makes a node that may have lost acknowledged writes serve only in a generation that is marked with that
/// [WriteLoss].
///
/// The next generation that the node begins gets the mark, whatever its cause. A primary that serves alone has no
/// other cause, so it begins one here. A secondary's loss ends when it accepts a session.
final class LossMarking {
    private LossMarking() {}

    /// Returns what a disk may have lost since its record was stored.
    static WriteLoss atStart(StoredState stored) {
        return stored.record()
                .map(record -> stored.disk() == DiskIdentity.CHANGED
                        ? WriteLoss.ANY
                        : record.open() ? WriteLoss.UNFLUSHED : WriteLoss.NONE)
                .orElse(WriteLoss.NONE);
    }

    /// Notes a failed write-back. After a clean end of the session there were no unflushed writes to lose.
    static void writeBackFailed(ReplicaState node) {
        if (node.record.filter(DurableRecord::open).isPresent()) {
            node.unmarkedLoss = node.unmarkedLoss.max(WriteLoss.UNFLUSHED);
        }
    }

    /// Stores the record of a primary that resumes alone. It is open, so that the next start recognises a crash.
    static void resumeAlone(Transition t) {
        if (t.node.unmarkedLoss == WriteLoss.NONE) {
            long _ = t.store(t.record().opened());
        } else {
            branch(t);
        }
    }

    /// Begins a marked generation when a primary's disk works again. A session that began while the write-back
    /// failed has an unmarked one, so it ends.
    static void afterClock(Transition t) {
        if (t.node.unmarkedLoss == WriteLoss.NONE
                || !t.node.forwardsClients()
                || t.node.role != Role.PRIMARY
                || !t.node.isIdle()
                || t.node.diskFailure.isPresent()
                || !t.hasRandom()) {
            return;
        }
        if (t.peer.session.isPresent()) {
            PrimarySide.lost(t, "a write-back of the local disk failed while the session began");
        } else if (t.node.state == State.DEGRADED && !t.sharesHistory()) {
            branch(t);
        }
    }

    /// Stores a new generation, which is marked with the loss.
    static void branch(Transition t) {
        long _ = t.store(t.record().of(t.branch(t.random())).opened());
    }

    /// Ends the loss if the record that is about to be stored begins a generation with its mark.
    static void storing(ReplicaState node, DurableRecord next) {
        Nonce generation = next.identity().generation();
        if (node.record
                        .filter(it -> !it.identity().generation().equals(generation))
                        .isPresent()
                && WriteLoss.of(generation).compareTo(node.unmarkedLoss) >= 0) {
            node.unmarkedLoss = WriteLoss.NONE;
        }
    }

    /// Whether the durable record shows every loss so far, and would show a crash.
    static boolean isRecorded(ReplicaState node) {
        if (node.unmarkedLoss != WriteLoss.NONE || node.durable.isEmpty()) {
            return false;
        }
        DurableRecord durable = node.durable.get();
        return (durable.open() || durable.isShared())
                && node.record.orElseThrow().identity().lossSince(durable.identity()) == WriteLoss.NONE;
    }
}
