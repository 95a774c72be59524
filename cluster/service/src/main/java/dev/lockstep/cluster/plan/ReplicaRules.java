package dev.lockstep.cluster.plan;

import dev.lockstep.cluster.catalog.ClusterView;
import dev.lockstep.cluster.catalog.HostRecord;
import dev.lockstep.cluster.catalog.Presence;
import dev.lockstep.cluster.catalog.ReplicaDrive;
import dev.lockstep.cluster.catalog.VolumeRecord;
import dev.lockstep.cluster.catalog.VolumeSettings;
import dev.lockstep.cluster.plan.Reachability.Cost;
import dev.lockstep.colo.machine.Member;
import dev.lockstep.colo.machine.Membership;
import java.util.Comparator;
import java.util.List;
import java.util.Objects;
import java.util.Optional;
import java.util.Set;
import java.util.function.Predicate;
import java.util.stream.Stream;

/// Decides what one host does to bring a volume to the state in the catalog.
public final class ReplicaRules {
    private ReplicaRules() {}

    /// The decisions of the deletion rule on a change of the members.
    public interface Consent {
        /// Whether a member that has been replaced may be removed.
        boolean mayLeave(String member);

        /// Whether a member may be added.
        boolean mayCopy();
    }

    /// Whether a host should run its replica. A surplus replica runs until it is known not to be a member.
    ///
    /// @param running whether it runs now. A restored etcd may have a record from before it became a member
    /// @param ownVersion the version of the running replica's own record, if that has it in sync; otherwise 0
    public static boolean runsReplica(
            ClusterView view, String self, VolumeRecord volume, boolean running, long ownVersion) {
        return volume.hosts().contains(self)
                || (volume.surplus().contains(self)
                        && view.membership(volume)
                                .map(it -> it.member(self).isPresent()
                                        || (running && !view.isCurrent())
                                        || ownVersion > it.version()
                                        || mayBeOutdated(view, volume, it))
                                .orElse(true));
    }

    /// Whether a record names a member that has deleted its replica since, as one from a restored etcd can.
    private static boolean mayBeOutdated(ClusterView view, VolumeRecord volume, Membership record) {
        return record.members().stream().anyMatch(it -> !volume.involves(it.name()) && !view.isRemoved(it.name()));
    }

    /// Whether a host should become the first primary of a new volume. A complete volume is never founded again, even
    /// if all its replicas are lost, because it would come back empty.
    public static boolean founds(ClusterView view, String self, VolumeRecord volume) {
        return view.isCurrent()
                && volume.origin() != null
                && volume.membershipId() == null
                && volume.hosts().indexOf(self) == 0;
    }

    /// Returns the next step for a host's running replica. There is none unless the view is current.
    ///
    /// @param lost the hosts that have been offline, isolated or without a pool for `replace-after`
    /// @param writer the host that the primary role should follow: one that keeps writing, or else a lone reader
    public static Optional<Step> next(
            ClusterView view,
            Set<String> lost,
            String self,
            VolumeRecord volume,
            NodeFacts node,
            Optional<String> writer,
            Consent consent) {
        int minimum = explicitMinimum(view, volume, node.membership());
        if (view.isCurrent() && node.primary() && minimum != node.membership().minReplicas()) {
            return Optional.of(new Step.SetMinimum(minimum));
        }
        if (!view.isCurrent() || volume.origin() != null) {
            return Optional.empty();
        }
        if (!node.primary()) {
            return isHeir(view, lost, self, volume, node.membership())
                    ? Optional.of(new Step.Promote())
                    : Optional.empty();
        }
        List<Member> renumbered = renumbered(view, node.membership());
        if (!renumbered.isEmpty()) {
            return Optional.of(new Step.SetAddresses(renumbered));
        }
        if (node.sizeBytes() < volume.sizeBytes()) {
            return Optional.of(new Step.Grow(volume.sizeBytes()));
        }
        return removal(view, self, volume, node, consent)
                .or(() -> switchover(view, self, volume, node, writer, consent))
                .or(() -> addition(view, volume, node.membership()).filter(_ -> consent.mayCopy()))
                .or(() -> writer.filter(host -> mayFollow(view, self, host, volume, node))
                        .map(Step.Switchover::new));
    }

    /// Returns the members whose hosts have other addresses than the record, with the new ones.
    private static List<Member> renumbered(ClusterView view, Membership membership) {
        return membership.members().stream()
                .flatMap(it -> Stream.ofNullable(view.catalog().hosts().get(it.name())))
                .map(HostRecord::toMember)
                .filter(it ->
                        !view.isRemoved(it.name()) && !membership.members().contains(it))
                .toList();
    }

    /// Returns the minimum that the membership record should have; 0 for the default.
    ///
    /// The default counts only the members that have been in sync, so a volume that waits for its third replica
    /// would acknowledge writes with one copy. The minimum rises only while two replicas are in sync.
    public static int explicitMinimum(ClusterView view, VolumeRecord volume, Membership membership) {
        List<String> established = membership.members().stream()
                .map(Member::name)
                .filter(it -> !membership.newcomers().contains(it) && !view.isRemoved(it))
                .toList();
        boolean awaitsThird = volume.replicas() > 2
                && established.size() == 2
                && (volume.origin() == null || volume.hosts().size() == 2)
                && view.catalog().storageHosts().size() > 2;
        return switch (membership.minReplicas()) {
            case 0 -> awaitsThird && membership.inSync().containsAll(established) ? 2 : 0;
            case 2 -> awaitsThird ? 2 : 0;
            default -> membership.minReplicas();
        };
    }

