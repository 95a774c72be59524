package dev.lockstep.cluster.simulation.history;

import dev.lockstep.cluster.catalog.ClusterView;
import dev.lockstep.cluster.catalog.DriveRecord;
import dev.lockstep.cluster.catalog.ReplicaDrive;
import dev.lockstep.cluster.catalog.VolumeRecord;
import dev.lockstep.cluster.host.DriveCalls;
import dev.lockstep.cluster.procedure.DrainProcedure;
import dev.lockstep.runtime.Task;
import dev.lockstep.runtime.Time;
import java.io.IOException;
import java.time.Duration;
import java.util.List;
import java.util.concurrent.atomic.AtomicBoolean;

/// Moves replicas in a cluster without faults, and checks [Invariant#COPIES] at every change that etcd stores. The
/// check also covers what rebalancing moves meanwhile.
record PlannedMoves(Operator operator, Moves moves) {
    private static final int WATCHED_SECONDS = 20;

    List<Move> all() {
        return List.of(
                new Move("empty a drive without faults", 2, () -> watch(this::removeDrive)),
                new Move("change a class without faults", 1, () -> watch(moves.drives()::changeClass)),
                new Move("move without faults", 1, () -> watch(moves.volumes()::move)),
                new Move("move to a drive without faults", 1, () -> watch(moves.drives()::moveToDrive)),
                new Move("drain without faults", 1, () -> watch(this::drain)));
    }

    private void removeDrive() throws IOException, InterruptedException {
        VolumeRecord volume = operator.any(operator.ledger().dataVolumes());
        String host = operator.any(volume.hosts());
        moves.drives().add(operator.site().host(host), "");
        DriveRecord drive = operator.any(ReplicaDrive.of(operator.ledger().catalog(), host, volume).stream()
                .toList());
        var _ = operator.call(DriveCalls.REMOVE, new DriveCalls.Remove(host, drive.id(), false));
    }

    private void drain() throws IOException, InterruptedException {
        String host = operator.runningHost().name();
        operator.run(
                "drain " + host, client -> new DrainProcedure(client, host, false, _ -> {}).drain(true, false, false));
    }

    private void watch(Task.Action command) throws IOException, InterruptedException {
        var _ = moves.faults().settle();
        ClusterView before = operator.ledger().refresh();
        AtomicBoolean isWatching = new AtomicBoolean(true);
        operator.ledger().onChange(() -> {
            if (isWatching.get()) {
                check(before, operator.ledger().view());
            }
        });
        try {
            command.run();
            for (int second = 0; second < WATCHED_SECONDS; second += 2) {
                moves.volumes().write();
                Time.sleep(Duration.ofSeconds(2));
            }
        } finally {
            isWatching.set(false);
        }
    }

    private static void check(ClusterView before, ClusterView now) {
        for (VolumeRecord volume : before.catalog().volumes().values()) {
            int required = Math.min(volume.replicas(), copies(before, volume));
            Invariant.COPIES.require(
                    now.catalog().current(volume).isEmpty() || copies(now, volume) >= required,
                    "%s has %d current copies instead of %d",
                    volume.name(),
                    copies(now, volume),
                    required);
        }
    }

    private static int copies(ClusterView view, VolumeRecord volume) {
        return view.membership(volume).map(it -> it.inSync().size()).orElse(0);
    }
}
