package dev.lockstep.cluster.volume;

import dev.lockstep.cluster.advice.Action;
import dev.lockstep.cluster.advice.Advice;
import dev.lockstep.cluster.advice.Note;
import dev.lockstep.cluster.catalog.ClusterView;
import dev.lockstep.cluster.catalog.DriveReport;
import dev.lockstep.cluster.catalog.ReplicaDrive;
import dev.lockstep.cluster.catalog.VolumeRecord;
import dev.lockstep.cluster.host.HostReport;
import dev.lockstep.cluster.report.VolumeCopies.Copy;
import dev.lockstep.cluster.report.VolumeCopies.Data;
import dev.lockstep.cluster.report.VolumeStatus;
import dev.lockstep.colo.machine.CopyStatus;
import dev.lockstep.colo.machine.Member;
import dev.lockstep.colo.machine.Membership;
import java.util.ArrayList;
import java.util.Comparator;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;
import java.util.TreeMap;
import java.util.function.Predicate;
import java.util.stream.Collectors;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;

/// Determines what each copy of a volume has, why the volume is unavailable, and what makes it serve. It does no I/O.
public final class Diagnosis {
    /// Why a host's copy cannot become the primary, and what changes that.
    private enum Obstacle {
        REMOVED("has been removed", Action.OTHER),
        OFFLINE("is offline", Action.START_HOST),
        POOL("cannot use its pool", Action.REPAIR_POOL),
        DRIVE("cannot use the drive of its replica", Action.REPAIR_POOL),
        FAILED("has a replica that has failed", Action.REPAIR_REPLICA),
        NOT_RUNNING("has no data, or is still starting", Action.WAIT),
        QUEUED("is starting its replicas, and has not reached this one yet", Action.WAIT),
        NO_STATE("has an image, but has lost its state files", Action.REPAIR_REPLICA),
        NOT_MEMBER("is not a member", Action.WAIT),
        NO_LEASE("has no lease in etcd", Action.START_ETCD);

        final String clause;
        final Action remedy;

        Obstacle(String clause, Action remedy) {
            this.clause = clause;
            this.remedy = remedy;
        }
    }

    private final ClusterView view;
    private final VolumeRecord volume;
    private final Map<String, HostReport> reports;

    /// The replicas that run and have a membership record, by host.
    private final Map<String, HostReport.NodeReport> nodes = new TreeMap<>();

    /// The newest membership record of etcd and the replicas.
    private final Optional<Membership> record;

    private final List<Copy> copies;

    /// @param reports the reports of the hosts that have responded
    public Diagnosis(ClusterView view, VolumeRecord volume, Map<String, HostReport> reports) {
        this.view = view;
        this.volume = volume;
        this.reports = reports;
        reports.keySet()
                .forEach(host -> report(host)
                        .filter(it -> it.failure() == null)
                        .map(HostReport.VolumeReport::node)
                        .ifPresent(node -> nodes.put(host, node)));
        record = Stream.concat(
                        view.membership(volume).stream(),
                        nodes.values().stream().map(node -> node.facts().membership()))
                .max(Comparator.comparingLong(Membership::version));
        copies = Stream.concat(
                        volume.hosts().stream(),
                        record.stream().flatMap(it -> it.members().stream()).map(Member::name))
                .distinct()
                .sorted()
                .map(this::describe)
                .toList();
    }

    /// Returns the copies in the order of their hosts' names.
    public List<Copy> copies() {
        return copies;
    }

    private Optional<HostReport.VolumeReport> report(String host) {
        return Optional.ofNullable(reports.get(host)).map(it -> it.volumes().get(volume.id()));
    }

    private Optional<CopyStatus> facts(String host) {
        return Optional.ofNullable(nodes.get(host)).map(HostReport.NodeReport::copy);
    }

    private boolean isInSet(String host) {
        return record.filter(it -> it.inSync().contains(host)).isPresent();
    }

    /// Returns the image of a member that was in sync when it lost its state files.
    private Optional<String> statelessImage(String host) {
        return report(host).map(HostReport.VolumeReport::image).filter(_ -> record.isEmpty() || isInSet(host));
    }

    private Copy describe(String host) {
        Optional<CopyStatus> facts = facts(host);
        Obstacle obstacle = obstacle(host);
        Optional<String> flushed = obstacle == null ? lossOfFlushedWrites(host) : Optional.empty();
        Optional<String> unflushed = facts.filter(it -> obstacle == null && it.crashed())
                .map(_ -> "the writes that were not flushed before its crash");
        return new Copy(
                host,
                reports.containsKey(host),
                isInSet(host),
                data(host),
                facts.map(CopyStatus::crashed).orElse(null),
                facts.map(CopyStatus::stamp).filter(it -> it > 0).orElse(null),
                obstacle == null ? null : host + " " + obstacle.clause,
                flushed.or(() -> unflushed).orElse(null),
                flushed.isPresent());
    }

