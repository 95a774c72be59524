package dev.lockstep.cluster.status;

import dev.lockstep.cluster.advice.Action;
import dev.lockstep.cluster.advice.Advice;
import dev.lockstep.cluster.advice.Note;
import dev.lockstep.cluster.catalog.Catalog;
import dev.lockstep.cluster.catalog.DriveRecord;
import dev.lockstep.cluster.catalog.DriveReport;
import dev.lockstep.cluster.catalog.ReplicaDrive;
import dev.lockstep.cluster.catalog.VolumeRecord;
import dev.lockstep.cluster.host.HostReport;
import dev.lockstep.cluster.host.ReplicaSpace;
import dev.lockstep.cluster.pool.Pool;
import dev.lockstep.cluster.report.DriveStatus;
import dev.lockstep.cluster.report.ProblemKind;
import dev.lockstep.cluster.status.ProblemGroups.Cause;
import java.util.Comparator;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.stream.Stream;

/// Derives the status of the drives, and the notes on them. It does no I/O.
///
/// @param reports the reports of the hosts that have responded
record DriveOverview(Catalog catalog, Map<String, HostReport> reports) {
    /// Returns a host's drives by path. A first drive without a record is known only while its host reports it.
    List<DriveStatus> of(String host) {
        return DriveRecord.of(catalog, host).stream()
                .map(this::describe)
                .filter(it -> !it.path().isEmpty())
                .sorted(Comparator.comparing(DriveStatus::path))
                .toList();
    }

    private DriveStatus describe(DriveRecord drive) {
        Optional<DriveReport> report = Optional.ofNullable(reports.get(drive.host()))
                .map(it -> it.drives().get(drive.id()));
        List<VolumeRecord> volumes = catalog.volumes().values().stream()
                .filter(it -> it.involves(drive.host())
                        && ReplicaDrive.of(catalog, drive.host(), it).equals(Optional.of(drive)))
                .toList();
        return new DriveStatus(
                drive.host(),
                drive.id(),
                report.map(DriveReport::path).orElse(drive.path()),
                drive.driveClass(),
                report.map(DriveReport::state).orElse(null),
                drive.removing(),
                report.map(DriveReport::totalBytes).orElse(0L),
                report.map(DriveReport::freeBytes).orElse(0L),
                volumes.stream().mapToLong(VolumeRecord::sizeBytes).sum(),
                volumes.size(),
                report.map(DriveReport::fault).orElse(null));
    }

    /// Returns the path of a replica's drive; empty if its host has only its pool, or has yet to choose.
    Optional<String> pathOf(String host, VolumeRecord volume) {
        return ReplicaDrive.of(catalog, host, volume).map(DriveRecord::path).filter(it -> !it.isEmpty());
    }

    /// Adds the problems of a host's drives. Those of a single drive are reported as those of the pool.
    ///
    /// @param isBlocked whether a replica on the host cannot move. Otherwise the removal of a working drive is
    ///     a notice
    void addCauses(ProblemGroups problems, String host, HostReport report, boolean isBlocked) {
        if (report.poolFault() != null) {
            problems.addCause(Cause.pool(host), List.of(poolNote(host, report.poolFault())));
        }
        List<DriveStatus> drives = of(host);
        if (drives.size() < 2) {
            Pool.Space space = new Pool.Space(report.totalBytes(), report.freeBytes());
            problems.addCause(
                    Cause.space(host),
                    ReplicaSpace.hostNote(host, "", neededClass(host), space).stream()
                            .toList());
            return;
        }
        for (DriveStatus drive : drives) {
            if (drive.fault() != null || drive.removing()) {
                ProblemKind kind = drive.fault() != null ? ProblemKind.DRIVE_FAILED : ProblemKind.DRIVE_REMOVAL;
                problems.addCause(
                        new Cause(kind, host, drive.id()),
                        List.of(
                                isBlocked || drive.fault() != null
                                        ? note(drive)
                                        : note(drive).asNotice()));
            } else {
                Pool.Space space = new Pool.Space(drive.totalBytes(), drive.freeBytes());
                problems.addCause(
                        new Cause(ProblemKind.POOL_FULL, host, drive.id()),
                        ReplicaSpace.hostNote(host, drive.path(), neededClass(host, drive.id()), space).stream()
                                .toList());
            }
        }
    }

    /// Returns the class that a further drive needs to take the replicas of a host's only drive; empty for any.
    private String neededClass(String host) {
        return neededClass(host, DriveRecord.of(catalog, host).getFirst().id());
    }

    private String neededClass(String host, String id) {
        return DriveRecord.find(catalog, host, id).map(DriveRecord::driveClass).orElse("");
    }

    /// Returns the note on a host without a usable drive. Its last drive cannot be removed before another is added.
    private Note poolNote(String host, String fault) {
        String text = "host %s: %s".formatted(host, fault);
        Advice repair = Advice.to(Action.REPAIR_POOL).onHost(host);
        List<DriveRecord> recorded = DriveRecord.recorded(catalog, host);
        String driveClass = recorded.stream()
                .map(DriveRecord::driveClass)
                .filter(it -> !it.isEmpty())
                .findFirst()
                .orElse("");
        return recorded.isEmpty()
                ? repair.note(text)
                : Note.of(
                        "%s. If the drive is permanently lost, mount a new one at another directory, and run `lockstep cluster drive add DIR` on %s%s"
                                .formatted(text, host, driveClass.isEmpty() ? "" : ", with the same --class"),
                        repair,
                        Advice.to(Action.ADD_DRIVE).onHost(host).withDriveClass(driveClass));
    }

    private static Note note(DriveStatus drive) {
        Advice repair = advise(Action.REPAIR_POOL, drive);
        if (!drive.removing()) {
            Advice remove = advise(Action.REMOVE_DRIVE, drive);
            return Note.of(
                    "host %s: %s. If the drive is permanently lost, run %s"
                            .formatted(drive.host(), drive.fault(), remove.command()),
                    repair,
                    remove);
        }
        Advice cancel = advise(Action.KEEP_DRIVE, drive);
        String text = "the drive %s of host %s is being removed; wait until its replicas have left, or "
                .formatted(drive.path(), drive.host());
        return drive.fault() == null
                ? Note.of(text + "run " + cancel.command(), Advice.WAIT, cancel)
                : Note.of(text + "repair it: " + drive.fault(), Advice.WAIT, repair);
    }

    /// Names the drive by its ID, which needs no quotes in a shell and differs from that of its replacement.
    private static Advice advise(Action action, DriveStatus drive) {
        return Advice.to(action).onHost(drive.host()).onItem(drive.id());
    }

    /// Returns the causes that a host's drive would give a note on its replica of a volume.
    List<Cause> suspects(String host, String name) {
        VolumeRecord volume = catalog.volumes().get(name);
        HostReport report = reports.get(host);
        if (volume == null || report == null) {
            return List.of();
        }
        return ReplicaDrive.of(catalog, host, volume).stream()
                .flatMap(drive -> Stream.of(ProblemKind.DRIVE_FAILED, ProblemKind.DRIVE_REMOVAL, ProblemKind.POOL_FULL)
                        .map(kind -> new Cause(kind, host, drive.id())))
                .filter(it -> it.kind() != ProblemKind.POOL_FULL
                        || report.spaceOf(catalog, host, volume).isFull())
                .toList();
    }
}
