package dev.lockstep.cluster.simulation.history;

import dev.lockstep.cluster.catalog.Catalog;
import dev.lockstep.cluster.catalog.DriveRecord;
import dev.lockstep.cluster.catalog.DriveRequest;
import dev.lockstep.cluster.catalog.ReplicaDrive;
import dev.lockstep.cluster.catalog.VolumeRecord;
import dev.lockstep.cluster.catalog.VolumeSettings;
import dev.lockstep.cluster.host.DriveCalls;
import dev.lockstep.cluster.report.VolumeStatus;
import dev.lockstep.cluster.simulation.SimulatedHost;
import dev.lockstep.cluster.simulation.SimulatedPool;
import dev.lockstep.cluster.simulation.SimulatedPool.Condition;
import dev.lockstep.cluster.volume.VolumeCalls;
import dev.lockstep.runtime.Time;
import java.io.IOException;
import java.nio.file.Path;
import java.time.Duration;
import java.util.EnumSet;
import java.util.List;
import java.util.Optional;

/// The commands on drives, and the faults of single drives.
record DriveMoves(Operator operator, Faults faults) {
    private static final int DRIVES_MAX = 3;
    private static final long NEARLY_FULL_BYTES = 55L << 20;
    private static final List<String> CLASSES = List.of("", "ssd");

    List<Move> all() {
        return List.of(
                new Move("add a drive", 3, () -> add(operator.runningHost(), operator.any(CLASSES))),
                new Move("remove a drive", 3, () -> remove(anyDrive(), false)),
                new Move("keep a drive", 1, this::keep),
                new Move("change a class", 2, this::changeClass),
                new Move("move to a drive", 3, this::moveToDrive),
                new Move("fill a drive", 3, this::fill),
                new Move("break a drive", 3, this::breakDrive),
                new Move("boot with wrong mounts", 2, this::bootWithWrongMounts),
                new Move("replace a drive", 1, this::replace));
    }

    private List<DriveRecord> recorded() {
        return List.copyOf(operator.ledger()
                .catalog()
                .records(DriveRecord.PREFIX, DriveRecord.class)
                .values());
    }

    private DriveRecord anyDrive() throws IOException, InterruptedException {
        return operator.anyOrCreate(this::recorded, () -> add(operator.runningHost(), ""));
    }

    private SimulatedPool hardware(DriveRecord drive) {
        return operator.site().host(drive.host()).drives().stream()
                .filter(it -> it.path().equals(Path.of(drive.path())))
                .findFirst()
                .orElseThrow();
    }

    /// Adds a new drive, or gives one of a host without a free bay the class.
    void add(SimulatedHost host, String driveClass) throws IOException, InterruptedException {
        List<DriveRecord> own = DriveRecord.of(operator.ledger().catalog(), host.name()).stream()
                .filter(it -> !it.removing())
                .toList();
        DriveRecord changed = own.size() < DRIVES_MAX
                ? operator.call(
                        DriveCalls.ADD,
                        new DriveCalls.Add(host.name(), host.plugDrive().path().toString(), driveClass, false))
                : operator.call(
                        DriveCalls.SET_CLASS,
                        new DriveCalls.SetClass(host.name(), operator.any(own).id(), driveClass));
        operator.expect("the drive is recorded", _ -> recorded().contains(changed));
    }

    private void remove(DriveRecord drive, boolean cancel) throws IOException, InterruptedException {
        var _ = operator.call(DriveCalls.REMOVE, new DriveCalls.Remove(drive.host(), drive.id(), cancel));
    }

    private void keep() throws IOException, InterruptedException {
        DriveRecord drive = anyDrive();
        remove(drive, false);
        Time.sleep(Duration.ofMillis(operator.below(1500)));
        remove(drive, true);
    }

    void changeClass() throws IOException, InterruptedException {
        VolumeRecord volume = operator.any(operator.ledger().dataVolumes());
        String next = operator.any(CLASSES);
        for (String host : volume.hosts()) {
            add(operator.site().host(host), next);
        }
        var _ = operator.call(VolumeCalls.SET, new VolumeCalls.Settings(volume.name(), null, null, null, next));
    }

    void moveToDrive() throws IOException, InterruptedException {
        VolumeRecord volume = operator.any(operator.ledger().dataVolumes());
        String host = operator.any(volume.hosts());
        add(
                operator.site().host(host),
                VolumeSettings.of(operator.ledger().catalog(), volume).driveClass());
        Time.sleep(Duration.ofMillis(operator.below(3000)));
        Catalog catalog = operator.ledger().catalog();
        Optional<DriveRecord> before = ReplicaDrive.of(catalog, host, volume);
        DriveRecord target = operator.any(DriveRecord.of(catalog, host).stream()
                .filter(it -> !before.equals(Optional.of(it)))
                .toList());
        VolumeStatus reply = operator.call(
                VolumeCalls.MOVE,
                new VolumeCalls.Move(volume.name(), host, host, operator.oneIn(2) ? null : target.id()));
        Invariant.EFFECT.require(
                changesDrive(operator.ledger().refresh().catalog(), host, volume, before, reply),
                "%s stays on %s after its move",
                volume.name(),
                before);
    }