    private Data data(String host) {
        CopyStatus facts = facts(host).orElse(null);
        if (facts == null) {
            return report(host)
                            .filter(it -> it.failure() == null
                                    && it.node() == null
                                    && !isQueued(host)
                                    && statelessImage(host).isEmpty())
                            .isPresent()
                    ? Data.EMPTY
                    : Data.UNKNOWN;
        }
        if (facts.damaged()) {
            return Data.DAMAGED;
        }
        return switch (facts.disk()) {
            case FAILED -> Data.DAMAGED;
            case INCONSISTENT -> Data.INCONSISTENT;
            case OUTDATED -> isInSet(host) && !knowsRecord(host) ? Data.CURRENT : outsideSet(host);
            case CONSISTENT, UP_TO_DATE -> isInSet(host) ? Data.CURRENT : outsideSet(host);
        };
    }

    private boolean knowsRecord(String host) {
        return Optional.ofNullable(nodes.get(host))
                .map(node -> node.facts().membership())
                .equals(record);
    }

    private Data outsideSet(String host) {
        return nodes.keySet().stream()
                        .anyMatch(other -> isInSet(other) && aheadOf(other).contains(host))
                ? Data.DIVERGED
                : Data.OUTDATED;
    }

    /// Whether a host's copy cannot be chosen only because its replica, or another, has not started.
    public boolean mayBeStarting(String host) {
        return copies.stream().anyMatch(it -> it.host().equals(host))
                && (obstacle(host) == Obstacle.NOT_RUNNING || queuedCopy().isPresent());
    }

    private boolean isQueued(String host) {
        return obstacle(host) == Obstacle.QUEUED;
    }

    /// Returns a copy that may be the best one, and whose host will start it without an operator.
    private Optional<Copy> queuedCopy() {
        return copies.stream().filter(it -> isQueued(it.host())).findFirst();
    }

    private @Nullable Obstacle obstacle(String host) {
        HostReport report = reports.get(host);
        if (view.isRemoved(host)) {
            return Obstacle.REMOVED;
        }
        if (report == null) {
            return Obstacle.OFFLINE;
        }
        if (!nodes.containsKey(host)) {
            Optional<String> failure = report(host).map(HostReport.VolumeReport::failure);
            if (report.poolFault() != null) {
                return Obstacle.POOL;
            }
            if (ReplicaDrive.of(view.catalog(), host, volume)
                    .map(it -> report.drives().get(it.id()))
                    .map(DriveReport::fault)
                    .isPresent()) {
                return Obstacle.DRIVE;
            }
            if (failure.isPresent()) {
                return Obstacle.FAILED;
            }
            if (statelessImage(host).isPresent()) {
                return Obstacle.NO_STATE;
            }
            return report.awaitsStart(volume.id()) ? Obstacle.QUEUED : Obstacle.NOT_RUNNING;
        }
        if (record.flatMap(it -> it.member(host)).isEmpty()) {
            return Obstacle.NOT_MEMBER;
        }
        return view.isCurrent() && !view.isOnline(host) ? Obstacle.NO_LEASE : null;
    }

    private Optional<String> lossOfFlushedWrites(String host) {
        return switch (data(host)) {
            case INCONSISTENT ->
                Optional.of("any data, because an interrupted resync has left old and new blocks mixed");
            case DAMAGED -> Optional.of("any data, because its image is damaged, or was replaced or modified");
            case OUTDATED -> Optional.of("the writes since it was last in sync");
            case DIVERGED -> Optional.of("the writes that the volume has accepted without it");
            case CURRENT, EMPTY, UNKNOWN ->
                names(aheadOf(host))
                        .map(others -> "the writes that only %s has".formatted(others))
                        .or(() -> names(unconfirming())
                                .map(others -> "the writes that only %s may have".formatted(others)));
        };
    }

    /// Returns the hosts whose copies have writes that a host's copy lacks, although the record may not show that.
    public List<String> aheadOf(String host) {
        return facts(host).map(CopyStatus::lacksWritesOf).orElse(List.of());
    }

    /// Whether etcd lacks the membership record, or has an older one than a member.
    private boolean isRecordLost() {
        return view.isCurrent() && (record.isEmpty() || !view.membership(volume).equals(record));
    }

