package dev.lockstep.cluster.simulation.history;

import dev.lockstep.cluster.catalog.Catalog;
import dev.lockstep.cluster.catalog.VolumeRecord;
import dev.lockstep.cluster.guest.GuestRecords;
import dev.lockstep.cluster.report.VolumeStatus;
import dev.lockstep.cluster.schedule.Target;
import dev.lockstep.cluster.simulation.SimulatedHost;
import dev.lockstep.cluster.simulation.Simulator;
import dev.lockstep.cluster.simulation.Site;
import dev.lockstep.cluster.snapshot.record.Snapshot;
import dev.lockstep.cluster.snapshot.record.SnapshotIndex;
import dev.lockstep.cluster.volume.VolumeCalls;
import dev.lockstep.cluster.volume.VolumeClaim;
import dev.lockstep.colo.machine.Membership;
import dev.lockstep.runtime.Task;
import dev.lockstep.runtime.Time;
import java.io.IOException;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.function.Predicate;
import java.util.function.Supplier;

/// Crashes a host of a healthy cluster while etcd shows that a command is half done. A move succeeds only if the crash
/// has hit that state, and the cluster has recovered from it.
final class CrashMoves {
    /// Begins the name of each of these moves.
    static final String PREFIX = "recover from a crash in ";

    private static final int RECOVERY_SECONDS = 120;

    private final Operator operator;
    private final Ledger ledger;
    private final Moves moves;

    /// Runs after each change of etcd.
    private Runnable trap = () -> {};

    CrashMoves(Operator operator, Moves moves) {
        this.operator = operator;
        this.moves = moves;
        ledger = operator.ledger();
        ledger.onChange(() -> trap.run());
    }

    List<Move> all() {
        return List.of(
                move("a guest's revert", 2, this::guestRevert),
                move("a volume's revert", 1, this::volumeRevert),
                move("an import or a clone", 1, this::creation),
                move("a snapshot", 1, this::snapshot),
                move("a backup", 1, this::backup),
                move("a restore", 1, this::restore),
                move("a migration", 1, this::migration),
                move("a mount", 1, this::mount));
    }

    private Move move(String command, int weight, Task.Action action) {
        return new Move(PREFIX + command, weight, true, () -> {
            var _ = moves.faults().settle();
            action.run();
        });
    }

    /// Returns the command's host while a condition holds.
    private Supplier<List<String>> commandHost(Predicate<Catalog> isHalfDone) {
        return () -> isHalfDone.test(ledger.catalog())
                ? List.of(Objects.requireNonNull(operator.lastHost().get()))
                : List.of();
    }

    /// Runs a command, crashes a host, and starts that again, at once or after its lease has expired.
    ///
    /// @param victims the hosts that may crash; none unless the command is half done
    private void crash(Supplier<List<String>> victims, Task.Action command) throws IOException, InterruptedException {
        List<SimulatedHost> crashed = new ArrayList<>();
        Runnable strike = () -> {
            List<String> hosts = victims.get();
            if (!hosts.isEmpty()) {
                SimulatedHost host = operator.site().host(hosts.get(operator.below(hosts.size())));
                crashed.add(host);
                host.kill();
                var _ = Simulator.current().after(Duration.ofSeconds(operator.oneIn(3) ? 15 : 1), host::start);
            }
        };
        trap = () -> {
            if (!victims.get().isEmpty()) {
                trap = () -> {};
                var _ = Simulator.current()
                        .after(Duration.ofMillis(operator.oneIn(3) ? operator.below(30) : 0), strike);
            }
        };
        try {
            command.run();
        } catch (IOException e) {
            operator.log("failed: %s", String.valueOf(e.getMessage()));
        }
        trap = () -> {};
        Time.sleep(Duration.ofMillis(50));
        if (crashed.isEmpty() || !Operator.within(RECOVERY_SECONDS, crashed.getFirst()::isServing)) {
            throw new IOException("the crash has missed the command");
        }
    }

    private void crashAndRecover(Supplier<List<String>> victims, Task.Action command)
            throws IOException, InterruptedException {
        crash(victims, command);
        Invariant.RECOVERY.require(
                Operator.within(RECOVERY_SECONDS, () -> victims.get().isEmpty()),
                "the interrupted command stays half done");
    }

