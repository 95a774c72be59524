package dev.lockstep.block.quorum;

import dev.lockstep.block.drive.SimulatedDrive.Fault;
import dev.lockstep.block.quorum.ChildStatus.State;
import dev.lockstep.block.quorum.HistoryChild.Kind;
import dev.lockstep.block.quorum.HistoryRig.Permit;
import java.io.IOException;
import java.util.Collections;
import java.util.HashSet;
import java.util.Random;
import java.util.Set;
import org.jspecify.annotations.Nullable;

/// Stops and starts the quorum of a [QuorumHistory], and ends each fault before another child has one.
final class HistoryOperator {
    private static final int RECOVERY_ATTEMPTS = 5;
    private static final int UPKEEP_ROUNDS = 3;
    private static final int RESTART_READ_BYTES_MAX = 5 << 20;

    interface Action {
        void run() throws IOException;
    }

    /// The storage of the affected child while another is found under its name.
    @Nullable
    HistoryStorage displaced;

    /// The state file whose checksums have a fault.
    @Nullable
    HistoryStateFile faultyTable;

    /// The children that may still be compared after administration, so that a new fault would be a second one.
    final Set<HistoryChild> administered = new HashSet<>();

    /// Whether one drive has lost its cache since the last flush, which a killed quorum cannot know.
    boolean hasLostCache;

    private final HistoryRig rig;
    private final HistoryGuest guest;
    private final HistoryChecks checks;
    private final Random random;

    HistoryOperator(HistoryRig rig, HistoryGuest guest) {
        this.rig = rig;
        this.guest = guest;
        checks = new HistoryChecks(rig);
        random = rig.random;
    }

    void flush() {
        hasLostCache &= !guest.flushQuorum();
    }

    /// Gives the upkeep its rounds, and then checks the status against the drives.
    void runUpkeep() {
        rig.log.add("upkeep");
        for (int round = 0; round < UPKEEP_ROUNDS; round++) {
            rig.server().runUpkeepRound();
        }
        rig.followSuccession();
        checks.checkInSync();
    }

    /// Stops or kills the quorum, perhaps cuts the power of its host or of all hosts, and starts it.
    void restart() throws IOException {
        stop();
        if (random.nextBoolean()) {
            cutPower(random.nextBoolean());
        }
        if (random.nextInt(3) == 0) {
            restoreChild();
        }
        // A killed start can outdate a child whose state it has not reached, which beside rot is a second fault.
        if (random.nextInt(4) == 0 && rig.rotten.isEmpty()) {
            rig.killAfter(random.nextInt(40));
        }
        start();
    }

    void stop() {
        guest.dropImage();
        boolean wasKilled = rig.stop();
        if (hasLostCache && (wasKilled || rig.mayFail())) {
            rig.expected.recordPowerCut();
        }
        // Only the length of a file shows a growth that no flush has stored.
        if (wasKilled && rig.affected != null && rig.affected.kind == Kind.FILE && rig.layout.hasFixedChild()) {
            rig.expected.recordLostGrowth();
        }
    }

    void stopOrKill() {
        if (random.nextBoolean()) {
            rig.killAfter(-1);
        }
        stop();
    }

    void cutPower(boolean ofAllHosts) throws IOException {
        rig.log.add("power cut of " + (ofAllHosts ? "all hosts" : "the quorum's host"));
        rig.host.drive.cutPower(random);
        for (HistoryChild child : rig.childrenInUse()) {
            if (ofAllHosts || !child.kind.isRemote()) {
                whileDetached(child, () -> child.storage.cutPower(random));
            }
        }
        rig.expected.recordPowerCut();
    }

    /// Starts the quorum. If it refuses with a permit, the operator ends the fault.
    void start() throws IOException {
        while (!rig.start()) {
            if (!rig.isKilled()) {
                restoreChild();
                rig.permits.remove(Permit.REFUSED_START);
            }
            stop();
        }
    }

    void whileDetached(HistoryChild child, Action action) throws IOException {
        boolean wasReachable = child.isReachable();
        child.endHang();
        child.detach();
        action.run();
        if (wasReachable) {
            child.attach();
        }
    }