    /// Returns the members of the in-sync set that may know a newer record than the one that etcd has lost.
    private List<String> unconfirming() {
        return record.filter(_ -> isRecordLost()).stream()
                .flatMap(it -> it.inSync().stream())
                .filter(host -> !nodes.containsKey(host))
                .toList();
    }

    private static Optional<String> names(List<String> hosts) {
        return Optional.of(String.join(" and ", hosts)).filter(text -> !text.isEmpty());
    }

    /// Returns why a copy may not overwrite the others, even with force.
    public Optional<String> objectionTo(Copy source) {
        return new DeletionRule(view, volume, reports)
                .objectionToRecovery(source, copies)
                .or(() -> queuedCopy()
                        .filter(_ -> source.loss() != null)
                        .map(it -> it.obstacle() + "; wait for that copy, which may have later writes"));
    }

    private boolean hasCompleteRival(Copy copy) {
        return new DeletionRule(view, volume, reports)
                .completeRivals(copy, copies)
                .findAny()
                .isPresent();
    }

    private long lostBytes(Copy copy) {
        return report(copy.host())
                .map(HostReport.VolumeReport::integrity)
                .map(VolumeStatus.Integrity::lostBytes)
                .orElse(0L);
    }

    /// Returns the copy that loses least, of those that can be chosen. It is not an incomplete one while a complete
    /// one may exist.
    public Optional<Copy> best() {
        return copies.stream()
                .filter(copy -> copy.obstacle() == null && !hasCompleteRival(copy))
                .min(Comparator.<Copy, Boolean>comparing(copy -> copy.data().compareTo(Data.DAMAGED) >= 0)
                        .thenComparing(copy -> !aheadOf(copy.host()).isEmpty())
                        .thenComparing(Copy::data)
                        // The stamps of copies that are in sync differ by up to one.
                        .thenComparing(copy -> stamp(copy) + 1 < newestStamp(copy.data()))
                        .thenComparing(copy -> Boolean.TRUE.equals(copy.crashed()))
                        .thenComparingLong(this::lostBytes)
                        .thenComparing(copy -> record.filter(it -> it.primary().equals(copy.host()))
                                .isEmpty())
                        .thenComparingLong(copy -> -stamp(copy)));
    }

    private static long stamp(Copy copy) {
        return Objects.requireNonNullElse(copy.stamp(), 0L);
    }

    private long newestStamp(Data data) {
        return copies.stream()
                .filter(copy -> copy.data() == data)
                .mapToLong(Diagnosis::stamp)
                .max()
                .orElse(0);
    }

    /// Returns the choices for a volume that serves, if its primary does not overwrite a copy that has other writes.
    public Optional<Note> explainSplitBrain(String primary) {
        List<Note> choices = copies.stream()
                .filter(copy ->
                        copy.obstacle() == null && (copy.host().equals(primary) || copy.data() == Data.DIVERGED))
                .sorted(Comparator.comparing(Copy::data))
                .map(this::advise)
                .toList();
        return names(aheadOf(primary))
                .map(others -> Note.of(
                        "split brain: %s has writes that the primary %s lacks, as after a restore from a snapshot. Keep one copy: %s"
                                .formatted(
                                        others,
                                        primary,
                                        choices.stream().map(Note::text).collect(Collectors.joining("; or "))),
                        choices.stream().flatMap(it -> it.advice().stream()).toList()));
    }

    /// Returns the cause and the remedy for a volume that is unavailable.
    ///
    /// @param fault the view's fault, with its remedy; null if the view is current
    public Note explain(@Nullable Note fault) {
        Optional<String> hidden = nodes.values().stream()
                .filter(node -> !node.facts().primary() && node.copy().connected())
                .map(node -> node.facts().membership().primary())
                .filter(primary -> !reports.containsKey(primary))
                .findFirst();
        if (hidden.isPresent()) {
            return Advice.to(Action.REPAIR_LINKS)
                    .onHost(hidden.get())
                    .note(
                            "its primary %s does not respond to this host, but other members are connected to it; check the network between the two hosts"
                                    .formatted(hidden.get()));
        }
        List<String> causes = new ArrayList<>();
        for (Copy copy : copies) {
            if (copy.obstacle() != null) {
                causes.add(copy.obstacle());
            } else if (copy.data() != Data.CURRENT) {
                // A secondary learns of a change of the record about a second later.
                boolean doubtful =
                        copy.data() == Data.OUTDATED && !unconfirming().isEmpty();
                causes.add("the copy on %s %s %s".formatted(copy.host(), doubtful ? "may be" : "is", copy.data()));
            }
        }
        if (isRecordLost()) {
            causes.add("etcd has lost its membership record, which only the whole in-sync set stores again");
        }
        waitingFor().ifPresent(reason -> causes.add("it waits for " + reason));
        String cause = causes.isEmpty() ? "it has no primary" : String.join("; ", causes);
        Note remedy = fault == null ? remedy() : fault.after("Its primary and members cannot change, because ");
        return remedy.after("it is unavailable: %s. ".formatted(cause));
    }

