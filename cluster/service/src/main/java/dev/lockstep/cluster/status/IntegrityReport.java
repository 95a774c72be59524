package dev.lockstep.cluster.status;

import dev.lockstep.block.Units;
import dev.lockstep.block.text.ShellWords;
import dev.lockstep.cluster.advice.Action;
import dev.lockstep.cluster.advice.Advice;
import dev.lockstep.cluster.advice.Note;
import dev.lockstep.cluster.catalog.ClusterView;
import dev.lockstep.cluster.catalog.VolumeRecord;
import dev.lockstep.cluster.host.HostReport;
import dev.lockstep.cluster.plan.NodeFacts;
import dev.lockstep.cluster.pool.RepairRecord;
import dev.lockstep.cluster.report.Problem;
import dev.lockstep.cluster.report.ProblemKind;
import dev.lockstep.cluster.report.VolumeStatus;
import dev.lockstep.cluster.schedule.Schedule;
import dev.lockstep.cluster.schedule.ScheduleIndex;
import dev.lockstep.cluster.schedule.Target;
import dev.lockstep.colo.integrity.ChecksumWarning;
import dev.lockstep.colo.machine.Member;
import dev.lockstep.colo.machine.Membership;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.stream.Collectors;
import java.util.stream.Stream;

/// The part of a volume's status that follows from the checksums of its replicas. It does no I/O.
///
/// @param reports the reports of the hosts that have responded
record IntegrityReport(ClusterView view, VolumeRecord volume, Map<String, HostReport> reports) {
    /// Returns the notice on the volumes that are receiving their checksums.
    static Optional<Problem> progress(ClusterView view, List<VolumeStatus> volumes, Map<String, HostReport> reports) {
        List<String> unchecked = volumes.stream()
                .filter(volume -> !hasDisabledChecksums(volume, reports))
                .flatMap(volume -> Stream.ofNullable(volume.integrity())
                        .filter(it -> it.uncheckedBytes() > 0)
                        .map(it -> "%s (%s%s)"
                                .formatted(
                                        volume.name(),
                                        Units.percent(volume.storedBytes() - it.uncheckedBytes(), volume.storedBytes()),
                                        pause(volume))))
                .toList();
        return unchecked.isEmpty()
                ? Optional.empty()
                : Optional.of(Problem.notice(
                        ProblemKind.CHECKSUMS,
                        Advice.WAIT.note("checksums are being computed for " + Problem.list(unchecked))));
    }

    /// Whether a replica in sync computes no checksums, so that waiting does not complete the volume's.
    private static boolean hasDisabledChecksums(VolumeStatus volume, Map<String, HostReport> reports) {
        return volume.members().stream()
                .filter(it -> it.is(VolumeStatus.Replica.State.IN_SYNC))
                .flatMap(it -> Optional.ofNullable(reports.get(it.host()))
                        .map(report -> report.volumes().get(volume.id()))
                        .map(HostReport.VolumeReport::node)
                        .map(HostReport.NodeReport::checksumWarning)
                        .stream())
                .anyMatch(ChecksumWarning::disabled);
    }

    /// Returns the notice on the volumes in which a resync may have spread damage.
    static Optional<Problem> overwrites(List<VolumeStatus> volumes) {
        List<String> affected = volumes.stream()
                .flatMap(volume -> Stream.ofNullable(volume.integrity())
                        .filter(it -> it.overwrittenBlocks() > 0)
                        .map(it -> "%s (%d blocks)".formatted(volume.name(), it.overwrittenBlocks())))
                .toList();
        return affected.isEmpty()
                ? Optional.empty()
                : Optional.of(Problem.notice(
                        ProblemKind.CHECKSUMS,
                        Advice.to(Action.NONE)
                                .note(
                                        ("a resync has overwritten checked blocks of %s with data that had no checksum; if"
                                                        + " the primary's drive is suspect, check the guest's data at the offsets in that host's log")
                                                .formatted(Problem.list(affected)))));
    }

    /// Returns the clause on what the computation of a volume's checksums waits for; empty if it runs.
    private static String pause(VolumeStatus volume) {
        return 2 * volume.inSync() <= volume.members().size() ? ", waiting until most replicas are in sync" : "";
    }