    /// Begins a fault of a child that permits nothing. A fault of another child ends first.
    void affect(HistoryChild child, String fault) throws IOException {
        boolean isOtherAffected = rig.affected != null && !child.equals(rig.affected);
        boolean hasExclusiveFault = !administered.isEmpty() || displaced != null || faultyTable != null;
        if (isOtherAffected || hasExclusiveFault) {
            recover();
        }
        rig.log.add(child + " " + fault);
        rig.affected = child;
    }

    /// Begins a fault that takes a child out of service, which stops a quorum without a spare.
    void disable(HistoryChild child, String fault) throws IOException {
        affect(child, fault);
        if (!rig.layout.hasSpare()) {
            Collections.addAll(rig.permits, Permit.FAILED_REQUEST, Permit.REFUSED_START);
        }
    }

    void exchange(HistoryChild child, HistoryStorage next) throws IOException {
        whileDetached(child, () -> child.storage = next);
        // The writes that a killed quorum has not flushed may have reached only the previous drive.
        hasLostCache = true;
    }

    /// Ends the fault of the affected child, and leaves it to the quorum to notice that.
    void endFault() throws IOException {
        if (displaced == null) {
            restoreChild();
        } else {
            stop();
            restoreChild();
            start();
        }
    }

    /// Makes the affected child's own storage work under its name again.
    void restoreChild() throws IOException {
        if (faultyTable != null) {
            faultyTable.endFault();
        }
        HistoryChild child = rig.affected;
        if (child == null) {
            return;
        }
        rig.log.add(child + " works");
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
        child.endHang();
        child.storage.drive.set(Fault.NONE);
        child.storage.setReturnsZeroes(false);
        child.attach();
    }

    /// Ends the fault, and does what the status advises and the fault permits, until the quorum is healthy.
    void recover() throws IOException {
        if (rig.isKilled()) {
            stop();
            start();
        }
        rig.cancelKill();
        endFault();
        HistoryChild child = rig.affected;
        boolean mayForce = rig.permits.contains(Permit.FORCE);
        if (child != null && mayForce && checks.statusOf(child).state() == State.OFFLINE) {
            rig.server().replace(child, child, (_, _) -> {});
        }
        // An idle quorum may not have noticed the fault yet.
        flush();
        boolean prefers = rig.permits.contains(Permit.PREFER);
        if (!prefers) {
            awaitHealth();
        }
        // Only a scrub finds the rot that no request has met.
        if (prefers || !rig.rotten.isEmpty() || faultyTable != null) {
            rig.server()
                    .repair(rig.children.stream()
                            .filter(it -> prefers && !it.equals(child))
                            .findFirst()
                            .orElse(null));
            rig.rotten.clear();
        }
        rig.permits.clear();
        faultyTable = null;
        administered.clear();
        flush();
        awaitHealth();
        rig.affected = null;
        checks.settle();
        checks.checkTable();
    }

    /// Runs the upkeep until the quorum is healthy. It needs no command for that.
    void awaitHealth() {
        for (int attempts = 1; ; attempts++) {
            runUpkeep();
            checks.checkStatus();
            if (rig.server().isHealthy()) {
                return;
            }
            Invariant.RECOVERY.require(attempts < RECOVERY_ATTEMPTS, "the quorum stays degraded");
        }
    }

    void restartCleanly() throws IOException {
        recover();
        stop();
        rig.children.forEach(it -> {
            it.storage.bytesRead.set(0);
            it.storage.changes.set(0);
        });
        start();
        runUpkeep();
        for (HistoryChild child : rig.children) {
            long read = child.storage.bytesRead.get();
            Invariant.COST.require(read <= RESTART_READ_BYTES_MAX, "a clean restart reads %d bytes of %s", read, child);
            Invariant.COST.require(child.storage.changes.get() == 0, "a clean restart writes to %s", child);
        }
        checks.checkStatus();
        Invariant.RECOVERY.require(rig.server().isHealthy(), "a clean restart degrades the quorum");
    }
}
