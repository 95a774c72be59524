package dev.lockstep.block.quorum;

import dev.lockstep.block.Seeds;
import java.io.IOException;
import java.nio.file.Path;
import java.time.Duration;
import java.util.List;
import java.util.Random;

/// One seeded series of requests, faults and administration of a real quorum, within the failure model: crashes and
/// power cuts at any time, and a fault of one child at a time.
///
/// Each move declares the [HistoryRig.Permit]s that it gives. They end when the quorum has recovered from its fault.
final class QuorumHistory implements AutoCloseable {
    /// How a history differs from the usual ones.
    enum Variant {
        USUAL,
        /// Drives also hang, and the quorum has a short time-out.
        HANGS,
        /// A control, in which a child with a new name is rejected.
        PLANTED_REFUSAL,
        /// A control, in which the guest's writes are dropped.
        PLANTED_LOSS
    }

    private static final int MOVES = 60;
    private static final int LARGE_DISK_MOVES = 15;

    private final Variant variant;
    private final HistoryLayout layout;
    private final HistoryRig rig;
    private final HistoryGuest guest;
    private final HistoryOperator operator;
    private final HistoryOutages outages;
    private final HistoryRot rot;
    private final HistoryTakeovers takeovers;
    private final HistoryAdministration administration;
    private final HistoryBackups backups;
    private final HistoryReshaping reshaping;

    QuorumHistory(long seed, Path directory, Variant variant) throws IOException {
        this.variant = variant;
        Random random = Seeds.scrambled(seed);
        layout = HistoryLayout.of(seed, random);
        rig = new HistoryRig(layout, directory, Duration.ofMillis(variant == Variant.HANGS ? 500 : 60_000), random);
        guest = new HistoryGuest(rig);
        operator = new HistoryOperator(rig, guest);
        outages = new HistoryOutages(rig, guest, operator, variant == Variant.HANGS);
        reshaping = new HistoryReshaping(rig, guest, operator);
        rot = new HistoryRot(rig, guest, operator);
        takeovers = new HistoryTakeovers(rig, guest, operator, rot);
        administration = new HistoryAdministration(rig, guest, operator, variant == Variant.PLANTED_REFUSAL);
        backups = new HistoryBackups(rig);
    }

    void run() throws IOException {
        operator.start();
        guest.install();
        rig.dropsWrites = variant == Variant.PLANTED_LOSS;
        for (int left = rig.offset(0) > 0 ? LARGE_DISK_MOVES : MOVES; left > 0; left--) {
            move();
            rig.throwDeferred();
            if (rig.isKilled()) {
                operator.restart();
            }
            new HistoryChecks(rig).checkStatus();
        }
        operator.restartCleanly();
        guest.readEverything();
        backups.run();
    }

    /// Returns the layout, the moves so far, and the status.
    String describe() {
        return layout + "\n" + String.join("\n", List.copyOf(rig.log)) + "\n" + rig.describeStatus();
    }

    @Override
    public void close() {
        guest.dropImage();
        rig.close();
    }

    private void move() throws IOException {
        Random random = rig.random;
        HistoryChild child = rig.affected != null && random.nextInt(4) > 0 ? rig.affected : rig.any(rig.children);
        switch (random.nextInt(62)) {
            case 0, 1, 2, 3, 4, 5, 6, 7 -> guest.anyWrite().run();
            case 8, 9, 10 -> guest.sendSeveral();
            case 11, 12, 13 -> guest.sendSeveral(rig.server()::runUpkeepRound, guest.growth());
            case 14 -> guest.flush().run();
            case 15 -> operator.flush();
            case 16, 17 -> operator.runUpkeep();
            case 18 -> guest.sendSeveral(() -> rig.server().repair(null));
            case 19, 20 -> rig.killAfter(random.nextInt(30));
            case 21, 22 -> operator.restart();
            case 23 -> operator.restartCleanly();
            case 24, 25, 26 -> outages.failDrive(child);
            case 27, 28 -> outages.disconnect(child);
            case 29, 30 -> operator.endFault();
            case 31 -> outages.replaceWithBlank(child);
            case 32 -> outages.misname(child);
            case 33 -> outages.restartExports();
            case 34 -> outages.rollBack(child);
            case 35 -> outages.replace(child);
            case 36, 37, 38 -> growOrTakeSnapshots(child);
            case 39, 40 -> administration.administer();
            case 41 -> rot.rotSector(child);
            case 42 -> rot.rotAfterCrash(child);
            case 43 -> rot.damageTable();
            case 44 -> rot.returnZeroes(child);
            case 45, 46, 47 -> takeOver();
            case 48, 49, 50 -> backups.run();
            case 51 -> reshaping.addAndRemove(child);
            case 52, 53 -> reshaping.resize();
            default -> guest.anyRead().run();
        }
    }

    private void growOrTakeSnapshots(HistoryChild child) throws IOException {
        if (!layout.shape().grows()) {
            outages.takeSnapshots();
        } else if (rig.random.nextBoolean()) {
            guest.growth().run();
        } else {
            outages.cutPowerWhileGrowing(child);
        }
    }

    private void takeOver() throws IOException {
        if (!layout.allowsTakeover()) {
            return;
        }
        // A pause would outlast the short time-out.
        if (layout.fencesOldServer() && variant != Variant.HANGS && rig.random.nextInt(3) > 0) {
            takeovers.deposeRunningServer();
        } else {
            takeovers.loseHost();
        }
    }
}
