package dev.lockstep.cluster.volume.replica;

import dev.lockstep.block.filter.throttle.Limits;
import dev.lockstep.cluster.catalog.Catalog;
import dev.lockstep.cluster.catalog.CatalogEdit;
import dev.lockstep.cluster.catalog.ClusterView;
import dev.lockstep.cluster.catalog.HostRecord;
import dev.lockstep.cluster.catalog.VolumeRecord;
import dev.lockstep.cluster.catalog.VolumeSettings;
import dev.lockstep.cluster.host.Drive;
import dev.lockstep.cluster.host.HostCalls;
import dev.lockstep.cluster.host.HostReport;
import dev.lockstep.cluster.host.LocalHost;
import dev.lockstep.cluster.host.SizeRejectedException;
import dev.lockstep.cluster.plan.NodeFacts;
import dev.lockstep.cluster.plan.Reachability;
import dev.lockstep.cluster.plan.ReplicaRules;
import dev.lockstep.cluster.plan.Step;
import dev.lockstep.cluster.pool.Reserve;
import dev.lockstep.cluster.volume.scrub.Scrubber;
import dev.lockstep.colo.Side;
import dev.lockstep.colo.link.VolumeIdentity;
import dev.lockstep.colo.machine.FailoverTo;
import dev.lockstep.colo.machine.Member;
import dev.lockstep.colo.machine.Membership;
import dev.lockstep.colo.node.MemberNode;
import dev.lockstep.colo.volume.ServedVolume;
import dev.lockstep.runtime.Loop;
import java.io.IOException;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;
import java.util.Set;
import java.util.function.Supplier;
import java.util.function.UnaryOperator;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/// Brings the volume with one name to its state in the catalog, on this host: it serves the name, starts and stops the
/// replica, executes the steps of [ReplicaRules], and deletes replicas that are no longer needed.
///
/// Its private methods run on the worker's own loop.
public final class VolumeWorker {
    private static final Duration INTERVAL = Duration.ofSeconds(1);

    private static final Duration SETTLED_INTERVAL = Duration.ofSeconds(30);
    private static final Duration STEP_INTERVAL = Duration.ofMillis(10);
    private static final Logger LOG = LoggerFactory.getLogger("lockstep.cluster");

    private final String name;
    private final LocalHost host;
    private final Supplier<Set<String>> lost;
    private final ReplicaHooks hooks;
    private final StartQueue starts;
    private final LocalReplica replica;
    private final ReplicaDeletion deletion;
    private final DriveMove driveMove;
    private final MemberChanges changes;
    private final WriterFollowing following;
    private final ReaderFollowing readers;
    private final VhostExport vhost;
    private final Loop loop;

    /// Keeps the limits of an older view from replacing those of a newer one.
    private final Object limiting = new Object();

    /// The volume that is served under the name; null if there is none.
    private volatile @Nullable VolumeRecord served;

    private List<Member> attachedMembers = List.of();
    private volatile boolean idle;

    public VolumeWorker(
            String name,
            LocalHost host,
            StartQueue starts,
            Scrubber scrubber,
            Supplier<Set<String>> lost,
            ReplicaHooks hooks) {
        this.hooks = hooks;
        this.name = name;
        this.host = host;
        this.lost = lost;
        this.starts = starts;
        replica = new LocalReplica(name, host, hooks);
        deletion = new ReplicaDeletion(host, replica, hooks.objector());
        driveMove = new DriveMove(host, replica, deletion);
        changes = new MemberChanges(host, scrubber, hooks.objector());
        following = new WriterFollowing(name, host);
        readers = new ReaderFollowing(name, host);
        vhost = new VhostExport(name, host.nodes(), host.config().export());
        loop = new Loop(name, this::run);
    }

    Loop loop() {
        return loop;
    }

    void wake() {
        idle = false;
        loop.wake();
    }

    /// Looks at the volume's clients and damaged blocks, and wakes the worker if they cause work. It does not block.
    void sample(ClusterView view) {
        VolumeRecord volume = served;
        if (volume != null
                && starts.isWaiting(volume)
                && host.nodes()
                        .served(name)
                        .filter(ServedVolume::pollRefusedClients)
                        .isPresent()
                && starts.admitClient(volume)) {
            HostCalls.requestStart(host, volume);
        }
        boolean follows = volume != null && following.sample(view, volume);
        boolean surveys = volume != null && readers.sample(view, volume);
        if (replica.integrity().hasChanged()
                || follows
                || surveys
                || (volume != null && driveMove.hasWork(view, volume))) {
            wake();
        }
    }

    /// Applies the limits of the newest view to this host's clients. It does not block.
    void applyLimits() {
        synchronized (limiting) {
            Catalog catalog = host.view().catalog();
            VolumeRecord volume = catalog.volumes().get(name);
            if (volume != null) {
                VolumeSettings settings = VolumeSettings.of(catalog, volume);
                host.nodes().limit(volume.selector(), Limits.ofTotals(settings.iops(), settings.bytesPerSecond()));
            }
        }
    }

