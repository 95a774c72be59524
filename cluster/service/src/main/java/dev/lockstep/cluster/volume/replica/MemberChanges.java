package dev.lockstep.cluster.volume.replica;

import dev.lockstep.cluster.catalog.CatalogEdit;
import dev.lockstep.cluster.catalog.CatalogStore;
import dev.lockstep.cluster.catalog.ClusterView;
import dev.lockstep.cluster.catalog.VolumeRecord;
import dev.lockstep.cluster.host.HostCalls;
import dev.lockstep.cluster.host.LocalHost;
import dev.lockstep.cluster.plan.NodeFacts;
import dev.lockstep.cluster.plan.ReplicaRules;
import dev.lockstep.cluster.volume.DeletionRule;
import dev.lockstep.cluster.volume.DeletionRule.Disposal;
import dev.lockstep.cluster.volume.DeletionRule.Finding;
import dev.lockstep.cluster.volume.DeletionRule.Ground;
import dev.lockstep.cluster.volume.DeletionRule.Objection;
import dev.lockstep.cluster.volume.scrub.Scrubber;
import dev.lockstep.colo.primary.VerifyRequest;
import dev.lockstep.colo.primary.VerifyStep;
import dev.lockstep.runtime.Time;
import java.io.IOException;
import java.time.Duration;
import java.util.Optional;
import java.util.Set;
import org.jspecify.annotations.Nullable;

/// Submits a primary's changes of the members to the [DeletionRule], and compares the replicas if that requires it.
/// A comparison is not stored: a new primary begins again. Used only by the volume's worker.
final class MemberChanges {
    private static final long STEP_BYTES = 256 << 20;

    private final LocalHost host;
    private final Scrubber scrubber;
    private final DeletionRule.Objector snapshots;

    /// The comparison for the change that is waiting; null if there is none.
    private @Nullable Pass pass;

    /// @param members those in sync when it began
    private record Pass(VolumeRecord volume, Set<String> members, long endBytes, boolean differs, boolean complete) {}

    MemberChanges(LocalHost host, Scrubber scrubber, DeletionRule.Objector snapshots) {
        this.host = host;
        this.scrubber = scrubber;
        this.snapshots = snapshots;
    }

    /// The questions of one run of the worker. The hosts are asked for their reports only if there is one.
    final class Round implements ReplicaRules.Consent {
        private final ClusterView view;
        private final VolumeRecord volume;

        /// A pass outlasts only a round that has used it, so a later change cannot rely on an old one.
        private final Pass before;

        private @Nullable DeletionRule rule;
        private boolean needsComparison;

        private Round(ClusterView view, VolumeRecord volume, Pass before) {
            this.view = view;
            this.volume = volume;
            this.before = before;
        }

        private DeletionRule rule() {
            if (rule == null) {
                rule = new DeletionRule(view, volume, HostCalls.replicaReports(host, view, volume));
                pass = before;
            }
            return rule;
        }

        private Finding finding() {
            return before.complete() ? Finding.EQUAL : Finding.NONE;
        }

        @Override
        public boolean mayLeave(String member) {
            Optional<Objection> objection = rule().objection(member, Disposal.DISMISS, finding(), snapshots);
            if (member.equals(host.name())) {
                // The primary only hands its role over, and its successor compares.
                return objection.filter(it -> it.ground() != Ground.UNCOMPARED).isEmpty();
            }
            return accepts(objection);
        }

        @Override
        public boolean mayCopy() {
            return accepts(rule().objectionToCopying(finding()));
        }

        private boolean accepts(Optional<Objection> objection) {
            needsComparison |=
                    objection.filter(it -> it.ground() == Ground.UNCOMPARED).isPresent();
            return objection.isEmpty();
        }

        /// Runs one step of the comparison that a change waits for, and returns the pause after it, which leaves the
        /// drives to the clients for half of the time. It returns nothing if no change waits for one.
        Optional<Duration> compare() throws IOException, InterruptedException {
            if (!needsComparison) {
                return Optional.empty();
            }
            long began = Time.nanos();
            VerifyRequest request = VerifyRequest.scrub(before.endBytes(), STEP_BYTES);
            VerifyStep step =
                    scrubber.verify(view, volume, before.members().size() > 1 ? request : request.withoutVote());
            long end = step.verified().endBytes();
            boolean differs = before.differs() || step.differingBytes() > 0;
            boolean complete = end >= step.verified().diskBytes();
            pass = complete && differs ? null : new Pass(volume, before.members(), end, differs, complete);
            return Optional.of(complete && !differs ? Duration.ZERO : Time.since(began));
        }
    }

    Round begin(ClusterView view, VolumeRecord volume, NodeFacts node) {
        Pass last = pass;
        pass = null;
        return new Round(
                view,
                volume,
                last != null && last.volume().equals(volume) && last.members().equals(node.inSync())
                        ? last
                        : new Pass(volume, node.inSync(), 0, false, false));
    }

    /// Keeps a copy of a scrub record with differences in the catalog, which survives the loss of etcd's data.
    void recordDifference(ClusterView view, VolumeRecord volume) throws IOException, InterruptedException {
        CatalogStore.Change change = latest -> {
            String key = ClusterView.differenceKey(volume);
            boolean differs = latest.catalog().current(volume).isPresent() && latest.differingBytes(volume) > 0;
            if (differs == latest.catalog().get(key).isPresent()) {
                return new CatalogEdit();
            }
            return differs ? new CatalogEdit().put(key, latest.scrub(volume)) : new CatalogEdit().delete(key);
        };
        if (view.isCurrent() && !change.decide(view).changes().isEmpty()) {
            ClusterView _ = host.store().update(change);
        }
    }
}
