package dev.lockstep.block.quorum;

import static dev.lockstep.block.quorum.HistoryRig.BLOCK_SECTORS;

import dev.lockstep.block.Seeds;
import dev.lockstep.block.drive.SimulatedDrive.Fault;
import dev.lockstep.block.quorum.ChildStatus.State;
import dev.lockstep.block.quorum.HistoryChild.Kind;
import dev.lockstep.block.quorum.HistoryLayout.Shape;
import dev.lockstep.block.quorum.HistoryRig.Permit;
import java.io.IOException;
import java.nio.file.Path;
import java.time.Duration;
import java.util.Collections;
import java.util.HashMap;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Random;
import java.util.Set;
import java.util.stream.IntStream;
import org.jspecify.annotations.Nullable;

/// One seeded series of requests, faults and administration of a real quorum, within the failure model: crashes and
/// power cuts at any time, and a fault of one child at a time.
///
/// Each move declares the [Permit]s that it gives. They end when the quorum has recovered from the move's fault.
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

    private enum Administration {
        COPY_WITH_TIMES,
        COPY,
        TOUCH,
        RENAME,
        ENLARGE,
        REORDER
    }

    private static final int MOVES = 80;
    private static final int LARGE_DISK_MOVES = 20;
    private static final int RECOVERY_ATTEMPTS = 5;
    private static final int RESTART_READ_BYTES_MAX = 5 << 20;
    private static final List<Fault> DRIVE_FAULTS = List.of(
            Fault.DEAD, Fault.DEAD, Fault.FULL, Fault.FULL_COPY_ON_WRITE, Fault.FAILS_WRITES, Fault.FAILS_FLUSH);

    private final Random random;
    private final Variant variant;
    private final HistoryLayout layout;
    private final HistoryRig rig;
    private final Map<HistoryStorage, HistoryStorage.Snapshot> snapshots = new HashMap<>();

    /// The storage of the affected child while another is found under its name.
    private @Nullable HistoryStorage displaced;

    /// The children that may still be compared after administration, so that a new fault would be a second one.
    private final Set<HistoryChild> administered = new HashSet<>();

    /// Whether one drive has lost its cache since the last flush, which a killed quorum cannot know.
    private boolean hasLostCache;

    QuorumHistory(long seed, Path directory, Variant variant) throws IOException {
        this.variant = variant;
        random = Seeds.scrambled(seed);
        layout = HistoryLayout.of(seed, random);
        rig = new HistoryRig(layout, directory, Duration.ofMillis(variant == Variant.HANGS ? 500 : 60_000), random);
    }

    void run() throws IOException {
        start();
        if (layout.shape() == Shape.LARGE) {
            rig.writePartitionTable();
        }
        if (layout.shape() != Shape.EMPTY) {
            writeEveryBlock();
        }
        rig.dropsWrites = variant == Variant.PLANTED_LOSS;
        for (int left = layout.shape() == Shape.LARGE ? LARGE_DISK_MOVES : MOVES; left > 0; left--) {
            move();
            if (rig.isKilled()) {
                restart();
            }
            rig.checkStatus();
        }
        restartCleanly();
    }

    /// Returns the layout, the moves so far, and the status.
    String describe() {
        return layout + "\n" + String.join("\n", rig.log) + "\n" + rig.describeStatus();
    }

    @Override
    public void close() {
        rig.close();
    }

    private void move() throws IOException {
        HistoryChild child = rig.affected != null && random.nextInt(4) > 0 ? rig.affected : any(rig.children);
        switch (random.nextInt(48)) {
            case 0, 1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11 -> write();
            case 12, 13 -> flush();
            case 14, 15 -> rig.runUpkeep();
            case 16 -> rig.repair(null);
            case 17, 18 -> rig.killAfter(random.nextInt(20));
            case 19, 20 -> restart();
            case 21 -> restartCleanly();
            case 22, 23, 24 -> failDrive(child, anyFault());
            case 25, 26 -> disconnect(child);
            case 27, 28 -> endFault();
            case 29 -> rot(child);
            case 30 -> replaceWithBlank(child);
            case 31 -> misname(child);
            case 32 -> restartExports();
            case 33, 34 -> administer(any(List.of(Administration.values())));
            case 35 -> rollBack(child);
            case 36 -> loseHost();
            case 37, 38, 39 -> growOrTakeSnapshots(child);
            default -> read();
        }
    }

    private <T> T any(List<T> choices) {
        return choices.get(random.nextInt(choices.size()));
    }

    private void log(String move) {
        rig.log.add(move);
    }

    private int anyFirstSector() {
        int sector = random.nextInt(rig.sectors());
        return random.nextInt(4) == 0 ? sector : sector - sector % BLOCK_SECTORS;
    }

    private int anyEnd(int first) {
        return Math.min(rig.sectors(), first + BLOCK_SECTORS * (1 + random.nextInt(2)));
    }

    private void read() {
        int first = anyFirstSector();
        rig.read(first, anyEnd(first));
    }

    private void write() {
        int first = anyFirstSector();
        int end = anyEnd(first);
        // An interrupted write over rot would be a second fault in that sector's copies.
        if (IntStream.range(first, end).noneMatch(rig.rotten::contains)) {
            rig.write(first, end, random.nextInt(8) == 0, random.nextInt(4) == 0);
        }
    }

    private void writeEveryBlock() {
        for (int first = 0; first < rig.sectors(); first += 4 * BLOCK_SECTORS) {
            rig.write(first, Math.min(rig.sectors(), first + 4 * BLOCK_SECTORS), false, false);
        }
        flush();
    }

    private void flush() {
        hasLostCache &= !rig.flush();
    }

    private void growOrTakeSnapshots(HistoryChild child) throws IOException {
        if (layout.shape() != Shape.GROWING) {
            log("snapshots");
            rig.children.stream()
                    .filter(it -> it.kind == Kind.EXPORT && !it.equals(rig.affected))
                    .forEach(it -> snapshots.put(it.storage, it.storage.snapshot()));
        } else if (random.nextBoolean()) {
            grow();
        } else {
            cutPowerWhileGrowing(child);
        }
    }

    /// Leaves the files with different lengths, of which the longest may be on the drive that fails.
    private void cutPowerWhileGrowing(HistoryChild child) throws IOException {
        affect(child, "is about to fail");
        grow();
        failDrive(child, random.nextBoolean() ? Fault.FAILS_FLUSH : anyFault());
        rig.killAfter(-1);
        stop();
        cutPower(true);
        start();
        flush();
    }

    private void grow() {
        int before = rig.sectors();
        if (before < HistoryRig.GROWN_SECTORS_MAX) {
            rig.grow(before + BLOCK_SECTORS);
            if (rig.sectors() > before && !rig.isKilled()) {
                rig.write(before, rig.sectors(), false, false);
            }
        }
    }

    /// Stops or kills the quorum, perhaps cuts the power of its host or of all hosts, and starts it.
    private void restart() throws IOException {
        stop();
        if (random.nextBoolean()) {
            cutPower(random.nextBoolean());
        }
        if (random.nextInt(3) == 0) {
            restoreChild();
        }
        // A killed start can outdate a child whose state it has not reached, which beside rot is a second fault.
        if (random.nextInt(4) == 0 && rig.rotten.isEmpty()) {
            rig.killAfter(random.nextInt(30));
        }
        start();
    }

    private void stop() {
        boolean wasKilled = rig.stop();
        if (wasKilled) {
            permitTieWithoutState();
        }
        if (hasLostCache && (wasKilled || rig.permits.contains(Permit.FAILED_REQUEST))) {
            rig.expected.recordPowerCut();
        }
    }

    /// While the only state is out of reach, nothing records the interrupted writes, so the other children can tie.
    private void permitTieWithoutState() {
        HistoryChild child = rig.affected;
        if (child != null && layout.hasOnlyState(child.kind)) {
            Collections.addAll(rig.permits, Permit.FAILED_REQUEST, Permit.PREFER);
        }
    }

    private void cutPower(boolean ofAllHosts) throws IOException {
        permitTieWithoutState();
        log("power cut of " + (ofAllHosts ? "all hosts" : "the quorum's host"));
        rig.system.cutPower(random);
        for (HistoryChild child : rig.children) {
            if (ofAllHosts || !child.kind.isRemote()) {
                whileDetached(child, () -> child.storage.cutPower(random));
            }
        }
        rig.expected.recordPowerCut();
    }

    /// Starts the quorum. If it refuses with a permit, the operator ends the fault.
    private void start() throws IOException {
        while (!rig.start()) {
            if (!rig.isKilled()) {
                restoreChild();
                rig.permits.remove(Permit.REFUSED_START);
            }
            stop();
        }
    }

    private interface Action {
        void run() throws IOException;
    }

    private void whileDetached(HistoryChild child, Action action) throws IOException {
        boolean wasReachable = child.isReachable();
        rig.endHang(child);
        child.detach();
        action.run();
        if (wasReachable) {
            child.attach();
        }
    }

    /// Begins a fault of a child. A fault of another child ends first.
    private void affect(HistoryChild child, String fault) throws IOException {
        if (!administered.isEmpty() || displaced != null || (rig.affected != null && !child.equals(rig.affected))) {
            recover();
        }
        log(child + " " + fault);
        rig.affected = child;
        // Without the only state, nothing but the votes of a majority could show later that this child is outdated.
        if (!layout.hasSpare() || (layout.hasOnlyState(child.kind) && !(layout.votes() && layout.isMajority()))) {
            Collections.addAll(rig.permits, Permit.FAILED_REQUEST, Permit.REFUSED_START);
        }
    }

    private Fault anyFault() {
        return variant == Variant.HANGS && layout.hasSpare() ? Fault.HUNG : any(DRIVE_FAULTS);
    }

    private void failDrive(HistoryChild child, Fault fault) throws IOException {
        affect(child, "has the fault " + fault);
        restoreChild();
        child.storage.drive.set(fault);
    }

    /// Lets a drive drop out, or an export lose its link, its server or its power.
    private void disconnect(HistoryChild child) throws IOException {
        boolean losesCache = random.nextBoolean();
        affect(child, losesCache ? "loses its power" : "is disconnected");
        rig.endHang(child);
        child.detach();
        if (losesCache && !rig.isKilled() && layout.shape() != Shape.GROWING) {
            child.storage.drive.cutPower(random);
            hasLostCache = true;
        }
        // Nothing tests an idle local drive.
        if (!child.kind.isRemote()) {
            flush();
        }
        if (random.nextInt(3) == 0) {
            restoreChild();
        }
    }

    /// Restarts the servers of an idle quorum, one after the other. The operator waits until each is `in-sync` again.
    private void restartExports() throws IOException {
        for (HistoryChild child : List.copyOf(rig.children)) {
            if (child.kind.isRemote()) {
                recover();
                affect(child, "is restarted");
                child.detach();
                if (random.nextBoolean()) {
                    rig.runUpkeep();
                }
                child.attach();
                awaitHealth();
            }
        }
        write();
    }

    private void rot(HistoryChild child) throws IOException {
        // Only a vote notices rot.
        if (!layout.votes()) {
            return;
        }
        recover();
        // Beside blank children, the rot would be the only data of the disk.
        if (layout.shape() == Shape.EMPTY) {
            writeEveryBlock();
            recover();
        }
        int sector = random.nextInt(rig.sectors());
        affect(child, "rots in sector " + sector);
        rig.rotten.add(sector);
        child.storage.image.rot(rig.offset(sector), ExpectedDisk.content(ExpectedDisk.ROT, 1));
        if (rig.children.size() == 2 || !layout.hasSpare()) {
            // No majority decides, and after a crash the rot would pass for an interrupted write.
            Collections.addAll(rig.permits, Permit.FAILED_REQUEST, Permit.PREFER);
            rig.read(sector, sector + 1);
            rig.checkStatus();
            recover();
        }
    }

    private void replaceWithBlank(HistoryChild child) throws IOException {
        // With the only state, the record of interrupted writes would be lost.
        if (layout.hasOnlyState(child.kind)) {
            recover();
        }
        affect(child, "gets a blank drive");
        restoreChild();
        boolean stops = !child.kind.isRemote() || random.nextBoolean();
        if (stops) {
            stop();
        }
        exchange(child, rig.blankStorage(child.kind));
        if (stops) {
            start();
        }
    }

    private void exchange(HistoryChild child, HistoryStorage next) throws IOException {
        whileDetached(child, () -> child.storage = next);
        // The writes that a killed quorum has not flushed may have reached only the previous drive.
        hasLostCache = true;
    }

    /// Lets a child's name lead to another guest's disk, which is then rejected.
    private void misname(HistoryChild child) throws IOException {
        recover();
        // Beside blank children, any disk is one that the operator wants to protect.
        writeEveryBlock();
        affect(child, "is mistaken for another disk");
        rig.permits.add(Permit.FORCE);
        boolean stops = child.kind != Kind.EXPORT || random.nextBoolean();
        if (stops) {
            stop();
        }
        displaced = child.storage;
        exchange(child, rig.foreign);
        // Storage without an identity that is exchanged under its name is outside the failure model.
        if (child.kind == Kind.FOREIGN_EXPORT || (stops && random.nextBoolean())) {
            whileDetached(child, child::misspell);
        }
        if (stops) {
            start();
        }
    }

    /// Returns an export's host to a snapshot, with its image and its state.
    private void rollBack(HistoryChild child) throws IOException {
        HistoryStorage.Snapshot snapshot = snapshots.get(child.storage);
        if (child.kind != Kind.EXPORT || layout.namesState() || layout.hasOnlyState(child.kind) || snapshot == null) {
            return;
        }
        // No state shows the loss of only the last seconds' writes, which the upkeep has not yet recorded.
        recover();
        affect(child, "is rolled back");
        boolean stops = random.nextBoolean();
        if (stops) {
            stopOrKill();
        }
        whileDetached(child, () -> child.storage.restore(snapshot));
        if (stops) {
            start();
        }
    }

    private void stopOrKill() {
        if (random.nextBoolean()) {
            rig.killAfter(-1);
        }
        stop();
    }

    /// Kills the quorum's host with its file, and starts the quorum on another host. That has no file, or a blank one.
    private void loseHost() throws IOException {
        List<HistoryChild> others =
                rig.children.stream().filter(it -> it.kind != Kind.EXPORT).toList();
        if (layout.namesState()
                || !layout.hasSpare()
                || !layout.isMajority()
                || others.size() != 1
                || others.getFirst().kind != Kind.FILE) {
            return;
        }
        HistoryChild local = others.getFirst();
        recover();
        affect(local, "is lost with the quorum's host");
        rig.killAfter(random.nextInt(10));
        while (!rig.isKilled()) {
            write();
        }
        stop();
        local.detach();
        local.storage.cutPower(random);
        if (random.nextBoolean()) {
            log("the other host has a blank file");
            // When the old host returns, its file is no longer a member.
            rig.permits.add(Permit.FORCE);
            displaced = local.storage;
            local.storage = rig.blankStorage(local.kind);
            local.attach();
        }
        start();
    }

    /// Works on the files of one child or of all children of a stopped quorum, which may be degraded.
    private void administer(Administration work) throws IOException {
        if (displaced != null) {
            return;
        }
        rig.cancelKill();
        List<HistoryChild> chosen = random.nextBoolean() ? List.copyOf(rig.children) : List.of(any(rig.children));
        prepareComparison(
                chosen.stream().filter(it -> leavesOnlyData(work, it.kind)).toList());
        // A child has no vote while it is compared, so only the drive that fails flushes would be current.
        HistoryChild failing = rig.affected;
        if ((work == Administration.COPY || work == Administration.TOUCH)
                && failing != null
                && failing.storage.drive.fault() == Fault.FAILS_FLUSH
                && rig.children.stream().allMatch(it -> it.equals(failing) || chosen.contains(it))) {
            recover();
        }
        // Touched children of a blank disk look wiped, unless every child can show that it has no data.
        if (layout.shape() == Shape.EMPTY
                && Set.of(Administration.TOUCH, Administration.COPY, Administration.COPY_WITH_TIMES)
                        .contains(work)
                && rig.affected != null
                && rig.children.stream().anyMatch(it -> it.kind == Kind.DEVICE || !works(it))) {
            writeEveryBlock();
        }
        stop();
        for (HistoryChild child : chosen) {
            if (works(child)) {
                log(work + " of " + child);
                whileDetached(child, () -> administer(work, child));
            }
        }
        // Children that reach the threshold may really have been written without the one that now differs.
        administered.addAll(chosen);
        if (!rig.rotten.isEmpty()
                && administered.stream().filter(it -> !it.equals(rig.affected)).count() >= layout.threshold()) {
            Collections.addAll(rig.permits, Permit.FAILED_REQUEST, Permit.PREFER);
        }
        start();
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
        if (!layout.hasSpare()
                || unlinked.stream().anyMatch(it -> it.equals(rig.affected))
                || rig.children.stream().allMatch(it -> unlinked.contains(it) || it.equals(rig.affected))) {
            recover();
        }
        rig.runUpkeep();
    }

    /// Whether a child is left without its identity, its time, its name and a state file.
    private boolean leavesOnlyData(Administration work, Kind kind) {
        // A time is recorded only for a child that works at a clean stop.
        boolean copies = work == Administration.COPY || work == Administration.COPY_WITH_TIMES;
        return kind == Kind.FOREIGN_EXPORT
                ? work == Administration.RENAME
                : copies && kind.holdsState() && layout.namesState();
    }

    private void administer(Administration work, HistoryChild child) throws IOException {
        switch (work) {
            case COPY_WITH_TIMES, COPY -> {
                if (child.kind != Kind.DEVICE) {
                    child.storage.copy();
                    // A snapshot has the original, which may be a child of another quorum from now on.
                    snapshots.remove(child.storage);
                }
                if (work == Administration.COPY) {
                    child.storage.touch();
                }
            }
            case TOUCH -> child.storage.touch();
            case RENAME -> {
                child.rename();
                if (variant == Variant.PLANTED_REFUSAL) {
                    child.refusal = "it has a new name; run `lockstep quorum replace --force`";
                }
            }
            case ENLARGE -> {
                // The smallest child keeps the disk at its size, which only a state records.
                long bytes = child.storage.image.size();
                long smaller = rig.children.stream()
                        .filter(it -> !it.equals(child) && it.storage.image.size() <= bytes)
                        .count();
                // If the only state is lost, a majority must have that size.
                boolean hasOnlyState = layout.kinds().stream().anyMatch(layout::hasOnlyState);
                if (child.kind != Kind.FILE && smaller >= (hasOnlyState ? Math.max(2, rig.children.size() - 1) : 1)) {
                    child.storage.extend(1 << 16);
                }
            }
            case REORDER -> Collections.shuffle(rig.children, random);
        }
    }

    /// Ends the fault of the affected child, and leaves it to the quorum to notice that.
    private void endFault() throws IOException {
        if (displaced == null) {
            restoreChild();
        } else {
            stop();
            restoreChild();
            start();
        }
    }

    /// Makes the affected child's own storage work under its name again.
    private void restoreChild() throws IOException {
        HistoryChild child = rig.affected;
        if (child == null) {
            return;
        }
        log(child + " works");
        HistoryStorage own = displaced;
        displaced = null;
        if (own != null) {
            if (child.storage.equals(rig.foreign)) {
                rig.permits.remove(Permit.FORCE);
                whileDetached(child, child::restoreName);
            }
            exchange(child, own);
        }
        if (child.storage.drive.fault() == Fault.FAILS_FLUSH) {
            whileDetached(child, () -> child.storage.drive.restart(random));
            hasLostCache = true;
        }
        rig.endHang(child);
        child.storage.drive.set(Fault.NONE);
        child.attach();
    }

    /// Ends the fault, and does what the status advises and the fault permits, until the quorum is healthy.
    private void recover() throws IOException {
        if (rig.isKilled()) {
            stop();
            start();
        }
        rig.cancelKill();
        endFault();
        HistoryChild child = rig.affected;
        if (child != null
                && rig.permits.contains(Permit.FORCE)
                && rig.statusOf(child).state() == State.OFFLINE) {
            rig.overwrite(child);
        }
        // An idle quorum may not have noticed the fault yet.
        flush();
        boolean prefers = rig.permits.contains(Permit.PREFER);
        if (!prefers) {
            awaitHealth();
        }
        if (prefers || !rig.rotten.isEmpty()) {
            rig.repair(rig.children.stream()
                    .filter(it -> prefers && !it.equals(child))
                    .findFirst()
                    .orElse(null));
            rig.rotten.clear();
        }
        rig.permits.clear();
        rig.affected = null;
        administered.clear();
        flush();
        awaitHealth();
        rig.settle();
    }

    private void awaitHealth() {
        for (int attempts = 1; ; attempts++) {
            rig.runUpkeep();
            rig.checkStatus();
            if (rig.isHealthy()) {
                return;
            }
            Invariant.RECOVERY.require(attempts < RECOVERY_ATTEMPTS, "the quorum stays degraded");
            if (!layout.resyncs()
                    || rig.children.stream().anyMatch(it -> rig.statusOf(it).state() == State.DAMAGED)) {
                rig.repair(null);
            }
        }
    }

    private void restartCleanly() throws IOException {
        recover();
        stop();
        rig.children.forEach(it -> {
            it.storage.bytesRead.set(0);
            it.storage.changes.set(0);
        });
        start();
        rig.runUpkeep();
        for (HistoryChild child : rig.children) {
            long read = child.storage.bytesRead.get();
            Invariant.COST.require(read <= RESTART_READ_BYTES_MAX, "a clean restart reads %d bytes of %s", read, child);
            Invariant.COST.require(child.storage.changes.get() == 0, "a clean restart writes to %s", child);
        }
        rig.checkStatus();
        Invariant.RECOVERY.require(rig.isHealthy(), "a clean restart degrades the quorum");
    }
}
