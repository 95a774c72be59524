package dev.lockstep.block.quorum;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.IoAction;
import dev.lockstep.block.quorum.HistoryLayout.Shape;
import java.io.IOException;
import java.util.List;
import java.util.concurrent.atomic.AtomicBoolean;

/// The moves of a [QuorumHistory] with `quorum add`, `remove` and `resize`.
record HistoryReshaping(HistoryRig rig, HistoryGuest guest, HistoryOperator operator) {
    /// Adds a child, and then removes one of its kind, which may be dead. Each step runs under load, and may be killed.
    /// The start command is edited only afterwards.
    void addAndRemove(HistoryChild model) throws IOException {
        operator.recover();
        int members = rig.children.size();
        int threshold = rig.layout.threshold();
        int raised = Math.min(threshold + 1, members);
        HistoryChild next = rig.newChild(model.kind);
        rig.unedited = List.copyOf(rig.children);
        rig.added = next;
        change("add " + next, members + 1, raised, threshold, () -> {
            QuorumDevice quorum = rig.server().quorum;
            if (rig.server().statusOf(next).isPresent()) {
                quorum.resumeAddition(next.name(), null, (_, _) -> {});
            } else {
                quorum.attach(rig.server().source(next), raised, Preparation.NONE, (_, _) -> {});
            }
        });
        operator.recover();
        HistoryChild leaving = rig.random.nextBoolean() ? model : next;
        if (rig.random.nextBoolean()) {
            operator.affect(leaving, "dies");
            leaving.detach();
            operator.flush();
        }
        change(
                "remove " + leaving,
                members,
                threshold,
                raised,
                () -> rig.server().quorum.detach(leaving.name(), threshold));
        rig.affected = null;
        operator.recover();
        leaving.detach();
        rig.unedited = null;
        rig.added = null;
    }

    /// Repeats a change until the quorum has a number of members. Its threshold must always be the one for its members.
    private void change(String name, int members, int threshold, int thresholdBefore, IoAction<BlockException> change)
            throws IOException {
        for (boolean mayKill = rig.random.nextInt(4) > 0; rig.children.size() != members; mayKill = false) {
            if (mayKill) {
                rig.killAfter(rig.random.nextInt(name.startsWith("add") ? 150 : 40));
            }
            rig.log.add(name);
            var isAcknowledged = new AtomicBoolean();
            guest.sendSeveral(() -> {
                try {
                    change.run();
                    isAcknowledged.set(!rig.isKilled());
                } catch (BlockException e) {
                    rig.defer(() -> Invariant.SERVICE.require(rig.isKilled(), "%s: %s", name, e.getMessage()));
                }
            });
            rig.throwDeferred();
            operator.restart();
            rig.cancelKill();
            boolean isDone = rig.children.size() == members;
            Invariant.RECOVERY.require(isDone || !isAcknowledged.get(), "the start forgets: %s", name);
            int found = rig.server().quorum.options().threshold();
            Invariant.TRUTH.require(found == (isDone ? threshold : thresholdBefore), "the threshold is %d", found);
        }
    }

    /// Grows the disk under load. A child may be away.
    void resize() {
        boolean hasFailingDrive = rig.affected != null && rig.affected.isReachable();
        if (rig.layout.shape() == Shape.GROWING && rig.sectors() < HistoryRig.GROWN_SECTORS_MAX && !hasFailingDrive) {
            HistoryServer server = rig.server();
            long bytes = rig.offset(rig.sectors() + HistoryRig.BLOCK_SECTORS);
            guest.sendSeveral(() -> server.disk.growForOperator(server.quorum, bytes));
        }
    }
}
