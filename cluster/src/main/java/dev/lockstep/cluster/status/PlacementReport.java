package dev.lockstep.cluster.status;

import dev.lockstep.cluster.advice.Action;
import dev.lockstep.cluster.advice.Advice;
import dev.lockstep.cluster.advice.Note;
import dev.lockstep.cluster.catalog.ClusterView;
import dev.lockstep.cluster.catalog.DriveRecord;
import dev.lockstep.cluster.catalog.HostRecord;
import dev.lockstep.cluster.catalog.VolumeRecord;
import dev.lockstep.cluster.catalog.VolumeSettings;
import dev.lockstep.cluster.host.HostReport;
import dev.lockstep.cluster.plan.Placement;
import dev.lockstep.cluster.report.ProblemKind;
import java.util.ArrayList;
import java.util.Comparator;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.stream.Stream;

/// Finds the volumes that lack a host for a replica, or whose replicas share a zone.
///
/// @param reports the reports of the hosts that have responded
record PlacementReport(ClusterView view, Map<String, HostReport> reports, Placement placement) {
    static Advice move(VolumeRecord volume, String from) {
        return Advice.to(Action.MOVE_VOLUME).onVolume(volume.name()).onHost(from);
    }

    List<Symptom> symptoms(VolumeRecord volume) {
        List<Symptom> found = new ArrayList<>();
        Advice addHost = Advice.to(Action.ADD_HOST).onVolume(volume.name());
        List<String> staying = volume.hosts().stream()
                .filter(host -> reports.containsKey(host) && !view.isVacated(host))
                .toList();
        boolean needsHost =
                staying.size() < Math.max(volume.replicas(), volume.hosts().size());
        if (needsHost && view.isCurrent() && placement.choose(volume, List.of()).isEmpty()) {
            String witness = volume.hosts().stream()
                    .filter(view.catalog()::isWitness)
                    .findFirst()
                    .map(it -> ". A replica must leave the witness %s; add a host, or lower the volume's replicas"
                            .formatted(it))
                    .orElse("");
            Stream<Advice> resume = view.catalog().storageHosts().stream()
                    .filter(host -> host.mode() != HostRecord.Mode.ACTIVE)
                    .map(host -> Advice.to(Action.RESUME_HOST).onHost(host.name()));
            Optional<Advice> addDrive = addDrive(volume, staying);
            String drive = addDrive.map(it -> ". Mount a drive on %s, and run %s there, with --class %s"
                            .formatted(it.host(), it.command(), it.driveClass()))
                    .orElse("");
            String remedy = drive.isEmpty() && witness.isEmpty() ? "; add a host or space" : drive + witness;
            found.add(new Symptom(
                    ProblemKind.NO_HOST,
                    Note.of(
                            "no host can take a new replica: " + placement.obstacles(volume) + remedy,
                            Stream.of(resume, addDrive.stream(), Stream.of(addHost))
                                    .flatMap(it -> it)
                                    .toList())));
        }
        List<String> sharing = volume.hosts().stream()
                .filter(host -> placement.neighbours(host, volume.hosts()) > 0)
                .toList();
        if (!sharing.isEmpty()) {
            String text = "the replicas on %s share a zone".formatted(String.join(" and ", sharing));
            Note note = Note.of(text, move(volume, sharing.getLast()), addHost);
            boolean hasFreeZone = view.catalog().storageHosts().stream()
                    .map(HostRecord::name)
                    .anyMatch(
                            host -> !volume.hosts().contains(host) && placement.neighbours(host, volume.hosts()) == 0);
            found.add(new Symptom(ProblemKind.SHARED_ZONE, hasFreeZone ? note : note.asNotice()));
        }
        return found;
    }

    /// Advises a drive for the best further host that has none of the volume's class.
    ///
    /// @param staying the hosts whose zones the new replica should avoid
    private Optional<Advice> addDrive(VolumeRecord volume, List<String> staying) {
        String driveClass = VolumeSettings.of(view.catalog(), volume).driveClass();
        return view.catalog().storageHosts().stream()
                .filter(host -> !driveClass.isEmpty() && host.mode() == HostRecord.Mode.ACTIVE)
                .filter(host -> host.capacityBytes() == 0
                        || host.capacityBytes() - placement.provisionedBytes(host.name()) >= volume.sizeBytes())
                .map(HostRecord::name)
                .filter(host -> reports.containsKey(host) && view.online().containsKey(host))
                .filter(host -> !volume.hosts().contains(host))
                .filter(host -> DriveRecord.of(view.catalog(), host).stream().noneMatch(it -> it.accepts(driveClass)))
                .min(Comparator.comparingLong(host -> placement.neighbours(host, staying)))
                .map(host -> Advice.to(Action.ADD_DRIVE)
                        .onHost(host)
                        .onVolume(volume.name())
                        .withDriveClass(driveClass));
    }
}
