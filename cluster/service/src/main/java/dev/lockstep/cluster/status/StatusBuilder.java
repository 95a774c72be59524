package dev.lockstep.cluster.status;

import dev.lockstep.cluster.ClusterStatus;
import dev.lockstep.cluster.advice.Action;
import dev.lockstep.cluster.advice.Advice;
import dev.lockstep.cluster.advice.Note;
import dev.lockstep.cluster.catalog.Catalog;
import dev.lockstep.cluster.catalog.ClusterView;
import dev.lockstep.cluster.catalog.HostRecord;
import dev.lockstep.cluster.catalog.HostVersion;
import dev.lockstep.cluster.catalog.Names;
import dev.lockstep.cluster.catalog.RebuildSettings;
import dev.lockstep.cluster.catalog.VolumeRecord;
import dev.lockstep.cluster.catalog.VolumeSettings;
import dev.lockstep.cluster.etcd.EtcdHealth;
import dev.lockstep.cluster.guest.GuestStatus;
import dev.lockstep.cluster.host.HostReport;
import dev.lockstep.cluster.host.LinkWatch;
import dev.lockstep.cluster.host.ReplicaSpace;
import dev.lockstep.cluster.host.ShutdownRecord;
import dev.lockstep.cluster.plan.Maintenance;
import dev.lockstep.cluster.plan.Placement;
import dev.lockstep.cluster.plan.Planner;
import dev.lockstep.cluster.plan.Reachability;
import dev.lockstep.cluster.plan.SpaceGauge;
import dev.lockstep.cluster.pool.RepairRecord;
import dev.lockstep.cluster.report.IoRates;
import dev.lockstep.cluster.report.Problem;
import dev.lockstep.cluster.report.Problem.Severity;
import dev.lockstep.cluster.report.ProblemKind;
import dev.lockstep.cluster.report.VolumeStatus;
import dev.lockstep.cluster.report.VolumeStatus.Replica.State;
import dev.lockstep.cluster.schedule.Schedule;
import dev.lockstep.cluster.schedule.ScheduleIndex;
import dev.lockstep.cluster.schedule.ScheduleStatus;
import dev.lockstep.cluster.snapshot.record.Clone;
import dev.lockstep.cluster.snapshot.record.Copies;
import dev.lockstep.cluster.snapshot.record.SnapshotIndex;
import dev.lockstep.cluster.status.ProblemGroups.Cause;
import dev.lockstep.cluster.volume.DeletionRule;
import dev.lockstep.cluster.volume.Diagnosis;
import dev.lockstep.cluster.volume.ScrubReport;
import dev.lockstep.cluster.volume.VolumeClaim;
import dev.lockstep.colo.machine.Membership;
import dev.lockstep.nbd.Address;
import dev.lockstep.nbd.NbdUri;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.LinkedHashSet;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;
import java.util.Set;
import java.util.TreeMap;
import java.util.function.BiConsumer;
import java.util.stream.Collectors;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;

/// Combines the catalog with the hosts' reports into the status that users see. Only its gauge does I/O,
/// for volumes that need a further host.
public final class StatusBuilder {
    /// The status of a volume, and the kind of each of its notes.
    private record Examined(VolumeStatus status, List<Symptom> symptoms) {}

    private final ClusterView view;
    private final Map<String, HostReport> reports;
    private final Address export;
    private final SpaceGauge gauge;
    private final Placement placement;
    private final Reachability links;
    private final Copies snapshots;
    private final DriveOverview drives;
    private final PlacementReport moves;

    /// @param reports the reports of the hosts that have responded
    /// @param export the address at which this host serves the volumes
    public StatusBuilder(ClusterView view, Map<String, HostReport> reports, Address export, SpaceGauge gauge) {
        this.gauge = gauge;
        this.view = view;
        this.reports = reports;
        this.export = export;
        placement = new Placement(view, gauge);
        links = new Reachability(view);
        drives = new DriveOverview(view.catalog(), reports);
        Planner planner = new Planner(view, Absences.lost(view, reports), placement);
        moves = new PlacementReport(view, reports, placement, planner);
        snapshots = new Copies(view, reports);
    }