    /// Returns a note for each drive of a host that keeps damaging data.
    static List<Note> driveNotes(ClusterView view, String host) {
        Advice resume = Advice.to(Action.RESUME_HOST).onHost(host);
        return RepairRecord.failingDrives(view.catalog(), host).stream()
                .map(drive -> Note.of(
                        "the drive %sof host %s keeps failing: %d damaged blocks were repaired there. Check or replace it, and then clear this warning with %s"
                                .formatted(
                                        drive.path().isEmpty() ? "" : drive.path() + " ",
                                        host,
                                        RepairRecord.of(view.catalog(), drive).recentBlocks(),
                                        resume.command()),
                        Advice.to(Action.REPLACE_DRIVE).onHost(host).onItem(drive.id()),
                        resume))
                .toList();
    }

    private Optional<NodeFacts> primary() {
        return HostReport.primary(reports.values(), view, volume).map(HostReport.NodeReport::facts);
    }

    private Optional<VolumeStatus.Integrity> of(String host) {
        return Optional.ofNullable(reports.get(host)).flatMap(it -> it.integrity(volume));
    }

    /// Returns the blocks that the primary has lost, and the most that a replica in sync has left unchecked.
    Optional<VolumeStatus.Integrity> status() {
        return primary()
                .flatMap(node -> of(node.membership().primary())
                        .map(own -> new VolumeStatus.Integrity(
                                own.lostBytes(),
                                own.lost(),
                                own.snapshot(),
                                node.inSync().stream()
                                        .flatMap(it -> of(it).stream())
                                        .mapToLong(VolumeStatus.Integrity::uncheckedBytes)
                                        .reduce(own.uncheckedBytes(), Math::max),
                                own.overwrittenBlocks())));
    }

    /// Returns the note on lost blocks.
    Optional<Note> note() {
        return status().filter(it -> it.lostBytes() > 0).map(it -> {
            List<Note> remedies = remedies(it);
            List<String> ranges = it.lost().stream()
                    .map(range -> "%d bytes at offset %d".formatted(range.length(), range.offset()))
                    .toList();
            return Note.of(
                    "%d bytes are lost, and reads of them fail until they are written again (%s); %s"
                            .formatted(
                                    it.lostBytes(),
                                    Problem.list(ranges),
                                    remedies.stream().map(Note::text).collect(Collectors.joining("; or "))),
                    remedies.stream()
                            .flatMap(remedy -> remedy.advice().stream())
                            .toList());
        });
    }

    /// Returns the sources of the lost blocks. A snapshot has a block only if that was written after it, so a backup,
    /// which may have the present content, comes first.
    private List<Note> remedies(VolumeStatus.Integrity integrity) {
        List<Note> remedies = new ArrayList<>();
        Membership record = primary().orElseThrow().membership();
        record.members().stream()
                .map(Member::name)
                .filter(host -> !reports.containsKey(host)
                        && !view.isRemoved(host)
                        && !record.newcomers().contains(host))
                .forEach(host -> remedies.add(Advice.to(Action.START_HOST)
                        .onHost(host)
                        .note("bring back %s, whose replica may have them".formatted(host))));
        Advice restore =
                Advice.to(Action.RESTORE_BLOCKS).onVolume(volume.name()).withLoss(true);
        Advice image = restore.onItem("IMAGE");
        String toFile = repository()
                .map(ShellWords::quoted)
                .map(
                        "run `lockstep backup restore --repo %s IMAGE`, with --at for an earlier backup if that one is incomplete"
                                ::formatted)
                .orElse("restore a backup, if you have one, to the raw file IMAGE");
        String ownImage =
                "keep what the image on %s has there, which is right if only that replica's checksums are damaged: pass a copy of its disk.raw as IMAGE"
                        .formatted(record.primary());
        remedies.add(image.note("%s, and then run %s with -f raw; or %s".formatted(toFile, image.command(), ownImage)));
        Optional.ofNullable(integrity.snapshot())
                .map(restore::onItem)
                .ifPresent(it -> remedies.add(it.note("take their older content with " + it.command())));
        Advice zero = Advice.to(Action.ZERO_BLOCKS).onVolume(volume.name()).withLoss(true);
        remedies.add(zero.note("give them up with " + zero.command()));
        return remedies;
    }

    /// Returns the repository of the volume's scheduled backups, or of its guest's.
    private Optional<String> repository() {
        return Stream.concat(
                        view.catalog().guestOf(volume.name()).map(Target::guest).stream(),
                        Stream.of(Target.volume(volume.name())))
                .flatMap(subject -> ScheduleIndex.succeeded(view.catalog(), Schedule.BACKUP, subject)
                        .map(it -> it.settings().get("repo"))
                        .map(root -> "%s/%ss/%s".formatted(root, subject.type(), subject.name()))
                        .stream())
                .findFirst();
    }
}
