package dev.lockstep.cluster.volume;

import dev.lockstep.cluster.catalog.ClusterView;
import dev.lockstep.cluster.catalog.VolumeRecord;
import dev.lockstep.cluster.host.HostReport;
import dev.lockstep.cluster.plan.ReplicaRules;
import dev.lockstep.cluster.report.VolumeCopies.Copy;
import dev.lockstep.cluster.report.VolumeCopies.Data;
import dev.lockstep.cluster.report.VolumeStatus;
import dev.lockstep.colo.machine.Membership;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import java.util.stream.Stream;

/// Decides whether a copy of a volume may be deleted or overwritten: the other copies must have every write, every
/// snapshot and every block that it may have. It does no I/O.
///
/// Its evidence is what the replicas have just reported, and the catalog, which each pool saves. What is unknown
/// keeps the copy, so neither a restart nor the loss of etcd can permit a deletion.
///
/// @param reports the reports of the hosts that have responded, requested after the view was taken
public record DeletionRule(ClusterView view, VolumeRecord volume, Map<String, HostReport> reports) {
    /// How a copy is given up.
    public enum Disposal {
        /// The primary removes it from the members, after which nothing can be copied from it.
        DISMISS,
        /// Its host deletes it, because it is surplus.
        DELETE,
        /// Its host replaces it with an empty one, because it has failed.
        REBUILD,
        /// Its host builds a new one on another drive, because it or its drive has failed.
        REPLACE,
        /// Its host deletes it, because the host's replica is now on another drive.
        SUPERSEDE,
        /// Its host is removed from the cluster.
        ABANDON
    }

    /// What the caller has found by comparing the copy with the others.
    public enum Finding {
        NONE,
        /// Every member in sync has just been read completely, and they are equal.
        EQUAL,
        /// Its lineage shows writes that the primary lacks.
        DIVERGED
    }

    /// Why a copy is kept.
    public enum Ground {
        /// Too few other replicas are known to be in sync.
        REDUNDANCY,
        /// The other replicas may have damage that no read has met yet.
        UNCOMPARED,
        /// It may have data that the others lack.
        DATA
    }

    /// A reason to keep a copy.
    ///
    /// @param text the cause and the remedy, in which "it" is the copy or its host
    public record Objection(Ground ground, String text) {}

    /// Protects the data that a replica holds besides the volume's blocks, which is its snapshots.
    public interface Objector {
        /// Returns the [Objection#text] if the rule's evidence requires a host's copy. It does no I/O.
        Optional<String> objection(DeletionRule rule, String host, Disposal disposal);
    }

    /// Returns why a host's copy must be kept; empty if it may be given up.
    public Optional<Objection> objection(String host, Disposal disposal, Finding finding, Objector snapshots) {
        return redundancy(host, disposal)
                .or(() -> divergence(finding))
                .or(() -> snapshots.objection(this, host, disposal).flatMap(DeletionRule::data))
                .or(() -> difference().filter(_ -> mayBeRight(host, disposal)))
                .or(() -> comparison(finding).filter(_ -> needsComparison(host, disposal)))
                .or(() -> blocks(host, disposal));
    }

    /// Returns why a host may not be removed from the cluster, even with force.
    public static Optional<String> objectionToRemoval(
            ClusterView view, Map<String, HostReport> reports, String host, Objector snapshots) {
        return view.catalog().volumes().values().stream()
                .filter(volume -> volume.involves(host) || view.needs(host, volume))
                .flatMap(volume -> new DeletionRule(view, volume, reports)
                        .objection(host, Disposal.ABANDON, Finding.NONE, snapshots).stream())
                .map(Objection::text)
                .findFirst();
    }

    /// Returns why the volume may not gain a member. Without checksums, a new copy of the primary's damage would
    /// outvote the good copy, which the next scrub would overwrite.
    public Optional<Objection> objectionToCopying(Finding finding) {
        boolean unchecked = inSync().stream()
                .anyMatch(host ->
                        integrity(host).filter(it -> it.uncheckedBytes() == 0).isEmpty());
        return difference().or(() -> comparison(finding).filter(_ -> unchecked && inSync().size() > 1));
    }

    /// Whether a repair may overwrite a copy because it is outvoted. At the end of a move it may not: the new member
    /// only repeats the primary's data.
    public static boolean trustsMajority(VolumeRecord volume, Membership membership) {
        return membership.inSync().size() <= volume.replicas();
    }

    /// Returns why a recovery may not overwrite the other copies with a host's, even with force: it is incomplete,
    /// and a host that responds has a complete copy.
    public Optional<String> objectionToRecovery(Copy source, List<Copy> copies) {
        return completeRivals(source, copies)
                .filter(Copy::reachable)
                .findFirst()
                .map(it ->
                        "the copy on %s is incomplete, and would overwrite the complete one on %s; use or repair that one, or stop its host if it is beyond repair"
                                .formatted(source.host(), it.host()));
    }

    /// Returns the copies that may be complete and current, if the source of a recovery is incomplete.
    Stream<Copy> completeRivals(Copy source, List<Copy> copies) {
        boolean incomplete =
                source.data() == Data.INCONSISTENT || (source.data() == Data.DAMAGED && !source.inSyncSet());
        return copies.stream()
                .filter(it -> incomplete && it.inSyncSet() && !view.isRemoved(it.host()))
                .filter(it -> it.data() == Data.CURRENT || it.data() == Data.UNKNOWN);
    }

    /// Returns the objection while the replicas are known to differ, so that any of them may be the right one. It needs
    /// no reports.
    public Optional<Objection> difference() {
        return view.differingBytes(volume) == 0
                ? Optional.empty()
                : new ScrubReport(view, volume)
                        .note()
                        .flatMap(it -> data("the right copy of %s is unknown: %s".formatted(volume.name(), it.text())));
    }