    /// Returns the status of the cluster.
    ///
    /// @param hostFault why this host can change nothing; null if it can
    /// @param further the problems that other parts of the service have found
    public ClusterStatus cluster(
            String self,
            @Nullable Note hostFault,
            List<GuestStatus> guests,
            List<ScheduleStatus> schedules,
            @Nullable EtcdHealth etcd,
            List<Problem> further) {
        Note fault = withRemedy(hostFault);
        Catalog catalog = view.catalog();
        List<Examined> examined =
                catalog.volumes().values().stream().map(this::examine).toList();
        List<VolumeStatus> volumes = examined.stream().map(Examined::status).toList();
        Absences absences = new Absences(view, reports, etcd == null || etcd.writable(), gauge);
        List<ClusterStatus.HostStatus> hosts = catalog.presentHosts().stream()
                .map(host -> host(host, volumes, absences))
                .toList();
        ProblemGroups problems = causes(fault);
        addNotes(problems, examined, guests);
        Stream.ofNullable(etcd)
                .flatMap(it -> it.warnings().stream())
                .forEach(note -> problems.add(Problem.of(ProblemKind.ETCD, note)));
        further.forEach(problems::add);
        IntegrityReport.progress(view, volumes, reports).ifPresent(problems::add);
        IntegrityReport.overwrites(volumes).ifPresent(problems::add);
        schedules.stream()
                .collect(Collectors.groupingBy(
                        it -> ProblemKind.ofSchedule(it.schedule().kind()),
                        TreeMap::new,
                        Collectors.flatMapping(it -> it.notes().stream(), Collectors.toList())))
                .forEach((kind, notes) -> problems.addCause(new Cause(kind, null), notes));
        long rebuildRate = RebuildSettings.of(catalog).bytesPerSecond();
        return new ClusterStatus(
                catalog.clusterId(),
                self,
                fault == null ? null : fault.text(),
                view.isCurrent() ? view.planner().orElse(null) : null,
                catalog.version() == 0 ? 0 : catalog.settings().replaceAfterSeconds(),
                rebuildRate == 0 ? null : rebuildRate,
                hosts,
                volumes,
                guests,
                schedules,
                problems.messages(),
                problems.problems(),
                etcd);
    }

    /// Returns the problems of the cluster and its hosts, as yet without effects.
    private ProblemGroups causes(@Nullable Note fault) {
        ProblemGroups problems = new ProblemGroups();
        problems.addCause(Cause.FAULT, fault == null ? List.of() : List.of(fault));
        List<Note> invalid = new ArrayList<>();
        view.catalog()
                .faults()
                .forEach((key, reason) -> invalid.add(Advice.to(Action.CORRECT_CATALOG)
                        .onItem(key)
                        .note("the catalog key %s is invalid (%s); correct it in etcd"
                                .formatted(Names.quote(key), reason))));
        problems.addCause(new Cause(ProblemKind.CATALOG, null), invalid);
        view.catalog().presentHosts().forEach(host -> addCauses(problems, host.name()));
        problems.addCause(Cause.LINKS, LinkWatch.notes(view, reports.keySet()));
        if (ShutdownRecord.of(view.catalog()).isPresent()) {
            Advice complete = Advice.to(Action.COMPLETE_SHUTDOWN);
            String text = "the cluster is shutting down, so no guest starts; run %s to complete that, or add --cancel"
                    .formatted(complete.command());
            problems.addCause(
                    new Cause(ProblemKind.SHUTDOWN, null),
                    List.of(Note.of(text, complete, Advice.to(Action.CANCEL_SHUTDOWN))));
        }
        return problems;
    }

    private void addNotes(ProblemGroups problems, List<Examined> volumes, List<GuestStatus> guests) {
        Suspects suspects = new Suspects(reports, view.catalog().presentNames(_ -> true), links, drives);
        Map<String, List<Cause>> blocking = new HashMap<>();
        for (Examined volume : volumes) {
            String name = volume.status().name();
            for (Symptom symptom : volume.symptoms()) {
                List<Cause> causes = suspects.of(volume.status(), symptom);
                problems.addNote(name, symptom, causes);
                if (symptom.kind().severity() == Severity.CRITICAL) {
                    blocking.computeIfAbsent(name, _ -> new ArrayList<>()).addAll(causes);
                }
            }
        }
        for (GuestStatus guest : guests) {
            ProblemKind kind = guest.isLost()
                    ? ProblemKind.GUEST_LOST
                    : guest.isBlocked() ? ProblemKind.GUEST_BLOCKED : ProblemKind.GUEST;
            List<Cause> causes = kind == ProblemKind.GUEST ? List.of() : Suspects.of(guest, blocking);
            guest.notes().forEach(note -> problems.addNote(guest.name(), new Symptom(kind, note), causes));
        }
    }