    /// Whether the replica has neither failed nor become up to date. It does not block.
    boolean isStarting() {
        return replica.failure() == null && !replica.isUpToDate();
    }

    /// Returns the reserve of the running replica. It does not block.
    Optional<Reserve> reserve() {
        return replica.reserve();
    }

    /// Whether the last run has found nothing to serve or to delete.
    boolean isIdle() {
        return idle;
    }

    /// Returns this host's report, by the volume's ID; nothing if the volume has no replica and no clients here.
    Map<String, HostReport.VolumeReport> report() {
        VolumeRecord volume = served;
        int clients = volume == null ? 0 : host.nodes().clients(name);
        if (volume == null || (clients == 0 && !volume.involves(host.name()))) {
            return Map.of();
        }
        // It is read before the node, so that a replica which has just started does not look empty.
        boolean starting = starts.contains(volume)
                && replica.failure() == null
                && host.nodes().replica(name).isEmpty();
        Exception failure = loop.failure();
        return Map.of(
                volume.id(),
                new HostReport.VolumeReport(
                        clients,
                        Optional.ofNullable(replica.failure())
                                .or(() -> host.nodes()
                                        .replica(name)
                                        .flatMap(_ -> host.pool().driveOf(volume))
                                        .flatMap(Drive::writeFault))
                                .orElse(null),
                        replica.hungStart()
                                .or(() -> Optional.ofNullable(failure).map(Loop::describe))
                                .or(() -> Optional.ofNullable(driveMove.obstacle()))
                                .or(() -> Optional.ofNullable(replica.damage()))
                                .or(replica::cloneProgress)
                                .orElse(null),
                        replica.report().orElse(null),
                        failure instanceof SizeRejectedException rejected ? rejected.sizeBytes() : 0L,
                        replica.integrity().report().orElse(null),
                        replica.statelessImage(),
                        host.nodes().isWriter(name),
                        starting,
                        driveMove.progress(volume)));
    }

    /// Whether this host serves the volume with an ID, with at least this size.
    boolean serves(String id, long minBytes) {
        VolumeRecord volume = served;
        return volume != null && volume.id().equals(id) && host.nodes().serves(name, minBytes);
    }

    private Duration run() throws IOException, InterruptedException {
        idle = false;
        ClusterView view = host.view();
        boolean member = host.isMember(view);
        VolumeRecord volume = member ? view.catalog().volumes().get(name) : null;
        VolumeRecord before = served;
        if (before != null && (volume == null || !volume.id().equals(before.id()))) {
            vhost.forget();
            replica.detach(before);
            served = null;
            attachedMembers = List.of();
        }
        Duration delay = volume == null ? Loop.UNTIL_WOKEN : serve(view, volume);
        if (member && view.isCurrent()) {
            deleteRemains(view);
        }
        idle = volume == null;
        return delay;
    }

    private Duration serve(ClusterView view, VolumeRecord volume) throws IOException, InterruptedException {
        List<Member> members = members(view, volume);
        if (!members.equals(attachedMembers) && !members.isEmpty()) {
            VolumeIdentity identity = new VolumeIdentity(
                    volume.id(),
                    history -> host.view().catalog().mayBelongTo(history.toString(), volume),
                    volume.isReadOnly());
            if (attachedMembers.isEmpty()) {
                // Without members or a replica, the volume cannot find its primary.
                host.nodes().attach(name, identity, List.of());
                hooks.keys()
                        .layer(volume)
                        .ifPresent(it -> host.nodes().served(name).orElseThrow().setLayer(it));
                hooks.beforeRoute().accept(name);
            }
            host.nodes().attach(name, identity, members);
            attachedMembers = members;
        }
        if (!attachedMembers.isEmpty()) {
            applyLimits();
            if (!volume.isReadOnly()) {
                vhost.listen();
            }
        }
        served = volume;
        if (starts.isWaiting(volume)) {
            return Loop.UNTIL_WOKEN;
        }
        if (driveMove.advance(view, volume)) {
            return STEP_INTERVAL;
        }
        long ownVersion = host.nodes()
                .replica(name)
                .flatMap(MemberNode::membership)
                .filter(it -> it.inSync().contains(host.name()))
                .map(Membership::version)
                .orElse(0L);
        if (ReplicaRules.runsReplica(view, host.name(), volume, replica.isStarted(), ownVersion)) {
            Optional<MemberNode> node = replica.keepRunning(volume, members);
            if (node.isPresent()) {
                return advance(view, volume, node.get());
            }
            if (replica.failure() != null) {
                deletion.rebuildInPlace(view, volume);
                return INTERVAL;
            }
        }
        replica.stop(volume);
        if (volume.surplus().contains(host.name())) {
            if (deletion.deleteSurplus(view, volume)) {
                amend(volume, latest -> latest.withoutSurplus(host.name()));
            }
            return INTERVAL;
        }
        return following.attractReplica(view, volume);
    }

    /// Returns the hosts that may be members. A node's own membership record decides which of them are.
    private static List<Member> members(ClusterView view, VolumeRecord volume) {
        return Stream.concat(volume.hosts().stream(), volume.surplus().stream().sorted())
                .flatMap(host -> Stream.ofNullable(view.catalog().hosts().get(host)))
                .map(HostRecord::toMember)
                .toList();
    }

