package dev.lockstep.cluster.simulation.history;

import dev.lockstep.cluster.ClusterCalls;
import dev.lockstep.cluster.catalog.Catalog;
import dev.lockstep.cluster.catalog.DriveRecord;
import dev.lockstep.cluster.catalog.HostRecord;
import dev.lockstep.cluster.catalog.VolumeRecord;
import dev.lockstep.cluster.plan.RebalanceMove;
import dev.lockstep.cluster.simulation.SimulatedHost;
import dev.lockstep.cluster.simulation.SimulatedPool.Condition;
import dev.lockstep.cluster.simulation.Simulator;
import dev.lockstep.cluster.simulation.Site;
import dev.lockstep.cluster.simulation.node.NodeFabric;
import dev.lockstep.cluster.snapshot.record.Snapshot;
import dev.lockstep.cluster.snapshot.record.SnapshotIndex;
import dev.lockstep.runtime.Deadline;
import dev.lockstep.runtime.Task;
import dev.lockstep.runtime.Time;
import java.io.IOException;
import java.nio.file.Path;
import java.time.Duration;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import java.util.function.BooleanSupplier;
import java.util.random.RandomGenerator;

/// One random history. An operator runs commands while faults happen. Then the faults stop, the operator follows the
/// status's advice, and all data is read back.
final class History {
    private static final int MOVES = 20;

    /// How often rebalancing may try a host whose disk keeps failing, in one history.
    private static final int FAILED_MOVES_MAX = 3;

    /// How long the cluster may be left alone with a broken disk.
    private static final Duration ABSENCE = Duration.ofMinutes(4);

    /// How long a host takes to notice that its disk hangs.
    private static final Duration DETECTION = Duration.ofSeconds(15);

    private final Site site;
    private final Ledger ledger;
    private final Operator operator;
    private final Moves moves;
    private final Map<String, Integer> failedMoves = new HashMap<>();
    private Optional<RebalanceMove> lastMove = Optional.empty();

    History(Path directory) throws IOException, InterruptedException {
        RandomGenerator random = Simulator.current().random();
        site = new Site(directory, random.nextInt(3, 6), random.nextInt(4) == 0);
        ledger = new Ledger(site);
        operator = new Operator(site, ledger);
        moves = Moves.of(operator);
        site.onDeletion(this::checkRemainingCopies);
        ledger.onChange(this::checkRebalancing);
    }

    /// @param outcomes receives the name of each move that succeeds, and with a `-` before it of each that is tried
    void run(long seed, Set<String> outcomes) throws IOException, InterruptedException {
        var _ = operator.call(
                ClusterCalls.SET,
                new ClusterCalls.Settings(15L, operator.oneIn(3) ? 120L : null, null, null, true, 5L));
        for (String name : VolumeMoves.NAMES.subList(0, 1 + operator.below(3))) {
            moves.volumes().create(name, 2 + operator.below(2));
            moves.volumes().write();
        }
        if (operator.oneIn(3)) {
            moves.guests().add();
        }
        for (String name : SnapshotMoves.NAMES.subList(0, operator.below(3))) {
            moves.snapshots().create(name);
        }
        List<List<Move>> subjects = moves.bySubject(operator);
        List<Move> openings = Moves.openings(subjects, seed);
        List<Move> chosen = Moves.choose(subjects, operator);
        for (int count = 0, tries = 0; count < MOVES && tries < 5 * MOVES && !chosen.isEmpty(); count++, tries++) {
            Move move = tries < openings.size() ? openings.get(tries) : operator.any(chosen);
            operator.log("MOVE %s", move.name());
            try {
                outcomes.add("-" + move.name());
                move.action().run();
                outcomes.add(move.name());
            } catch (Move.Impossible _) {
                operator.log("impossible");
                count--;
                continue;
            } catch (IOException e) {
                operator.log("failed: %s", String.valueOf(e.getMessage()));
            }
            Time.sleep(Duration.ofMillis(operator.oneIn(2) ? 0 : operator.below(4000)));
        }
        operator.log("the faults stop");
        moves.faults().stop();
        // The recovery of the catalog needs an operator, as does the replacement of a destroyed member of etcd.
        if (operator.oneIn(3)
                && !ledger.wasEtcdLost()
                && site.hosts().stream().noneMatch(it -> moves.faults().isDestroyed(it.name()))) {
            operator.log("all faults end");
            moves.faults().repairAll();
            new Progress(operator).require();
        }
        if (site.hosts().stream()
                .flatMap(it -> it.drives().stream())
                .anyMatch(it -> it.condition() != Condition.WORKING)) {
            Time.sleep(operator.oneIn(4) ? ABSENCE : DETECTION);
        }
        new AdviceFollower(operator, moves).run();
        checkStatusIsTrue();
        moves.drives().checkStatusIsTrue();
        moves.faults().repairAll();
        checkData();
        site.hosts().forEach(SimulatedHost::kill);
        moves.backups().checkAll();
    }

