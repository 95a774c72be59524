package dev.lockstep.cluster.volume.replica;

import dev.lockstep.cluster.call.Call;
import dev.lockstep.cluster.catalog.ClusterView;
import dev.lockstep.cluster.catalog.VolumeRecord;
import dev.lockstep.cluster.event.ClusterEvent;
import dev.lockstep.cluster.host.HostCalls;
import dev.lockstep.cluster.host.HostReport;
import dev.lockstep.cluster.host.LocalHost;
import dev.lockstep.cluster.host.ReplicaSpace;
import dev.lockstep.cluster.plan.RebuildRules;
import dev.lockstep.cluster.volume.DeletionRule;
import dev.lockstep.cluster.volume.DeletionRule.Disposal;
import dev.lockstep.cluster.volume.DeletionRule.Finding;
import dev.lockstep.cluster.volume.DeletionRule.Ground;
import dev.lockstep.cluster.volume.DeletionRule.Objection;
import dev.lockstep.cluster.volume.VolumeCalls;
import dev.lockstep.cluster.volume.scrub.VerifyCommands;
import dev.lockstep.colo.machine.Lineage;
import dev.lockstep.control.command.Command;
import java.io.IOException;
import java.util.Map;
import java.util.Optional;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/// Deletes this host's surplus or failed replica of a volume, if the [DeletionRule] allows that. Used only by the
/// volume's worker.
///
/// @hidden
public final class ReplicaDeletion {
    private static final Call<ReplicaSpace.Query, Lineage> LINEAGE = Call.internal(
            "x-host-lineage", "Returns the history of this host's replica.", ReplicaSpace.Query.class, Lineage.class);
    private static final Logger LOG = LoggerFactory.getLogger("lockstep.cluster");

    private final LocalHost host;
    private final LocalReplica replica;
    private int rebuilds;

    /// How far the primary has verified the other replicas for the rebuild that is waiting.
    private long verifiedBytes;

    private boolean verified;

    ReplicaDeletion(LocalHost host, LocalReplica replica) {
        this.host = host;
        this.replica = replica;
    }

    /// Returns the command that reports the [Lineage] of this host's replica.
    public static Command<?> command(LocalHost host) {
        return LINEAGE.serve(query -> {
            VolumeRecord volume = host.view().volume(query.name());
            return host.pool()
                    .lineage(volume)
                    .filter(_ -> volume.id().equals(query.id()))
                    .orElseThrow(() -> new IOException("this host has no complete replica of that volume"));
        });
    }

    /// Deletes the stopped surplus replica, and returns whether it is gone.
    boolean deleteSurplus(ClusterView view, VolumeRecord volume) throws IOException, InterruptedException {
        if (!view.isCurrent()) {
            return false;
        }
        if (host.pool().find(volume).isPresent()) {
            if (view.membership(volume)
                            .filter(it -> it.inSync().size() >= volume.replicas())
                            .isEmpty()
                    || !isPermitted(view, volume, Disposal.DELETE)) {
                return false;
            }
            LOG.info(
                    "{}: deleting the surplus replica; {} have its data",
                    volume.name(),
                    String.join(", ", volume.hosts()));
        }
        host.pool().delete(volume);
        return true;
    }

    /// Deletes the failed replica when [RebuildRules] calls for that. The worker then creates an empty one, which the
    /// primary resynchronises. On a full pool that would cure nothing.
    void rebuildInPlace(ClusterView view, VolumeRecord volume) throws IOException, InterruptedException {
        if (host.pool().fault() != null
                || host.pool().roundedFreeBytes() == 0
                || !RebuildRules.isDue(view, host.name(), volume, replica.failingFor(), rebuilds)
                || host.pool().find(volume).isEmpty()) {
            forgetVerification();
            return;
        }
        if (!isPermitted(view, volume, Disposal.REBUILD)) {
            return;
        }
        forgetVerification();
        LOG.warn("{}: rebuilding the failed replica on this host, because no other host can take it", volume.name());
        host.record(ClusterEvent.of("rebuild", "rebuilding the failed replica on %s in place".formatted(host.name()))
                .onVolume(volume.name()));
        replica.stop(volume);
        host.pool().delete(volume);
        rebuilds++;
    }

    private void forgetVerification() {
        verifiedBytes = 0;
        verified = false;
    }

    /// Runs one step on the primary. The damage that it finds reaches the rule in the next reports.
    private void continueVerification(VolumeRecord volume, String primary) throws IOException, InterruptedException {
        VolumeCalls.Compared step = host.peers()
                .call(primary, VerifyCommands.CHECK, new VerifyCommands.Check(volume.selector(), verifiedBytes));
        verifiedBytes = step.endBytes();
        verified = step.endBytes() >= step.diskBytes();
    }

    /// @throws IOException if the replica may have data that the others lack, so that the status reports that
    private boolean isPermitted(ClusterView view, VolumeRecord volume, Disposal disposal)
            throws IOException, InterruptedException {
        Map<String, HostReport> reports = HostCalls.replicaReports(host, view, volume);
        Finding finding = hasDiverged(volume, HostReport.primary(reports.values(), view, volume))
                ? Finding.DIVERGED
                : verified ? Finding.EQUAL : Finding.NONE;
        ClusterView latest = host.store().refresh();
        if (!volume.equals(latest.catalog().volumes().get(volume.name()))
                || !latest.membership(volume).equals(view.membership(volume))) {
            return false;
        }
        Optional<Objection> objection =
                new DeletionRule(latest, volume, reports).objection(host.name(), disposal, finding);
        if (objection.isPresent() && objection.get().ground() == Ground.DATA) {
            throw new IOException("the %s replica %s is kept, because %s"
                    .formatted(
                            disposal == Disposal.DELETE ? "surplus" : "failed",
                            host.pool()
                                    .find(volume)
                                    .map(it -> it.image().toString())
                                    .orElse(volume.name()),
                            objection.get().text()));
        }
        if (objection.isPresent() && objection.get().ground() == Ground.UNCOMPARED) {
            continueVerification(volume, latest.membership(volume).orElseThrow().primary());
        }
        return objection.isEmpty();
    }

    private boolean hasDiverged(VolumeRecord volume, Optional<HostReport.NodeReport> primary)
            throws IOException, InterruptedException {
        Optional<Lineage> own = host.pool().lineage(volume).filter(it -> it.stamp() != 0);
        // A primary of release 0.2.0-beta3 reports neither its copy nor its lineage.
        if (own.isEmpty() || primary.isEmpty() || primary.get().copy() == null) {
            return false;
        }
        Lineage theirs = host.peers()
                .call(
                        primary.get().facts().membership().primary(),
                        LINEAGE,
                        new ReplicaSpace.Query(volume.name(), volume.id()));
        return theirs.lacksWritesOf(own.get());
    }
}