    /// Gives a fault another remedy if `cluster recover` would be rejected, because it cannot read every pool.
    private @Nullable Note withRemedy(@Nullable Note fault) {
        if (fault == null || !fault.advises(Action.RECOVER_CLUSTER)) {
            return fault;
        }
        Advice recover = Advice.to(Action.RECOVER_CLUSTER);
        if (view.catalog().version() == 0) {
            return fault.withRemedy("on a host whose pool has the catalog, run " + recover.command(), List.of(recover));
        }
        List<String> unread = view.catalog()
                .presentNames(
                        name -> !reports.containsKey(name) || reports.get(name).poolFault() != null);
        Advice force = recover.withForce(true).withLoss(true);
        Stream<Advice> first = unread.stream()
                .map(name -> Advice.to(reports.containsKey(name) ? Action.REPAIR_POOL : Action.START_HOST)
                        .onHost(name));
        return unread.isEmpty()
                ? fault
                : fault.withRemedy(
                        "first bring back the service and the pool of %s. If that is impossible, run %s"
                                .formatted(String.join(", ", unread), force.command()),
                        Stream.concat(first, Stream.of(force)).toList());
    }

    private ClusterStatus.HostStatus host(HostRecord host, List<VolumeStatus> volumes, Absences absences) {
        HostReport report = reports.get(host.name());
        long replicas = view.catalog().volumes().values().stream()
                .filter(volume -> view.needs(host.name(), volume))
                .count();
        long primaries = volumes.stream()
                .filter(volume -> host.name().equals(volume.primary()))
                .count();
        HostVersion version = HostVersion.of(view, host.name());
        long capacity = host.capacityBytes() > 0 || report == null ? host.capacityBytes() : report.totalBytes();
        return new ClusterStatus.HostStatus(
                host.name(),
                host.zone(),
                host.monitor(),
                report != null,
                host.mode(),
                host.isWitness() ? 0 : capacity,
                report == null ? 0 : report.freeBytes(),
                placement.provisionedBytes(host.name()),
                (int) replicas,
                (int) primaries,
                host.isWitness(),
                view.isOnline(host.name()),
                version.release(),
                version.format(),
                report == null ? 0 : report.totalBytes(),
                RepairRecord.ofHost(view.catalog(), host.name()).values().stream()
                        .mapToLong(RepairRecord::blocks)
                        .sum(),
                !RepairRecord.failingDrives(view.catalog(), host.name()).isEmpty(),
                report == null ? null : report.totalIo(),
                absences.of(host.name()).orElse(null),
                host.isWitness() ? List.of() : drives.of(host.name()));
    }

    private void addCauses(ProblemGroups problems, String host) {
        HostReport report = reports.get(host);
        if (report == null) {
            // A host that reports broken links is running, and the messages on the links name it.
            if (links.links(host).unreachable().isEmpty()) {
                problems.addCause(Cause.offline(host), List.of(offline(host)));
            }
            return;
        }
        if (view.isCurrent() && !view.isOnline(host)) {
            String text = "host %s responds, but has no lease; check its connection to etcd".formatted(host);
            problems.addCause(
                    new Cause(ProblemKind.NO_LEASE, host),
                    List.of(Advice.to(Action.START_ETCD).onHost(host).note(text)));
        }
        boolean isBlocked = view.catalog().volumes().values().stream()
                .anyMatch(it -> it.involves(host) && moves.obstacle(it, host).isPresent());
        drives.addCauses(problems, host, report, isBlocked);
        problems.addCause(new Cause(ProblemKind.FAILING_DRIVE, host), IntegrityReport.driveNotes(view, host));
        Advice delete = Advice.to(Action.DELETE_ORPHAN).onHost(host).withLoss(true);
        List<Note> orphans = report.orphans().stream()
                .map(path -> delete.onItem(path)
                        .note("host %s has the replica %s, which is not in the catalog; it is kept until you delete it"
                                .formatted(host, path)))
                .toList();
        problems.addCause(new Cause(ProblemKind.ORPHANS, host), orphans);
    }