    /// A host must not delete the last complete copy of a volume or of one of its snapshots.
    private void checkRemainingCopies(VolumeRecord volume) {
        Catalog catalog = ledger.catalog();
        if (ledger.view().isCurrent()
                && catalog.current(volume).filter(it -> it.origin() == null).isPresent()
                && !ledger.isDoomed(volume)) {
            Invariant.KEPT.require(
                    site.nodes().copies(volume.id()).stream().anyMatch(NodeFabric.Copy::consistent),
                    "the last copy of %s was deleted",
                    volume.name());
            for (Snapshot snapshot : new SnapshotIndex(catalog).of(volume)) {
                Invariant.KEPT.require(
                        !ledger.isNeeded(snapshot)
                                || site.nodes().copies(volume.id()).stream()
                                        .anyMatch(it -> it.snapshots().contains(snapshot.id())),
                        "the last copy of %s was deleted",
                        snapshot.fullName());
            }
        }
    }

    private void checkRebalancing() {
        Optional<RebalanceMove> move = RebalanceMove.of(ledger.catalog());
        if (move.isPresent() && !move.equals(lastMove)) {
            String target = move.get().to();
            int failed = site.host(target).drives().stream().anyMatch(it -> it.condition() == Condition.WORKING)
                    ? 0
                    : failedMoves.getOrDefault(target, 0) + 1;
            failedMoves.put(target, failed);
            Invariant.PROGRESS.require(
                    failed <= FAILED_MOVES_MAX,
                    "rebalancing keeps choosing %s, whose disk is %s",
                    target,
                    site.host(target).disk());
        }
        lastMove = move;
    }

    private void checkStatusIsTrue() {
        for (HostRecord record : ledger.catalog().presentHosts()) {
            SimulatedHost host = site.host(record.name());
            Invariant.TRUTH.require(
                    host.isServing()
                            && (host.drives().getFirst().seemsToWork()
                                    || !DriveRecord.recorded(ledger.catalog(), host.name())
                                            .isEmpty()),
                    "nothing needs attention, but %s is %s, and its disk is %s",
                    host.name(),
                    host.isServing() ? "up" : "down",
                    host.disk());
        }
    }

    private void checkData() throws InterruptedException {
        for (VolumeRecord volume : ledger.dataVolumes()) {
            read(
                    volume.name(),
                    () -> {
                        moves.mounts().release(volume.name());
                        operator.check(volume);
                    },
                    () -> true);
        }
        for (Snapshot snapshot : ledger.snapshots()) {
            if (Ledger.holdsBlocks(snapshot.volume())) {
                read(
                        snapshot.fullName(),
                        () -> operator.check(snapshot),
                        () -> ledger.snapshots().contains(snapshot));
            }
        }
    }

    /// A client may need a second attempt, because the repairs have just ended and schedules still run.
    private void read(String name, Task.Action check, BooleanSupplier exists) throws InterruptedException {
        Deadline deadline = Deadline.after(Duration.ofMinutes(1));
        while (exists.getAsBoolean()) {
            try {
                check.run();
                return;
            } catch (IOException e) {
                Invariant.TRUTH.require(
                        !deadline.hasPassed(),
                        "nothing needs attention, but %s cannot be read: %s",
                        name,
                        String.valueOf(e.getMessage()));
                Time.sleep(Duration.ofSeconds(2));
            }
        }
    }
}
