package dev.lockstep.colo.machine.core;

import dev.lockstep.colo.machine.DiskIdentity;
import dev.lockstep.colo.machine.DurableRecord;
import dev.lockstep.colo.machine.Nonce;
import dev.lockstep.colo.machine.StoredState;
import dev.lockstep.colo.machine.WriteLoss;

/// Makes a node that may have lost acknowledged writes serve only in a generation that is marked with that
/// [WriteLoss].
///
/// The next generation that the node begins gets the mark, whatever its cause. A primary that serves alone has no
/// other cause, so it begins one here. A secondary's loss ends when it accepts a session.
public final class LossMarking {
    private LossMarking() {}

    /// Returns what a disk may have lost since its record was stored.
    public static WriteLoss atStart(StoredState stored) {
        return stored.record()
                .map(record -> stored.disk() == DiskIdentity.CHANGED
                        ? WriteLoss.ANY
                        : record.open() ? WriteLoss.UNFLUSHED : WriteLoss.NONE)
                .orElse(WriteLoss.NONE);
    }

    /// Notes a failed write-back. After a clean end of the session there were no unflushed writes to lose.
    public static void writeBackFailed(NodeState node) {
        if (node.record.filter(DurableRecord::open).isPresent()) {
            node.unmarkedLoss = node.unmarkedLoss.max(WriteLoss.UNFLUSHED);
        }
    }

    /// Stores the record of a primary that resumes alone. It is open, so that the next start recognises a crash.
    public static void resumeAlone(Transition<?> t) {
        if (t.node.unmarkedLoss == WriteLoss.NONE) {
            long _ = t.store(t.record().opened());
        } else {
            branch(t);
        }
    }

    /// Stores a new generation, which is marked with the loss.
    public static void branch(Transition<?> t) {
        long _ = t.store(t.record().of(t.branch(t.random())).opened());
    }

    /// Ends the loss if the record that is about to be stored begins a generation with its mark.
    public static void storing(NodeState node, DurableRecord next) {
        Nonce generation = next.identity().generation();
        if (node.record
                        .filter(it -> !it.identity().generation().equals(generation))
                        .isPresent()
                && WriteLoss.of(generation).compareTo(node.unmarkedLoss) >= 0) {
            node.unmarkedLoss = WriteLoss.NONE;
        }
    }

    /// Whether the durable record shows every loss so far, and would show a crash.
    public static boolean isRecorded(NodeState node) {
        if (node.unmarkedLoss != WriteLoss.NONE || node.durable.isEmpty()) {
            return false;
        }
        DurableRecord durable = node.durable.get();
        return (durable.open() || durable.isShared())
                && node.record.orElseThrow().identity().lossSince(durable.identity()) == WriteLoss.NONE;
    }
}
