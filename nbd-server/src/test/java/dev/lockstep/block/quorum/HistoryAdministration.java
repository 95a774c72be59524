package dev.lockstep.block.quorum;

import dev.lockstep.block.drive.SimulatedDrive.Fault;
import dev.lockstep.block.quorum.HistoryChild.Kind;
import dev.lockstep.block.quorum.HistoryLayout.Shape;
import java.io.IOException;
import java.util.Collections;
import java.util.List;
import java.util.Set;

/// The moves of a [QuorumHistory] in which the operator works on the files of a stopped quorum.
///
/// @param plantsRefusal whether a child with a new name is rejected, as a control
record HistoryAdministration(HistoryRig rig, HistoryGuest guest, HistoryOperator operator, boolean plantsRefusal) {
    private enum Work {
        COPY_WITH_TIMES,
        COPY,
        TOUCH,
        RENAME,
        ENLARGE,
        REORDER
    }

    /// Works on the files of one child or of all children of a stopped quorum, which may be degraded.
    void administer() throws IOException {
        Work work = rig.any(List.of(Work.values()));
        if (operator.displaced != null) {
            return;
        }
        rig.cancelKill();
        List<HistoryChild> chosen =
                rig.random.nextBoolean() ? List.copyOf(rig.children) : List.of(rig.any(rig.children));
        prepareComparison(
                chosen.stream().filter(it -> leavesOnlyData(work, it.kind)).toList());
        // A child has no vote while it is compared, so only the drive that fails flushes would be current.
        HistoryChild failing = rig.affected;
        if ((work == Work.COPY || work == Work.TOUCH)
                && failing != null
                && failing.storage.drive.fault() == Fault.FAILS_FLUSH
                && rig.children.stream().allMatch(it -> it.equals(failing) || chosen.contains(it))) {
            operator.recover();
        }
        // Touched children of a blank disk look wiped, unless every child can show that it has no data.
        if (rig.layout.shape() == Shape.EMPTY
                && Set.of(Work.TOUCH, Work.COPY, Work.COPY_WITH_TIMES).contains(work)
                && rig.affected != null
                && rig.children.stream().anyMatch(it -> it.kind == Kind.DEVICE || !works(it))) {
            guest.writeEveryBlock();
        }
        operator.stop();
        for (HistoryChild child : chosen) {
            if (works(child)) {
                rig.log.add(work + " of " + child);
                operator.whileDetached(child, () -> administer(work, child));
            }
        }
        operator.administered.addAll(chosen);
        operator.start();
    }

    private static boolean works(HistoryChild child) {
        return child.isReachable() && child.storage.drive.fault() == Fault.NONE;
    }

    /// Makes sure that children which only their data will connect with the quorum are good, and can be compared with
    /// another good child. Unlike a real disk, this small one has nothing to compare until a crash is reconciled.
    private void prepareComparison(List<HistoryChild> unlinked) throws IOException {
        if (unlinked.isEmpty()) {
            return;
        }
        if (!rig.layout.hasSpare()
                || unlinked.stream().anyMatch(it -> it.equals(rig.affected))
                || rig.children.stream().allMatch(it -> unlinked.contains(it) || it.equals(rig.affected))) {
            operator.recover();
        }
        operator.runUpkeep();
    }

    /// Whether a child is left without its identity, its time, its name and a state file.
    private boolean leavesOnlyData(Work work, Kind kind) {
        // A time is recorded only for a child that works at a clean stop.
        boolean copies = work == Work.COPY || work == Work.COPY_WITH_TIMES;
        return kind == Kind.FOREIGN_EXPORT
                ? work == Work.RENAME
                : copies && kind == Kind.FILE && rig.layout.namesState();
    }

    private void administer(Work work, HistoryChild child) throws IOException {
        switch (work) {
            case COPY_WITH_TIMES, COPY -> {
                if (child.kind != Kind.DEVICE) {
                    child.storage.copy();
                    // A snapshot has the original, which may be a child of another quorum from now on.
                    child.storage.kept = null;
                }
                if (work == Work.COPY) {
                    child.storage.touch();
                }
            }
            case TOUCH -> child.storage.touch();
            case RENAME -> {
                child.rename();
                if (plantsRefusal) {
                    child.refusal = "it has a new name; run `lockstep quorum replace --force`";
                }
            }
            case ENLARGE -> {
                // The smallest child keeps the disk at its size, which only a state records.
                long bytes = child.storage.image.size();
                long smaller = rig.children.stream()
                        .filter(it -> !it.equals(child) && it.storage.image.size() <= bytes)
                        .count();
                if (child.kind != Kind.FILE && smaller > 0) {
                    child.storage.extend(1 << 16);
                }
            }
            case REORDER -> Collections.shuffle(rig.children, rig.random);
        }
    }
}