    private Duration advance(ClusterView view, VolumeRecord volume, MemberNode node)
            throws IOException, InterruptedException {
        if (volume.membershipId() == null) {
            if (ReplicaRules.founds(view, host.name(), volume)) {
                found(volume, node);
            }
            return INTERVAL;
        }
        Optional<HostReport.NodeReport> report = replica.report();
        if (report.isEmpty()) {
            return INTERVAL;
        }
        NodeFacts facts = report.get().facts();
        replica.integrity().findSnapshot(view, volume, node);
        if (facts.primary()) {
            changes.recordDifference(view, volume);
        }
        // A switchover would interrupt a resync.
        boolean mayFollow = facts.primary() && report.get().resyncs().isEmpty();
        Optional<String> user = following.writer().or(readers::takeReader).filter(_ -> mayFollow);
        MemberChanges.Round round = changes.begin(view, volume, facts);
        Optional<Step> step = ReplicaRules.next(view, lost.get(), host.name(), volume, facts, user, round);
        if (step.isEmpty()) {
            if (mayFollow && readers.survey(view, volume)) {
                return STEP_INTERVAL;
            }
            return round.compare().orElse(isSettled(view, volume, facts) ? SETTLED_INTERVAL : INTERVAL);
        }
        execute(view, step.get(), node);
        return STEP_INTERVAL;
    }

    /// Whether only a change of the view, which wakes the worker, or a failure of the replica can cause work.
    private boolean isSettled(ClusterView view, VolumeRecord volume, NodeFacts facts) {
        Membership membership = facts.membership();
        return view.mode(host.name()) == HostRecord.Mode.ACTIVE
                && volume.surplus().isEmpty()
                && membership.newcomers().isEmpty()
                && facts.sizeBytes() >= volume.sizeBytes()
                && membership.inSync().contains(host.name())
                && facts.primary() == membership.primary().equals(host.name())
                && view.isOnline(membership.primary())
                && new Reachability(view).cutFrom(membership.primary()).isEmpty()
                && membership.members().size() == volume.hosts().size()
                && volume.hosts().stream().allMatch(it -> membership.member(it).isPresent());
    }

    /// Promotes the first primary of a new volume, and records the ID of its membership record.
    private void found(VolumeRecord volume, MemberNode node) throws IOException, InterruptedException {
        if (node.membership().isEmpty()) {
            Side.FailoverOutcome _ = node.failover(FailoverTo.LATEST, false);
        }
        String id = Objects.requireNonNull(node.status().health().pairId());
        amend(volume, latest -> latest.withMembershipId(id));
    }

    private void execute(ClusterView view, Step step, MemberNode node) throws IOException, InterruptedException {
        switch (step) {
            case Step.Promote() -> {
                Side.FailoverOutcome _ = node.failover(FailoverTo.LATEST, false);
            }
            case Step.Grow(long bytes) -> {
                try {
                    long _ = node.grow("", bytes);
                } catch (IOException e) {
                    throw new SizeRejectedException(bytes, e);
                }
            }
            case Step.SetAddresses(List<Member> members) -> node.setAddresses(members);
            case Step.SetMinimum(int count) -> node.setMinReplicas(count);
            case Step.AddMember(String other) -> {
                node.addMember(Objects.requireNonNull(view.catalog().hosts().get(other))
                        .toMember());
                LOG.info("{}: copying to {}", name, other);
            }
            case Step.RemoveMember(String other) -> {
                // The rules have decided on the redundancy that remains.
                node.removeMember(other, true);
                LOG.info("{}: {} is no longer a member", name, other);
            }
            case Step.Switchover(String other) -> {
                following.beforeSwitchover(other);
                node.switchover(other);
            }
        }
    }

    /// Deletes the replicas of deleted volumes with this name.
    private void deleteRemains(ClusterView view) throws IOException, InterruptedException {
        for (VolumeRecord tombstone : view.catalog().tombstones().values()) {
            if (tombstone.name().equals(name) && tombstone.involves(host.name())) {
                host.pool().delete(tombstone);
                ClusterView after = host.store().update(latest -> {
                    VolumeRecord left = latest.catalog().tombstones().get(tombstone.id());
                    return left == null
                            ? new CatalogEdit()
                            : new CatalogEdit().putTombstone(left.withoutSurplus(host.name()));
                });
                if (tombstone.membershipId() != null
                        && !after.catalog().tombstones().containsKey(tombstone.id())) {
                    host.store().deleteMembership(tombstone.membershipId());
                }
            }
        }
    }

    /// Changes a volume's record, unless the volume has been deleted.
    private void amend(VolumeRecord volume, UnaryOperator<VolumeRecord> change)
            throws IOException, InterruptedException {
        ClusterView _ = host.store().update(latest -> {
            CatalogEdit edit = new CatalogEdit();
            latest.catalog().current(volume).map(change).ifPresent(edit::put);
            return edit;
        });
    }
}