    /// Members elect a primary only while enough of them are running to accept writes. If too many stay lost,
    /// a survivor must take the role, because only a primary can rebuild the others.
    private static boolean isHeir(
            ClusterView view, Set<String> lost, String self, VolumeRecord volume, Membership membership) {
        // A volume without its third replica does not wait, because only a primary can add a host that returns.
        boolean needsAll = membership.minReplicas()
                == membership.members().size() - membership.newcomers().size();
        Predicate<String> gone = host -> lost.contains(host)
                || view.isRemoved(host)
                || (needsAll && !view.isOnline(host))
                || (view.hasDriveFault(host, volume)
                        && Objects.requireNonNull(view.online().get(host))
                                .failedVolumes()
                                .contains(volume.id()));
        return membership.inSync().contains(self)
                && (gone.test(membership.primary()) || membership.primary().equals(self))
                && membership.members().stream()
                                .map(Member::name)
                                .filter(gone.negate())
                                .count()
                        < membership.minimum()
                && !new Reachability(view).isIsolated(self);
    }

    private static Optional<Step> removal(
            ClusterView view, String self, VolumeRecord volume, NodeFacts node, Consent consent) {
        return node.membership().members().stream()
                .map(Member::name)
                .filter(host -> !host.equals(self) && isDispensable(view, host, volume, node, consent))
                .findFirst()
                .map(Step.RemoveMember::new);
    }

    /// An outdated member stays until it has been replaced, because it counts for the minimum number of replicas.
    private static boolean isDispensable(
            ClusterView view, String host, VolumeRecord volume, NodeFacts node, Consent consent) {
        Membership membership = node.membership();
        if (volume.hosts().contains(host)) {
            return false;
        }
        long others = node.inSync().stream().filter(it -> !it.equals(host)).count();
        if (view.isRemoved(host) || membership.newcomers().contains(host)) {
            return true;
        }
        // An outdated member that is in the way of a new one keeps its files.
        return others >= copiesToLeave(view, volume, host)
                ? consent.mayLeave(host)
                : !node.inSync().contains(host) && membership.members().size() > Membership.MEMBERS_MAX;
    }

    /// Returns how many other replicas must be in sync before a host's copy is given up. A move that an operator has
    /// requested waits for its new replica, but not for an older one that is out of sync, as long as writes
    /// continue.
    public static int copiesToLeave(ClusterView view, VolumeRecord volume, String host) {
        Membership record = view.membership(volume).orElse(null);
        boolean isRequested = view.isVacated(host)
                || ReplicaDrive.mustLeave(view.catalog(), host, volume)
                || VolumeSettings.of(view.catalog(), volume).movedFrom().contains(host);
        if (record == null || !isRequested) {
            return volume.replicas();
        }
        // The last hosts are the new ones, one for each member that leaves.
        long leaving = record.members().stream()
                .filter(it -> !volume.hosts().contains(it.name()))
                .count();
        long away = volume.hosts().stream()
                .limit(Math.max(0, volume.hosts().size() - Math.max(1, leaving)))
                .filter(it ->
                        record.member(it).isPresent() && !record.newcomers().contains(it))
                .filter(it -> !record.inSync().contains(it))
                .count();
        return Math.max(VolumeRecord.minimumReplicas(volume.replicas()), volume.replicas() - (int) away);
    }

    /// Moves the role to the member with the lowest [Reachability.Cost], if this one leaves or has a higher cost.
    private static Optional<Step> switchover(
            ClusterView view,
            String self,
            VolumeRecord volume,
            NodeFacts node,
            Optional<String> writer,
            Consent consent) {
        boolean leaving = isDispensable(view, self, volume, node, consent);
        if (!leaving && view.mode(self) == HostRecord.Mode.ACTIVE && Reachability.isIntact(view)) {
            return Optional.empty();
        }
        Reachability links = new Reachability(view);
        Cost own = links.costAsPrimary(self, volume);
        return volume.hosts().stream()
                .filter(host -> !host.equals(self) && node.inSync().contains(host))
                .filter(host -> leaving || Cost.ORDER.compare(links.costAsSuccessor(host, volume), own) < 0)
                .max(Comparator.<String, Cost>comparing(
                                host -> links.costAsSuccessor(host, volume), Cost.ORDER.reversed())
                        .thenComparing(node.membership().writers()::contains)
                        .thenComparing(host -> writer.equals(Optional.of(host)))
                        .thenComparingLong(host -> Placement.scatter(host, volume)))
                .map(Step.Switchover::new);
    }

    /// Whether the role may move to the writer. Its cost must not be higher, so that [#switchover] does not move the
    /// role back. Where replicas differ, a switchover would change what clients read.
    private static boolean mayFollow(
            ClusterView view, String self, String writer, VolumeRecord volume, NodeFacts node) {
        Presence presence = view.online().get(writer);
        if (writer.equals(self)
                || !volume.hosts().contains(writer)
                || !node.inSync().contains(writer)
                || view.mode(writer) != HostRecord.Mode.ACTIVE
                || !view.isWorking(writer, volume)
                || presence == null
                || presence.freeBytes() == 0
                || ReplicaDrive.of(view.catalog(), writer, volume)
                        .flatMap(view::driveReport)
                        .filter(it -> it.freeBytes() == 0)
                        .isPresent()
                || view.differingBytes(volume) > 0) {
            return false;
        }
        Reachability links = new Reachability(view);
        return Cost.ORDER.compare(links.costAsSuccessor(writer, volume), links.costAsPrimary(self, volume)) <= 0;
    }

    private static Optional<Step> addition(ClusterView view, VolumeRecord volume, Membership membership) {
        return volume.hosts().stream()
                .filter(host -> membership.member(host).isEmpty() && !view.isRemoved(host))
                .filter(_ -> membership.members().size() <= Membership.MEMBERS_MAX)
                .findFirst()
                .map(Step.AddMember::new);
    }
}
