package dev.lockstep.cluster.volume.replica;

import dev.lockstep.cluster.call.Call;
import dev.lockstep.cluster.catalog.ClusterView;
import dev.lockstep.cluster.catalog.VolumeRecord;
import dev.lockstep.cluster.event.ClusterEvent;
import dev.lockstep.cluster.host.Drive;
import dev.lockstep.cluster.host.DriveChoice;
import dev.lockstep.cluster.host.HostCalls;
import dev.lockstep.cluster.host.HostReport;
import dev.lockstep.cluster.host.LocalHost;
import dev.lockstep.cluster.host.ReplicaSpace;
import dev.lockstep.cluster.plan.RebuildRules;
import dev.lockstep.cluster.plan.ReplicaRules;
import dev.lockstep.cluster.pool.Pool;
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
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/// Deletes this host's surplus, failed or superseded copy of a volume, if the [DeletionRule] allows that.
/// Used only by the volume's worker.
public final class ReplicaDeletion {
    private static final Call<ReplicaSpace.Query, Lineage> LINEAGE = Call.internal(
            "x-host-lineage", "Returns the history of this host's replica.", ReplicaSpace.Query.class, Lineage.class);
    private static final Logger LOG = LoggerFactory.getLogger("lockstep.cluster");

    private final LocalHost host;
    private final LocalReplica replica;
    private final DeletionRule.Objector snapshots;
    private int rebuilds;

    /// How far the primary has verified the other replicas for the rebuild that is waiting.
    private long verifiedBytes;

    private boolean verified;

    ReplicaDeletion(LocalHost host, LocalReplica replica, DeletionRule.Objector snapshots) {
        this.host = host;
        this.replica = replica;
        this.snapshots = snapshots;
    }