    /// Returns what the primary waits for, or else the best copy.
    private Optional<String> waitingFor() {
        return HostReport.primary(reports.values(), view, volume)
                .or(() -> best().map(copy -> nodes.get(copy.host())))
                .or(() -> nodes.values().stream().findFirst())
                .map(HostReport.NodeReport::waitingFor);
    }

    private Note remedy() {
        if (queuedCopy().isPresent()) {
            return Advice.WAIT.note("Wait until its replicas have started");
        }
        if (isRestartingOnDrive()) {
            return Advice.WAIT.note("Wait until the replica that changes its drive has restarted");
        }
        // Without a record, any copy may be the one that is needed.
        List<String> missing = copies.stream()
                .filter(copy -> copy.obstacle() != null && !view.isRemoved(copy.host()))
                .filter(copy -> copy.data() != Data.EMPTY && obstacle(copy.host()) != Obstacle.NO_STATE)
                .filter(copy -> copy.inSyncSet()
                        || record.isEmpty()
                        || best().filter(it -> !it.needsForce()).isPresent())
                .map(Copy::host)
                .toList();
        Note choice = salvage()
                .or(() -> best().map(this::advise))
                .orElse(Advice.to(Action.RESTORE_VOLUME)
                        .onVolume(volume.name())
                        .withLoss(true)
                        .note("delete the volume, and restore it from a backup"));
        Stream<Advice> first =
                missing.isEmpty() ? Stream.of(Advice.WAIT) : missing.stream().map(this::bringBack);
        return Note.of(
                names(missing)
                                .map("Bring back %s. If that is impossible, "::formatted)
                                .orElse("If this lasts, ")
                        + choice.text(),
                Stream.concat(first, choice.advice().stream()).toList());
    }

    /// Whether a member of the in-sync set is changing its drive, and nothing else is wrong with that set.
    private boolean isRestartingOnDrive() {
        List<Copy> inSet = copies.stream().filter(Copy::inSyncSet).toList();
        Predicate<Copy> isMoving = copy -> ReplicaDrive.isMoving(view.catalog(), copy.host(), volume);
        return !isRecordLost()
                && inSet.stream().anyMatch(isMoving)
                && inSet.stream()
                        .allMatch(copy -> copy.obstacle() == null
                                ? copy.loss() == null
                                : isMoving.test(copy) && obstacle(copy.host()) == Obstacle.NOT_RUNNING);
    }

    /// Returns the advice to save an image that has more data than any copy that can be chosen.
    private Optional<Note> salvage() {
        return copies.stream()
                .filter(_ -> best().filter(it -> it.data() == Data.CURRENT).isEmpty())
                .flatMap(copy -> statelessImage(copy.host()).map(image -> salvage(copy.host(), image)).stream())
                .findFirst();
    }

    private Note salvage(String host, String image) {
        Advice create = Advice.to(Action.SALVAGE_IMAGE)
                .onVolume(volume.name())
                .onHost(host)
                .onItem(image);
        String options =
                image.substring(image.lastIndexOf('.') + 1) + (volume.keyId() == null ? "" : " and its --key-file");
        String text =
                "save its data: on %s, copy %s out of the pool, and run %s with -f %s. Check the new volume, which has no snapshots, before you delete this one"
                        .formatted(host, image, create.command(), options);
        return best().map(this::advise)
                .map(it ->
                        Note.of(text + " or " + it.text(), create, it.advice().getFirst()))
                .orElse(create.note(text));
    }

    private Advice bringBack(String host) {
        Action action = Objects.requireNonNull(obstacle(host)).remedy;
        Advice advice = Advice.to(action).onHost(host);
        return action == Action.REPAIR_REPLICA ? advice.onVolume(volume.name()) : advice;
    }

    /// Returns the advice to continue with a copy.
    private Note advise(Copy copy) {
        Advice recover = Advice.to(Action.RECOVER_VOLUME)
                .onVolume(volume.name())
                .onHost(copy.host())
                .withForce(copy.needsForce())
                .withLoss(copy.loss() != null);
        return recover.note("run %s, which %s"
                .formatted(recover.command(), copy.loss() == null ? "loses nothing" : "may lose " + copy.loss()));
    }
}
