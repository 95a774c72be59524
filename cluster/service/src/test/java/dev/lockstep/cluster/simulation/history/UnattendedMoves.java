package dev.lockstep.cluster.simulation.history;

import dev.lockstep.cluster.ClusterStatus;
import dev.lockstep.cluster.catalog.DriveRecord;
import dev.lockstep.cluster.catalog.ReplicaDrive;
import dev.lockstep.cluster.catalog.VolumeRecord;
import dev.lockstep.cluster.catalog.VolumeSettings;
import dev.lockstep.cluster.host.DriveCalls;
import dev.lockstep.cluster.simulation.SimulatedHost;
import dev.lockstep.cluster.volume.VolumeCalls;
import dev.lockstep.runtime.Time;
import java.io.IOException;
import java.time.Duration;
import java.util.List;

/// Takes one host from a healthy cluster, and leaves the rest to itself until [Progress] finds no work left.
record UnattendedMoves(Operator operator, Moves moves) {
    /// The size of a volume that exceeds the free space of a drive with [#OTHER_BYTES], while its data does not.
    private static final long THIN_BYTES = 26L << 20;

    private static final long OTHER_BYTES = 38L << 20;

    List<Move> all() {
        return List.of(
                new Move("lose a host of a thin volume", 3, this::loseHostOfThinVolume),
                new Move("empty a drive while a host is away", 3, this::emptyDrive),
                new Move("empty a host while another is away", 3, this::emptyHost));
    }

    /// Returns a volume of a healthy cluster that can spare one of that volume's hosts.
    private VolumeRecord anyRedundantVolume() throws IOException, InterruptedException {
        ClusterStatus status = moves.faults().settle();
        if (status.hosts().size() < 3
                || operator.site().etcd().options().members().size() == 2) {
            throw new Move.Impossible();
        }
        return operator.any(moves.volumes().freeVolumes().stream()
                .filter(it -> it.replicas() > 1)
                .toList());
    }

    private void loseHostOfThinVolume() throws IOException, InterruptedException {
        VolumeRecord volume = anyRedundantVolume();
        if (volume.sizeBytes() < THIN_BYTES) {
            var _ = operator.call(VolumeCalls.RESIZE, new VolumeCalls.Resize(volume.name(), THIN_BYTES));
        }
        try {
            operator.site().hosts().stream()
                    .flatMap(it -> it.drives().stream())
                    .forEach(it -> it.setOtherBytes(OTHER_BYTES));
            operator.site().host(operator.any(volume.hosts())).powerOff();
            new Progress(operator).require();
        } finally {
            moves.faults().repairAll();
        }
    }

    /// The absent host may have begun a move of its own.
    private void emptyDrive() throws IOException, InterruptedException {
        VolumeRecord volume = anyRedundantVolume();
        SimulatedHost absent = operator.site().host(operator.any(volume.hosts()));
        String host = operator.any(
                volume.hosts().stream().filter(it -> !it.equals(absent.name())).toList());
        try {
            if (operator.oneIn(2)) {
                replaceDrive(absent.name(), volume);
                Time.sleep(Duration.ofMillis(operator.below(3000)));
            }
            absent.powerOff();
            Time.sleep(Duration.ofSeconds(10));
            replaceDrive(host, volume);
            new Progress(operator).require();
        } finally {
            moves.faults().repairAll();
        }
    }

    private void emptyHost() throws IOException, InterruptedException {
        VolumeRecord volume = anyRedundantVolume();
        String absent = operator.any(volume.hosts());
        String host = operator.any(
                volume.hosts().stream().filter(it -> !it.equals(absent)).toList());
        try {
            operator.site().host(absent).powerOff();
            Time.sleep(Duration.ofSeconds(10));
            operator.run("drain " + host, client -> client.drain(host, true, false));
            new Progress(operator).require();
        } finally {
            moves.faults().repairAll();
        }
        moves.hosts().resume(host);
    }

    private void replaceDrive(String host, VolumeRecord volume) throws IOException, InterruptedException {
        moves.drives()
                .add(
                        operator.site().host(host),
                        VolumeSettings.of(operator.ledger().catalog(), volume).driveClass());
        DriveRecord drive = operator.any(ReplicaDrive.of(operator.ledger().catalog(), host, volume).stream()
                .toList());
        var _ = operator.call(DriveCalls.REMOVE, new DriveCalls.Remove(host, drive.id(), false));
    }
}
