package dev.lockstep.repagent.agent;

import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;

/// The writes of one guest, in order. A disk is modelled as an array of sectors, each holding the number of the
/// step that last wrote it, or 0 for zeroes.
final class GuestHistory {
    private final List<Step> steps = new ArrayList<>();
    final int[][] newest;

    /// The disks after the first `checkedSteps` steps.
    private final int[][] checked;

    private int checkedSteps;
    private boolean idle;

    private record Step(int disk, int sector, int count, int tag) {
        void applyTo(int[][] disks) {
            Arrays.fill(disks[disk], sector, sector + count, tag);
        }
    }

    GuestHistory(int disks, int sectors) {
        newest = new int[disks][sectors];
        checked = new int[disks][sectors];
    }

    /// Starts the next step.
    ///
    /// @return the tag for its sectors
    synchronized int step(int disk, int sector, int count, boolean zeroes) {
        int tag = zeroes ? 0 : steps.size() + 1;
        Step step = new Step(disk, sector, count, tag);
        steps.add(step);
        step.applyTo(newest);
        notifyAll();
        return tag;
    }

    /// Sets whether the guest is idle.
    synchronized void rest(boolean isIdle) {
        idle = isIdle;
        notifyAll();
    }

    /// Waits for more steps, or until the guest is idle.
    synchronized void awaitSteps(int more) throws InterruptedException {
        int end = steps.size() + more;
        while (!idle && steps.size() < end) {
            wait();
        }
    }

    /// Asserts that these are the disks after some step, no earlier than that of the previous check.
    synchronized void check(int[][] disks) {
        int before = checkedSteps;
        while (!Arrays.deepEquals(disks, checked)) {
            if (checkedSteps == steps.size()) {
                throw new AssertionError("no guest state from step %d to %d matches: %s"
                        .formatted(before, checkedSteps, difference(disks)));
            }
            steps.get(checkedSteps++).applyTo(checked);
        }
    }

    /// Describes the first sector that differs from the final state.
    synchronized String difference(int[][] disks) {
        for (int disk = 0; disk < disks.length; disk++) {
            int sector = Arrays.mismatch(disks[disk], newest[disk]);
            if (sector >= 0) {
                return "sector %d of disk %d is of step %d, in the end it is of %d of %d"
                        .formatted(sector, disk, disks[disk][sector], newest[disk][sector], steps.size());
            }
        }
        return "it is the end";
    }

    synchronized boolean isEnd(int[][] disks) {
        return Arrays.deepEquals(disks, newest);
    }
}
