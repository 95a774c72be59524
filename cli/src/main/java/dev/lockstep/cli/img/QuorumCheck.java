package dev.lockstep.cli.img;

import static dev.lockstep.block.Units.SECTOR_BYTES;

import dev.lockstep.block.format.CheckResult;
import dev.lockstep.block.open.Inherited;
import dev.lockstep.block.open.Options;
import dev.lockstep.block.quorum.ChildStatus;
import dev.lockstep.block.quorum.QuorumDevice;
import dev.lockstep.cli.common.CopyProgress;
import dev.lockstep.image.Drivers;
import dev.lockstep.image.ImageSpec;
import dev.lockstep.image.OpenImage;
import dev.lockstep.image.QuorumVerification;
import java.io.IOException;
import java.util.List;
import java.util.Objects;
import java.util.concurrent.atomic.AtomicLong;

/// Verifies a quorum for `img check`, which counts each differing sector as one corruption.
final class QuorumCheck {
    /// The resolution of the progress.
    private static final int STEPS = 10_000;

    private QuorumCheck() {}

    /// Runs a verification, and prints the findings on standard error.
    static CheckResult run(ImageSpec quorum, Inherited inherited, QuorumVerification how, boolean showsProgress)
            throws IOException {
        AtomicLong steps = new AtomicLong();
        Options tree = Images.tree(quorum, null);
        String prefer = how.prefer();
        try (OpenImage image = OpenImage.open(
                prefer == null ? tree : tree.with("prefer", prefer), inherited, Drivers.all(quorum.objects()))) {
            QuorumDevice device = Objects.requireNonNull(image.find(QuorumDevice.class));
            long undecided;
            try (CopyProgress progress = PercentProgress.start(showsProgress, steps::get, STEPS)) {
                undecided = how.run(device, (done, total) -> steps.set((long) ((double) done / total * STEPS)));
                progress.complete();
            }
            return report(device, sectors(undecided));
        }
    }

    private static CheckResult report(QuorumDevice quorum, long undecidedSectors) {
        if (undecidedSectors > 0) {
            System.err.printf(
                    "ERROR %d sectors have no majority and were not changed; choose their data with"
                            + " -r all --prefer CHILD, or restore a backup%n",
                    undecidedSectors);
        }
        long damaged = 0;
        long repaired = 0;
        for (ChildStatus child : quorum.status()) {
            if (child.problem() != null) {
                System.err.printf("ERROR %s: %s%n", child.name(), child.problem());
                damaged += Math.max(1, sectors(child.damagedBytes()));
            }
            if (child.repairedBytes() > 0) {
                System.err.printf(
                        "Repaired %s: %d sectors%n",
                        child.child().gate().description(), sectors(child.repairedBytes()));
                repaired += sectors(child.repairedBytes());
            }
        }
        List<String> problems = quorum.stateProblems();
        problems.forEach(problem -> System.err.println("ERROR " + problem));
        return new CheckResult(Math.max(damaged, undecidedSectors), 0, problems.size(), repaired, 0, 0, 0, 0, 0, 0, 0);
    }

    private static long sectors(long bytes) {
        return Math.ceilDiv(bytes, SECTOR_BYTES);
    }
}