    /// With `--replicas 1`, the operator has chosen the only replica in sync.
    private boolean mayBeRight(String host, Disposal disposal) {
        return !isNewcomer(host)
                && !(disposal == Disposal.DISMISS && volume.replicas() == 1 && !inSync().contains(host));
    }

    private boolean isNewcomer(String host) {
        return view.membership(volume)
                .filter(it -> it.newcomers().contains(host))
                .isPresent();
    }

    private Optional<HostReport.NodeReport> primary() {
        return HostReport.primary(reports.values(), view, volume);
    }

    private Set<String> inSync() {
        return primary().map(it -> it.facts().inSync()).orElse(Set.of());
    }

    private Optional<Objection> redundancy(String host, Disposal disposal) {
        if (view.membership(volume).isEmpty() && volume.origin() == null) {
            return Optional.of(new Objection(
                    Ground.REDUNDANCY,
                    "etcd has lost the membership record of the volume %s, which shows whether the host has its only current copy; see `lockstep volume recover %1$s`"
                            .formatted(volume.name())));
        }
        if (view.isCurrent() && areOthersEnough(host, disposal)) {
            return Optional.empty();
        }
        for (String other : volume.hosts()) {
            HostReport report = reports.get(other);
            if (!other.equals(host) && report != null && report.awaitsStart(volume.id())) {
                return Optional.of(new Objection(
                        Ground.REDUNDANCY,
                        "%s is starting its replicas, so its copy of the volume %s is not checked yet; try again when they have started"
                                .formatted(other, volume.name())));
            }
        }
        return Optional.of(new Objection(Ground.REDUNDANCY, lackOfCopies(host, disposal)));
    }

    private String lackOfCopies(String host, Disposal disposal) {
        return switch (disposal) {
            case SUPERSEDE ->
                "the new copy of %s is not in sync; see `lockstep volume status %1$s`".formatted(volume.name());
            case REPLACE ->
                "it may be the only current copy of %s; repair the drive, see `lockstep volume recover %1$s`, or delete the volume"
                        .formatted(volume.name());
            case DISMISS, DELETE, REBUILD, ABANDON ->
                "it may have the only current copy of the volume %s; see `lockstep volume recover %1$s`, run `lockstep cluster drain %2$s --replicas`, or delete the volume"
                        .formatted(volume.name(), host);
        };
    }

    private boolean areOthersEnough(String host, Disposal disposal) {
        long others = inSync().stream().filter(it -> !it.equals(host)).count();
        Optional<Membership> record = primary().map(it -> it.facts().membership());
        return switch (disposal) {
            case DISMISS -> others >= ReplicaRules.copiesToLeave(view, volume, host);
            case DELETE ->
                others >= ReplicaRules.copiesToLeave(view, volume, host)
                        && record.flatMap(it -> it.member(host)).isEmpty();
            case REBUILD ->
                others >= Math.min(2, volume.replicas() - 1)
                        && primary().filter(it -> !it.holdsWrites()).isPresent()
                        && record.filter(it ->
                                        others >= it.minimum() && !it.inSync().contains(host))
                                .isPresent();
            case SUPERSEDE -> inSync().contains(host);
            // The in-sync set does not shrink below the minimum, so it may name replicas that no longer exist.
            case REPLACE, ABANDON ->
                !view.needs(host, volume)
                        || view.membership(volume).stream()
                                .flatMap(it -> it.inSync().stream())
                                .anyMatch(it -> !it.equals(host)
                                        && !view.isRemoved(it)
                                        && view.isWorking(it, volume)
                                        && HostReport.runsCopy(reports, it, volume));
        };
    }

    private static Optional<Objection> divergence(Finding finding) {
        return data("it has writes that the volume lacks (split brain, as after a restore from a snapshot). Copy its image if you need them, and then delete its directory")
                .filter(_ -> finding == Finding.DIVERGED);
    }

    /// A copy in sync can still repair the others. Any other copy matters if only one remains, which its checksums
    /// can then verify, or if a copy on another drive has replaced it.
    private boolean needsComparison(String host, Disposal disposal) {
        boolean leavesOne = inSync().size() == 1
                && !isNewcomer(host)
                && inSync().stream().allMatch(it -> integrity(it).isPresent());
        return switch (disposal) {
            case DISMISS -> leavesOne || inSync().contains(host);
            case REBUILD -> leavesOne;
            case SUPERSEDE -> blocks(host, disposal).isEmpty();
            case DELETE, REPLACE, ABANDON -> false;
        };
    }

    private static Optional<Objection> comparison(Finding finding) {
        return Optional.of(new Objection(Ground.UNCOMPARED, "the replicas have not been compared yet"))
                .filter(_ -> finding != Finding.EQUAL);
    }

    /// A copy may have any block that it has not reported as lost.
    private Optional<Objection> blocks(String host, Disposal disposal) {
        boolean needed = !isNewcomer(host)
                && view.membership(volume).stream()
                        .flatMap(it -> it.inSync().stream())
                        .flatMap(other -> integrity(other).stream())
                        .anyMatch(other -> other.lostBytes() > 0
                                && integrity(host)
                                        .filter(own -> disposal != Disposal.SUPERSEDE && own.lacksAllLostIn(other))
                                        .isEmpty());
        return data("it may have the last good copy of blocks that the other replicas of %s have lost; see `lockstep volume status %1$s`"
                        .formatted(volume.name()))
                .filter(_ -> needed);
    }

    private Optional<VolumeStatus.Integrity> integrity(String host) {
        return Optional.ofNullable(reports.get(host)).flatMap(it -> it.integrity(volume));
    }

    private static Optional<Objection> data(String text) {
        return Optional.of(new Objection(Ground.DATA, text));
    }
}