    /// Returns the note on an offline host. It advises the host's removal unless that would be rejected.
    private Note offline(String host) {
        Advice start = Advice.to(Action.START_HOST).onHost(host);
        String text = "host %s is offline; start its service".formatted(host);
        ClusterView confirmed = HostReport.confirm(view, reports);
        if (!view.isCurrent()
                || Maintenance.removalObstacle(confirmed, host, true).isPresent()
                || DeletionRule.objectionToRemoval(confirmed, reports, host, Copies::objection)
                        .isPresent()) {
            return start.note(text);
        }
        Advice remove = Advice.to(Action.REMOVE_HOST)
                .onHost(host)
                .withForce(Maintenance.removalObstacle(confirmed, host, false).isPresent());
        return Note.of("%s, or run %s if it is permanently lost".formatted(text, remove.command()), start, remove);
    }

    public VolumeStatus volume(VolumeRecord volume) {
        return examine(volume).status();
    }

    private Examined examine(VolumeRecord volume) {
        Map<String, HostReport.VolumeReport> byHost = new TreeMap<>();
        reports.forEach((host, report) ->
                Optional.ofNullable(report.volumes().get(volume.id())).ifPresent(it -> byHost.put(host, it)));
        Optional<HostReport.NodeReport> primary = HostReport.primary(reports.values(), view, volume);
        Optional<Membership> membership =
                primary.map(it -> it.facts().membership()).or(() -> view.membership(volume));
        Set<String> hosts = new LinkedHashSet<>(volume.hosts());
        membership.ifPresent(it -> it.members().forEach(member -> hosts.add(member.name())));
        List<VolumeStatus.Replica> members = hosts.stream()
                .map(host -> replica(volume, host, byHost.get(host), primary))
                .toList();
        int inSync = (int) members.stream().filter(it -> it.is(State.IN_SYNC)).count();
        VolumeStatus.Health health = health(volume, primary, inSync);
        long sizeBytes = primary.map(it -> it.facts().sizeBytes()).orElse(volume.sizeBytes());
        ScrubReport scrub = new ScrubReport(view, volume);
        VolumeSettings settings = VolumeSettings.of(view.catalog(), volume);
        List<Symptom> symptoms = symptoms(volume, health, inSync, byHost);
        ProblemKind ofScrub = scrub.status().differingBytes() > 0 ? ProblemKind.DIFFERENCE : ProblemKind.SCRUB_OVERDUE;
        scrub.note().ifPresent(note -> symptoms.add(new Symptom(ofScrub, note)));
        boolean reverting = membership.flatMap(Membership::revertTo).isPresent();
        boolean restoring =
                new SnapshotIndex(view.catalog()).beforeRestore(volume).isPresent();
        IntegrityReport integrity = new IntegrityReport(view, volume, reports);
        Optional<Note> loss = integrity.note();
        loss.ifPresent(note -> symptoms.add(new Symptom(ProblemKind.LOST_BLOCKS, note)));
        List<String> locked = lockedHosts(volume);
        boolean isLockedEverywhere = !locked.isEmpty() && locked.size() == reports.size();
        if (!locked.isEmpty()) {
            Advice unlock = Advice.to(Action.UNLOCK_VOLUME).onVolume(volume.name());
            String text =
                    "its key is missing on %s, where clients are refused; start a host that has the key, or run %s"
                            .formatted(String.join(", ", locked), unlock.command());
            symptoms.add(
                    new Symptom(isLockedEverywhere ? ProblemKind.UNAVAILABLE : ProblemKind.LOCKED, unlock.note(text)));
        }
        String keyId = volume.keyId();
        VolumeStatus status = new VolumeStatus(
                volume.name(),
                volume.id(),
                sizeBytes - volume.headerBytes(),
                volume.replicas(),
                inSync,
                forClients(scrub.health(health), reverting || restoring || isLockedEverywhere, loss.isPresent()),
                primary.map(it -> it.facts().membership().primary()).orElse(null),
                byHost.values().stream()
                        .mapToInt(HostReport.VolumeReport::clients)
                        .sum(),
                view.catalog().guestOf(volume.name()).orElse(null),
                new NbdUri(export, volume.name()).format(),
                scrub.health(health) == VolumeStatus.Health.HEALTHY
                        && !reverting
                        && members.size() == volume.replicas()
                        && volume.hosts().size() == volume.replicas()
                        && volume.hosts().stream().noneMatch(it -> moves.isMisplaced(volume, it))
                        && snapshots.isSettled(volume)
                        && Clone.of(view.catalog(), volume).isEmpty()
                        && sizeBytes >= volume.sizeBytes(),
                members,
                scrub.status(),
                new VolumeStatus.Limits(settings.iops(), settings.bytesPerSecond()),
                symptoms.stream().map(it -> it.note().text()).toList(),
                io(volume),
                integrity.status().orElse(null),
                byHost.entrySet().stream()
                        .map(it -> new VolumeStatus.ClientHost(
                                it.getKey(), it.getValue().clients()))
                        .filter(it -> it.clients() > 0)
                        .toList(),
                volume.sha256(),
                VolumeClaim.holderOf(view.catalog(), volume.name()).orElse(null),
                VolumeClaim.held(view.catalog(), volume.name())
                        .map(VolumeClaim::owner)
                        .orElse(null),
                settings.driveClass().isEmpty() ? null : settings.driveClass(),
                settings.restored(),
                keyId == null ? null : new VolumeStatus.Encryption(keyId, locked));
        return new Examined(status, symptoms);
    }

