package dev.lockstep.cluster.status;

import dev.lockstep.cluster.advice.Action;
import dev.lockstep.cluster.advice.Advice;
import dev.lockstep.cluster.advice.Note;
import dev.lockstep.cluster.catalog.ClusterView;
import dev.lockstep.cluster.catalog.DriveRecord;
import dev.lockstep.cluster.catalog.DriveRequest;
import dev.lockstep.cluster.catalog.HostRecord;
import dev.lockstep.cluster.catalog.ReplicaDrive;
import dev.lockstep.cluster.catalog.VolumeRecord;
import dev.lockstep.cluster.catalog.VolumeSettings;
import dev.lockstep.cluster.host.HostReport;
import dev.lockstep.cluster.plan.Placement;
import dev.lockstep.cluster.plan.Planner;
import dev.lockstep.cluster.plan.RebalanceMove;
import dev.lockstep.cluster.plan.ReplicaRules;
import dev.lockstep.cluster.report.ProblemKind;
import dev.lockstep.cluster.snapshot.record.Copies;
import dev.lockstep.cluster.volume.DeletionRule;
import java.util.ArrayList;
import java.util.Comparator;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.stream.Stream;

/// Finds the volumes that lack a host for a replica or whose replicas share a zone, and what each move waits for.
///
/// @param reports the reports of the hosts that have responded
record PlacementReport(ClusterView view, Map<String, HostReport> reports, Placement placement, Planner planner) {
    static Advice move(VolumeRecord volume, String from) {
        return Advice.to(Action.MOVE_VOLUME).onVolume(volume.name()).onHost(from);
    }

    List<Symptom> symptoms(VolumeRecord volume) {
        List<Symptom> found = new ArrayList<>();
        Advice addHost = Advice.to(Action.ADD_HOST).onVolume(volume.name());
        List<String> staying = volume.hosts().stream()
                .filter(host -> reports.containsKey(host) && !view.isVacated(host))
                .filter(host -> view.isWorking(host, volume)
                        || placement.chooseDrive(host, volume, _ -> true).isPresent())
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
        planner.delay(volume)
                .map(it -> Advice.WAIT
                        .note("a new replica waits for its turn: " + it)
                        .asNotice())
                .ifPresent(note -> found.add(new Symptom(ProblemKind.REBUILDING, note)));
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
        Stream.concat(volume.hosts().stream(), volume.surplus().stream().sorted())
                .forEach(host -> moveSymptom(volume, host).ifPresent(found::add));
        return found;
    }

    /// Returns why a replica cannot leave its drive or its host; empty if it stays, or the move needs only time.
    Optional<String> obstacle(VolumeRecord volume, String host) {
        HostReport.VolumeReport report = Optional.ofNullable(reports.get(host))
                .map(it -> it.volumes().get(volume.id()))
                .orElse(null);
        boolean leavesHost = volume.surplus().contains(host);
        if (report == null
                || !(leavesHost || report.move() != null || Placement.isMisplaced(view.catalog(), host, volume))) {
            return Optional.empty();
        }
        String see = "; see `lockstep volume status %s`".formatted(volume.name());
        if (view.differingBytes(volume) > 0) {
            return Optional.of("the replicas differ" + see);
        }
        if (report.obstacle() != null) {
            return Optional.of(report.obstacle());
        }
        if (!HostReport.hasWorkingPrimary(reports, view, volume)) {
            return Optional.of("the volume is unavailable" + see);
        }
        return leavesHost ? objectionToLeaving(volume, host) : objectionToRestart(volume, host);
    }

    /// A working replica restarts on its new drive only while all of the in-sync set works.
    private Optional<String> objectionToRestart(VolumeRecord volume, String host) {
        return view.membership(volume).stream()
                .filter(_ -> view.isWorking(host, volume) && DriveRequest.isLeaving(view.catalog(), host, volume))
                .flatMap(it -> it.inSync().stream())
                .filter(it -> !view.isWorking(it, volume))
                .findFirst()
                .map("it waits for %s, which has no lease or a failed replica; repair or stop that host"::formatted);
    }