    private void guestRevert() throws IOException, InterruptedException {
        String guest = moves.guests().anyGuest();
        GuestMoves.stopIfPresent(operator, guest);
        VolumeRecord disk = moves.guests().diskOf(guest);
        Snapshot snapshot = moves.snapshots().take(disk);
        // Each boot writes.
        moves.guests().start(guest, false);
        Time.sleep(Duration.ofSeconds(1));
        GuestMoves.stopIfPresent(operator, guest);
        revert(
                disk,
                snapshot,
                commandHost(it -> it.get(Catalog.GUEST_REVERTS + guest).isPresent()));
    }

    private void volumeRevert() throws IOException, InterruptedException {
        VolumeRecord volume = moves.volumes().anyFree();
        Snapshot snapshot = moves.snapshots().take(volume);
        moves.volumes().write(volume);
        revert(
                volume,
                snapshot,
                () ->
                        ledger
                                .view()
                                .membership(volume)
                                .filter(it -> it.revertTo().isPresent())
                                .map(Membership::primary)
                                .stream()
                                .toList());
    }

    /// A revert that has been stored must complete, although its command has failed.
    private void revert(VolumeRecord volume, Snapshot snapshot, Supplier<List<String>> victims)
            throws IOException, InterruptedException {
        crashAndRecover(victims, () -> moves.snapshots().revert(snapshot));
        Time.sleep(Duration.ofSeconds(1));
        Ledger.replace(Map.of(ledger.of(volume), ledger.of(snapshot).values()), () -> {});
        operator.check(volume);
    }

    private void creation() throws IOException, InterruptedException {
        crashAndRecover(
                commandHost(it -> it.volumes().values().stream().anyMatch(volume -> volume.origin() != null)),
                operator.oneIn(2) ? moves.volumes()::importImage : moves.snapshots()::cloneVolume);
    }

    private void snapshot() throws IOException, InterruptedException {
        crashAndRecover(
                commandHost(it -> !it.entries("pending-snapshots/").isEmpty()),
                () -> moves.snapshots().take(operator.any(ledger.dataVolumes())));
    }

    private void backup() throws IOException, InterruptedException {
        VolumeRecord volume = moves.volumes().anyFree();
        Target subject = moves.backups().backUp(volume);
        moves.volumes().write(volume);
        String key = "schedule-runs/backup/volume/" + volume.name();
        crash(
                () -> Site.NAMES.stream()
                        .filter(it -> ledger.catalog().get(key).orElse("").contains('"' + it + '"'))
                        .toList(),
                () -> {
                    moves.backups().request(volume);
                    Time.sleep(Duration.ofSeconds(1));
                });
        Invariant.RECOVERY.require(
                Operator.within(
                        RECOVERY_SECONDS, () -> !moves.backups().runs(subject).requested()),
                "the backup of %s is not repeated",
                subject);
    }

    private void restore() throws IOException, InterruptedException {
        VolumeRecord volume = moves.volumes().anyFree();
        Target subject = moves.backups().backUp(volume);
        moves.volumes().write(volume);
        Supplier<List<String>> victims =
                commandHost(it -> new SnapshotIndex(it).beforeRestore(volume).isPresent());
        Task.Action restore = () -> moves.backups().restore(subject, volume.name(), _ -> {});
        crash(victims, restore);
        Time.sleep(Duration.ofSeconds(5));
        VolumeStatus status = operator.call(VolumeCalls.STATUS, new VolumeCalls.Named(volume.name()));
        Invariant.TRUTH.require(
                victims.get().isEmpty() || status.health() == VolumeStatus.Health.UNAVAILABLE,
                "%s refuses clients, but is %s",
                volume.name(),
                status.health());
        restore.run();
        operator.check(volume);
    }

    private void migration() throws IOException, InterruptedException {
        String guest = moves.guests().anyGuest();
        moves.guests().start(guest, false);
        crashAndRecover(() -> GuestRecords.migration(ledger.catalog(), guest), moves.guests()::migrate);
    }

    private void mount() throws IOException, InterruptedException {
        VolumeRecord volume = moves.volumes().anyFree();
        crashAndRecover(
                commandHost(it -> VolumeClaim.of(it, volume.name())
                        .filter(claim -> !claim.fenced())
                        .isPresent()),
                () -> moves.mounts().mount(volume, false));
        moves.mounts().release(volume.name());
    }
}