    /// Returns the responding hosts that lack a volume's key. Its creation passes the key to them.
    private List<String> lockedHosts(VolumeRecord volume) {
        return reports.entrySet().stream()
                .filter(_ -> volume.keyId() != null && volume.origin() == null)
                .filter(it -> it.getValue().missingKeys().contains(volume.keyId()))
                .map(Map.Entry::getKey)
                .sorted()
                .toList();
    }

    /// Returns the health that clients experience, given that of the replicas.
    private static VolumeStatus.Health forClients(
            VolumeStatus.Health replicas, boolean refusesClients, boolean hasLostBlocks) {
        if (refusesClients) {
            return VolumeStatus.Health.UNAVAILABLE;
        }
        return hasLostBlocks && replicas == VolumeStatus.Health.HEALTHY ? VolumeStatus.Health.DEGRADED : replicas;
    }

    /// Returns the rates of a volume's clients on all hosts that respond.
    private IoRates io(VolumeRecord volume) {
        return reports.values().stream()
                .map(it -> it.io().getOrDefault(volume.id(), IoRates.IDLE))
                .reduce(IoRates.IDLE, IoRates::plus);
    }

    private VolumeStatus.Replica replica(
            VolumeRecord volume,
            String host,
            HostReport.@Nullable VolumeReport report,
            Optional<HostReport.NodeReport> primary) {
        Optional<HostReport.Progress> resync = primary.map(it -> it.resyncs().get(host));
        State state;
        if (!reports.containsKey(host)) {
            state = State.OFFLINE;
        } else if (report != null && report.failure() != null) {
            state = State.FAILED;
        } else if (primary.filter(it -> it.facts().inSync().contains(host)).isPresent()) {
            state = State.IN_SYNC;
        } else {
            state = resync.isPresent() ? State.SYNCING : primary.isPresent() ? State.OUT_OF_SYNC : State.WAITING;
        }
        Optional<HostReport.Progress> move = Optional.ofNullable(report).map(HostReport.VolumeReport::move);
        HostReport.Progress progress = resync.or(() -> move).orElse(new HostReport.Progress(0, 0));
        return new VolumeStatus.Replica(
                host,
                state,
                !volume.hosts().contains(host),
                progress.copiedBytes(),
                progress.totalBytes(),
                drives.pathOf(host, volume).orElse(null),
                moves.obstacle(volume, host).orElse(null),
                move.isPresent() || Placement.isMisplaced(view.catalog(), host, volume));
    }