    /// Whether a replica has left a drive, or is requested to.
    ///
    /// @param reply that of the move. It waits for silent hosts, and the cluster may meanwhile replace the replica,
    ///     which ends its request.
    static boolean changesDrive(
            Catalog catalog, String host, VolumeRecord volume, Optional<DriveRecord> before, VolumeStatus reply) {
        boolean wasRequested = reply.members().stream().anyMatch(it -> it.host().equals(host) && it.changingDrive());
        boolean isReplaced = !catalog.volume(volume.name(), volume.id())
                .orElseThrow()
                .hosts()
                .contains(host);
        return !ReplicaDrive.of(catalog, host, volume).equals(before)
                || catalog.get(DriveRequest.key(host, volume)).isPresent()
                || (wasRequested && isReplaced);
    }

    /// Other files leave so little that the drive takes no new replica, while writes to its replicas still succeed.
    private void fill() throws IOException, InterruptedException {
        SimulatedPool drive = hardware(anyDrive());
        faults.during(() -> drive.setOtherBytes(NEARLY_FULL_BYTES), () -> drive.setOtherBytes(0));
    }

    /// May add a drive to a host that lacks space, to which replicas then move. It also frees the space of other
    /// files, because no move can make up for that.
    void addSpace(SimulatedHost host, String driveClass) throws IOException, InterruptedException {
        boolean hasBay =
                DriveRecord.of(operator.ledger().catalog(), host.name()).size() < DRIVES_MAX;
        try {
            if (hasBay && operator.oneIn(2)) {
                add(host, driveClass);
                Time.sleep(Duration.ofMillis(operator.below(10_000)));
            }
        } finally {
            host.repairDrives();
        }
    }

    private void breakDrive() throws IOException, InterruptedException {
        SimulatedPool drive = hardware(anyDrive());
        Condition fault = operator.any(EnumSet.complementOf(EnumSet.of(Condition.WORKING)));
        faults.during(() -> drive.setCondition(fault), () -> drive.setCondition(Condition.WORKING));
    }

    private void bootWithWrongMounts() throws IOException, InterruptedException {
        DriveRecord drive = anyDrive();
        SimulatedHost host = operator.any(operator.runningHosts().stream()
                .filter(it -> it.name().equals(drive.host()))
                .toList());
        SimulatedPool one = hardware(drive);
        SimulatedPool other = operator.any(host.drives());
        if (one.equals(other)) {
            host.bootWithout(one);
        } else {
            host.bootSwapped(one, other);
        }
        faults.during(() -> {}, host::repairDrives);
    }

    /// Destroys a drive whose data other hosts have, and adds an empty one at its path.
    private void replace() throws IOException, InterruptedException {
        DriveRecord drive = anyDrive();
        if (faults.settle().volumes().stream().anyMatch(it -> it.replicas() < 2)
                || !recorded().contains(drive)) {
            throw new Move.Impossible();
        }
        SimulatedHost host = operator.site().host(drive.host());
        host.powerOff();
        hardware(drive).replace();
        host.start();
        Time.sleep(Duration.ofSeconds(5));
        remove(drive, false);
        var _ = operator.call(DriveCalls.ADD, new DriveCalls.Add(host.name(), drive.path(), drive.driveClass(), false));
    }

    /// Once nothing needs attention, every drive works, and each replica is on its recorded drive, which suits it.
    void checkStatusIsTrue() throws IOException {
        Catalog catalog = operator.ledger().catalog();
        for (DriveRecord drive : recorded()) {
            SimulatedPool disk = hardware(drive);
            Invariant.TRUTH.require(
                    drive.removing() || disk.seemsToWork(), "nothing needs attention, but %s does not work", drive);
            for (VolumeRecord volume : operator.ledger().dataVolumes()) {
                if (operator.ledger()
                                .view()
                                .membership(volume)
                                .filter(it -> it.inSync().contains(drive.host()))
                                .isPresent()
                        && volume.hosts().contains(drive.host())
                        && ReplicaDrive.of(catalog, drive.host(), volume).equals(Optional.of(drive))) {
                    Invariant.TRUTH.require(
                            disk.volumes().contains(volume.name())
                                    && !ReplicaDrive.mustLeave(catalog, drive.host(), volume)
                                    && DriveRequest.of(catalog, drive.host(), volume)
                                            .filter(it -> it.cause() == DriveRequest.Cause.OPERATOR)
                                            .isEmpty(),
                            "nothing needs attention, but %s is missing from or must leave %s",
                            volume.name(),
                            drive);
                }
            }
        }
    }
}
