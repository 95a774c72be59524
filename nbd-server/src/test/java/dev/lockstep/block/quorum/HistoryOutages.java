package dev.lockstep.block.quorum;

import dev.lockstep.block.drive.SimulatedDrive.Fault;
import dev.lockstep.block.quorum.HistoryChild.Kind;
import dev.lockstep.block.quorum.HistoryRig.Permit;
import java.io.IOException;
import java.util.List;
import java.util.concurrent.ThreadLocalRandom;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.concurrent.locks.LockSupport;

/// The moves of a [QuorumHistory] in which a child fails, disappears or is exchanged.
///
/// @param hangs whether a drive that fails hangs
record HistoryOutages(HistoryRig rig, HistoryGuest guest, HistoryOperator operator, boolean hangs) {
    private static final List<Fault> DRIVE_FAULTS = List.of(
            Fault.DEAD, Fault.DEAD, Fault.FULL, Fault.FULL_COPY_ON_WRITE, Fault.FAILS_WRITES, Fault.FAILS_FLUSH);

    private Fault anyFault() {
        return hangs && rig.layout.hasSpare() ? Fault.HUNG : rig.any(DRIVE_FAULTS);
    }

    /// Lets a drive fail between requests, or among several.
    void failDrive(HistoryChild child) throws IOException {
        Fault fault = anyFault();
        operator.disable(child, "has the fault " + fault);
        operator.restoreChild();
        if (rig.random.nextBoolean()) {
            child.storage.drive.set(fault);
        } else {
            guest.sendSeveral(() -> {
                LockSupport.parkNanos(ThreadLocalRandom.current().nextInt(1_000_000));
                child.storage.drive.set(fault);
            });
        }
    }

    /// Leaves the files with different lengths, of which the longest may be on the drive that fails.
    void cutPowerWhileGrowing(HistoryChild child) throws IOException {
        Fault fault = rig.random.nextBoolean() ? Fault.FAILS_FLUSH : anyFault();
        operator.disable(child, "has the fault %s after a growth".formatted(fault));
        guest.growth().run();
        operator.restoreChild();
        child.storage.drive.set(fault);
        rig.killAfter(-1);
        operator.stop();
        operator.cutPower(true);
        operator.start();
        operator.flush();
    }

    /// Lets a drive drop out, or an export lose its link, its server or its power.
    void disconnect(HistoryChild child) throws IOException {
        boolean losesCache = rig.random.nextBoolean();
        operator.disable(child, losesCache ? "loses its power" : "is disconnected");
        child.endHang();
        child.detach();
        if (losesCache && !rig.isKilled() && !rig.layout.shape().grows()) {
            child.storage.drive.cutPower(rig.random);
            operator.hasLostCache = true;
        }
        // Nothing tests an idle local drive.
        if (!child.kind.isRemote()) {
            operator.flush();
        }
        if (rig.random.nextInt(3) == 0) {
            operator.restoreChild();
        }
    }

    /// Restarts the servers of an idle quorum, one after the other. The operator waits until each is `in-sync` again.
    void restartExports() throws IOException {
        for (HistoryChild child : List.copyOf(rig.children)) {
            if (child.kind.isRemote()) {
                operator.recover();
                operator.disable(child, "is restarted");
                child.detach();
                if (rig.random.nextBoolean()) {
                    operator.runUpkeep();
                }
                child.attach();
                operator.awaitHealth();
            }
        }
        guest.anyWrite().run();
    }

    void replaceWithBlank(HistoryChild child) throws IOException {
        operator.disable(child, "gets a blank drive");
        operator.restoreChild();
        boolean stops = !child.kind.isRemote() || rig.random.nextBoolean();
        if (stops) {
            operator.stop();
        }
        operator.exchange(child, rig.blankStorage(child.kind));
        if (stops) {
            operator.start();
        }
    }

    /// Lets a child's name lead to another guest's disk, which is then rejected.
    void misname(HistoryChild child) throws IOException {
        operator.recover();
        // Beside blank children, any disk is one that the operator wants to protect.
        guest.writeEveryBlock();
        operator.disable(child, "is mistaken for another disk");
        rig.permits.add(Permit.FORCE);
        boolean stops = child.kind != Kind.EXPORT || rig.random.nextBoolean();
        if (stops) {
            operator.stop();
        }
        operator.displaced = child.storage;
        operator.exchange(child, rig.foreign);
        // Storage without an identity that is exchanged under its name is outside the failure model.
        if (child.kind == Kind.FOREIGN_EXPORT || (stops && rig.random.nextBoolean())) {
            operator.whileDetached(child, child::misspell);
        }
        if (stops) {
            operator.start();
        }
    }

    void takeSnapshots() {
        rig.log.add("snapshots");
        rig.children.stream()
                .filter(it -> it.kind == Kind.EXPORT && !it.equals(rig.affected))
                .forEach(it -> it.storage.kept = it.storage.snapshot());
    }

    /// Returns an export's host to a snapshot, with its image and its state.
    void rollBack(HistoryChild child) throws IOException {
        HistoryStorage.Snapshot snapshot = child.storage.kept;
        if (snapshot == null) {
            return;
        }
        // No state shows the loss of only the last seconds' writes, which the upkeep has not yet recorded.
        operator.recover();
        operator.disable(child, "is rolled back");
        boolean stops = rig.random.nextBoolean();
        if (stops) {
            operator.stopOrKill();
        }
        operator.whileDetached(child, () -> child.storage.restore(snapshot));
        if (stops) {
            operator.start();
        }
    }

    /// Runs `replace` beside requests, and perhaps kills it. The unedited start command must then complete it.
    void replace(HistoryChild old) throws IOException {
        if (rig.mayFail() || rig.isKillDue() || hangs) {
            operator.recover();
        }
        operator.affect(old, "is replaced");
        HistoryChild next = rig.newChild(old.kind);
        rig.succession = new HistoryRig.Succession(old, next);
        if (rig.random.nextInt(4) > 0) {
            rig.killAfter(rig.random.nextInt(90));
        }
        var hasBegun = new AtomicBoolean();
        HistoryServer server = rig.server();
        guest.sendSeveral(() -> server.replace(old, next, (_, _) -> hasBegun.compareAndSet(false, !rig.isKilled())));
        rig.followSuccession();
        operator.restart();
        guest.sendSeveral(rig.server()::runUpkeepRound);
        rig.followSuccession();
        operator.recover();
        Invariant.RECOVERY.require(!hasBegun.get() || rig.children.contains(next), "the replacement is forgotten");
        rig.succession = null;
        (rig.children.contains(next) ? old : next).detach();
    }
}