    private static VolumeStatus.Health health(
            VolumeRecord volume, Optional<HostReport.NodeReport> primary, int inSync) {
        if (volume.origin() != null) {
            return VolumeStatus.Health.CREATING;
        }
        if (primary.filter(HostReport.NodeReport::acceptsWrites).isEmpty() || inSync == 0) {
            return VolumeStatus.Health.UNAVAILABLE;
        }
        if (inSync >= volume.replicas()) {
            return VolumeStatus.Health.HEALTHY;
        }
        return primary.get().resyncs().isEmpty() ? VolumeStatus.Health.DEGRADED : VolumeStatus.Health.REBUILDING;
    }

    private List<Symptom> symptoms(
            VolumeRecord volume, VolumeStatus.Health health, int inSync, Map<String, HostReport.VolumeReport> byHost) {
        List<Symptom> found = new ArrayList<>();
        BiConsumer<ProblemKind, Note> add = (kind, note) -> found.add(new Symptom(kind, note));
        switch (health) {
            case UNAVAILABLE ->
                add.accept(
                        ProblemKind.UNAVAILABLE,
                        new Diagnosis(view, volume, reports).explain(withRemedy(view.faultNote())));
            case DEGRADED, REBUILDING -> {
                Membership record = HostReport.primary(reports.values(), view, volume)
                        .orElseThrow()
                        .facts()
                        .membership();
                String risk = volume.replicas() > 2 && record.inSync().size() == 1
                        ? ", and writes are acknowledged with a single copy"
                        : "";
                add.accept(
                        health == VolumeStatus.Health.DEGRADED ? ProblemKind.DEGRADED : ProblemKind.REBUILDING,
                        Advice.WAIT.note("%d of %d replicas are in sync%s".formatted(inSync, volume.replicas(), risk)));
                new Diagnosis(view, volume, reports)
                        .explainSplitBrain(record.primary())
                        .ifPresent(note -> add.accept(ProblemKind.SPLIT_BRAIN, note));
            }
            case CREATING, HEALTHY, UNKNOWN -> {}
        }
        byHost.forEach((host, report) -> Stream.of(report.failure(), report.obstacle())
                .filter(Objects::nonNull)
                .forEach(reason ->
                        found.add(new Symptom(ProblemKind.REPLICA, replicaNote(volume, host, reason), host))));
        byHost.forEach((host, report) -> Optional.ofNullable(report.node())
                .map(HostReport.NodeReport::checksumWarning)
                .map(it -> Note.of("on %s: %s".formatted(host, it.text())).asNotice())
                .ifPresent(note -> add.accept(ProblemKind.CHECKSUMS, note)));
        LinkWatch.note(view, links, volume).ifPresent(note -> add.accept(ProblemKind.STRANDED, note));
        ReplicaSpace.volumeNote(view, volume, reports).ifPresent(note -> add.accept(ProblemKind.NO_SPACE, note));
        snapshots.noteOnMissingCopies(volume).ifPresent(note -> add.accept(ProblemKind.SNAPSHOT_COPIES, note));
        snapshots
                .notes(volume, () -> ScheduleIndex.isFailing(view.catalog(), Schedule.SNAPSHOT, volume.name()))
                .forEach(note -> add.accept(ProblemKind.SNAPSHOTS, note));
        if (view.isCurrent()
                && volume.origin() == null
                && health != VolumeStatus.Health.UNAVAILABLE
                && view.membership(volume).isEmpty()) {
            add.accept(
                    ProblemKind.NO_RECORD,
                    Advice.WAIT.note(
                            "etcd has lost its membership record; it cannot fail over until its members have stored it again"));
        }
        found.addAll(moves.symptoms(volume));
        return found;
    }

    /// A host reports only the text of a failure, so the advice follows from the space in its pool.
    private Note replicaNote(VolumeRecord volume, String host, String reason) {
        Advice repair = Advice.to(Action.REPAIR_REPLICA).onVolume(volume.name()).onHost(host);
        Advice first = ReplicaSpace.hostNote(
                        host,
                        "",
                        VolumeSettings.of(view.catalog(), volume).driveClass(),
                        Objects.requireNonNull(reports.get(host)).spaceOf(view.catalog(), host, volume))
                .map(it -> it.advice().getFirst())
                .orElse(repair);
        return Note.of("on %s: %s".formatted(host, reason), first, PlacementReport.move(volume, host));
    }
}