    /// Returns the command that reports the [Lineage] of this host's replica.
    public static Command<?> command(LocalHost host) {
        return LINEAGE.serve(query -> {
            VolumeRecord volume = host.view().volume(query.name());
            return host.pool()
                    .requireDrive(volume)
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
        List<Drive> searched = host.pool().drivesToSearch(volume);
        List<Drive> holders = holders(volume, searched);
        if (!holders.isEmpty()
                || host.pool()
                        .driveOf(volume)
                        .filter(it -> !searched.contains(it))
                        .isPresent()) {
            if (view.membership(volume)
                            .filter(it -> it.inSync().size() >= ReplicaRules.copiesToLeave(view, volume, host.name()))
                            .isEmpty()
                    || !isPermitted(view, volume, Disposal.DELETE, holders)) {
                return false;
            }
            LOG.info(
                    "{}: deleting the surplus replica; {} have its data",
                    volume.name(),
                    String.join(", ", volume.hosts()));
        }
        for (Drive drive : searched) {
            drive.delete(volume);
        }
        return true;
    }

    private static List<Drive> holders(VolumeRecord volume, List<Drive> drives)
            throws IOException, InterruptedException {
        List<Drive> holders = new ArrayList<>();
        for (Drive drive : drives) {
            if (drive.find(volume).isPresent()) {
                holders.add(drive);
            }
        }
        return holders;
    }

    /// Deletes the copies on drives that the replica has left, or returns why one is kept.
    Optional<Ground> deleteOldCopies(ClusterView view, VolumeRecord volume, List<Drive> drives)
            throws IOException, InterruptedException {
        for (Drive drive : drives) {
            Optional<Ground> ground = drive.find(volume).isEmpty()
                    ? Optional.empty()
                    : examine(view, volume, Disposal.SUPERSEDE, List.of(drive));
            if (ground.isPresent()) {
                return ground;
            }
            drive.delete(volume);
        }
        return Optional.empty();
    }

    boolean isRebuildDue(ClusterView view, VolumeRecord volume) {
        return RebuildRules.isDue(view, host.name(), volume, replica.failingFor(), rebuilds)
                && new DriveChoice(host).staysOnHost(view, volume);
    }

    /// Lengthens the delay before the next rebuild.
    void countRebuild() {
        rebuilds++;
    }

    /// Deletes the failed replica when [RebuildRules] calls for that. The worker then creates an empty one, which the
    /// primary resynchronises. On a full pool that would cure nothing.
    void rebuildInPlace(ClusterView view, VolumeRecord volume) throws IOException, InterruptedException {
        Drive drive = host.pool().driveOf(volume).orElse(null);
        if (drive == null
                || !drive.isUsable()
                || drive.roundedFreeBytes() == 0
                || !isRebuildDue(view, volume)
                || drive.find(volume).isEmpty()) {
            forgetVerification();
            return;
        }
        if (!isPermitted(view, volume, Disposal.REBUILD, List.of(drive))) {
            return;
        }
        forgetVerification();
        LOG.warn("{}: rebuilding the failed replica on this host, because no other host can take it", volume.name());
        host.record(ClusterEvent.of("rebuild", "rebuilding the failed replica on %s in place".formatted(host.name()))
                .onVolume(volume.name()));
        replica.stop(volume);
        drive.delete(volume);
        countRebuild();
    }

    void forgetVerification() {
        verifiedBytes = 0;
        verified = false;
    }

    /// Runs one step on the primary. The damage that it finds reaches the rule in the next reports.
    private void continueVerification(ClusterView view, VolumeRecord volume) throws IOException, InterruptedException {
        String primary = view.membership(volume).orElseThrow().primary();
        VolumeCalls.Compared step = host.peers()
                .call(primary, VerifyCommands.CHECK, new VerifyCommands.Check(volume.selector(), verifiedBytes));
        verifiedBytes = step.endBytes();
        verified = step.endBytes() >= step.diskBytes();
    }

    private boolean isPermitted(ClusterView view, VolumeRecord volume, Disposal disposal, List<Drive> holders)
            throws IOException, InterruptedException {
        return examine(view, volume, disposal, holders).isEmpty();
    }

    /// Returns why a copy is kept, and continues the verification if that is the reason.
    ///
    /// @throws IOException if the replica may have data that the others lack, so that the status reports that
    private Optional<Ground> examine(ClusterView view, VolumeRecord volume, Disposal disposal, List<Drive> holders)
            throws IOException, InterruptedException {
        Optional<Objection> objection = objection(view, volume, disposal, holders);
        if (objection.isPresent() && objection.get().ground() == Ground.DATA) {
            Optional<Pool.Replica> kept =
                    holders.isEmpty() ? Optional.empty() : holders.getFirst().find(volume);
            throw new IOException("the %s replica %s is kept, because %s"
                    .formatted(
                            disposal == Disposal.REBUILD ? "failed" : "surplus",
                            kept.map(it -> it.image().toString()).orElse(volume.name()),
                            objection.get().text()));
        }
        if (objection.isPresent() && objection.get().ground() == Ground.UNCOMPARED) {
            continueVerification(view, volume);
        }
        return objection.map(Objection::ground);
    }

    /// Applies the rule to new reports.
    ///
    /// @param holders the drives whose copies would be deleted
    Optional<Objection> objection(ClusterView view, VolumeRecord volume, Disposal disposal, List<Drive> holders)
            throws IOException, InterruptedException {
        Map<String, HostReport> reports = HostCalls.replicaReports(host, view, volume);
        Finding finding = verified ? Finding.EQUAL : Finding.NONE;
        for (Drive drive : holders) {
            if (hasDiverged(drive, volume, HostReport.primary(reports.values(), view, volume))) {
                finding = Finding.DIVERGED;
            }
        }
        ClusterView latest = host.store().refresh();
        if (!volume.equals(latest.catalog().volumes().get(volume.name()))
                || !latest.membership(volume).equals(view.membership(volume))) {
            return Optional.of(new Objection(Ground.REDUNDANCY, "the members of the volume are changing"));
        }
        return new DeletionRule(latest, volume, reports).objection(host.name(), disposal, finding, snapshots);
    }

    private boolean hasDiverged(Drive drive, VolumeRecord volume, Optional<HostReport.NodeReport> primary)
            throws IOException, InterruptedException {
        Optional<Lineage> own = drive.lineage(volume).filter(it -> it.stamp() != 0);
        if (own.isEmpty() || primary.isEmpty()) {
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