    private Optional<String> objectionToLeaving(VolumeRecord volume, String host) {
        List<String> away = volume.hosts().stream()
                .filter(it -> !reports.containsKey(it) || !view.isWorking(it, volume))
                .toList();
        if (!away.isEmpty() && volume.hosts().size() - away.size() < ReplicaRules.copiesToLeave(view, volume, host)) {
            return Optional.of("the volume needs it while the replica on %s does not work; repair or remove that host"
                    .formatted(away.getLast()));
        }
        // Snapshots that are still being copied need only time.
        Copies copies = new Copies(view, reports);
        boolean hasLostSnapshot = copies.lacking(volume).stream()
                .anyMatch(it -> copies.holders(it).isEmpty());
        DeletionRule.Objector snapshots = hasLostSnapshot ? Copies::objection : (_, _, _) -> Optional.empty();
        return new DeletionRule(view, volume, reports)
                .objection(host, DeletionRule.Disposal.DISMISS, DeletionRule.Finding.EQUAL, snapshots)
                .filter(it -> it.ground() == DeletionRule.Ground.DATA)
                .map(DeletionRule.Objection::text);
    }

    /// Describes a member that only waits for the comparison of the replicas, which reads all their data.
    private Optional<Note> comparisonNotice(VolumeRecord volume, String host) {
        return view.membership(volume)
                .flatMap(it -> it.member(host))
                .flatMap(_ -> new DeletionRule(view, volume, reports)
                        .objection(host, DeletionRule.Disposal.DISMISS, DeletionRule.Finding.NONE, Copies::objection))
                .filter(it -> it.ground() == DeletionRule.Ground.UNCOMPARED)
                .map(_ -> Advice.WAIT
                        .note("the replica leaves %s when the replicas have been compared".formatted(host))
                        .asNotice());
    }

    /// Describes a replica that cannot leave its host, or is not yet on a drive where it may stay.
    private Optional<Symptom> moveSymptom(VolumeRecord volume, String host) {
        Optional<String> obstacle = obstacle(volume, host);
        if (volume.surplus().contains(host)) {
            // The other obstacles have notes of their own.
            return obstacle.flatMap(_ -> objectionToLeaving(volume, host))
                    .map(it -> Advice.WAIT.note("the replica cannot leave %s yet: %s".formatted(host, it)))
                    .or(() -> comparisonNotice(volume, host))
                    .map(note -> new Symptom(ProblemKind.REPLICA, note, host));
        }
        if (!isMisplaced(volume, host)) {
            return Optional.empty();
        }
        String driveClass = VolumeSettings.of(view.catalog(), volume).driveClass();
        String target = driveClass.isEmpty() ? "another drive" : "a drive of the class " + driveClass;
        String stage = ReplicaDrive.recorded(view.catalog(), host, volume)
                .filter(ReplicaDrive::moving)
                .map(it -> it.mirror() == null
                        ? "has changed its drive, and is not verified yet"
                        : "is moving to " + target)
                .orElse((obstacle.isPresent() || !reports.containsKey(host)
                                ? "has yet to move to "
                                : "waits for its turn to move to ")
                        + target);
        String cause = objectionToRestart(volume, host).map(": "::concat).orElse("");
        Note note = Note.of(
                "the replica on %s %s%s".formatted(host, stage, cause),
                Advice.WAIT,
                Advice.to(Action.ADD_DRIVE).onHost(host).onVolume(volume.name()).withDriveClass(driveClass));
        return Optional.of(new Symptom(ProblemKind.MISPLACED, obstacle.isPresent() ? note : note.asNotice(), host));
    }

    /// Whether a replica is not yet on a drive where it may stay. Rebalancing has a notice of its own.
    boolean isMisplaced(VolumeRecord volume, String host) {
        return Placement.isMisplaced(view.catalog(), host, volume)
                && (ReplicaDrive.mustLeave(view.catalog(), host, volume)
                        || RebalanceMove.of(view.catalog())
                                .filter(it ->
                                        it.id().equals(volume.id()) && it.to().equals(host))
                                .isEmpty());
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
