package dev.lockstep.repagent.hub;

import dev.lockstep.block.journal.Damage;
import dev.lockstep.block.journal.Segment;
import dev.lockstep.block.journal.StartPoint;
import dev.lockstep.repagent.Message;
import dev.lockstep.repagent.hub.admission.ReplicationProgress;
import dev.lockstep.repagent.hub.storage.Epoch;
import dev.lockstep.repagent.hub.storage.Journal;
import dev.lockstep.repagent.hub.storage.MachineDisks;
import dev.lockstep.repagent.hub.storage.MachineRecord;
import dev.lockstep.repagent.hub.storage.MachineRecord.Volume;
import dev.lockstep.repagent.hub.storage.PointCatalog;
import dev.lockstep.repagent.hub.storage.RecoveryPointSelector;
import dev.lockstep.repagent.hub.storage.ReplicaImage;
import java.time.Duration;
import java.time.Instant;
import java.util.List;
import java.util.function.UnaryOperator;
import org.jspecify.annotations.Nullable;

/// The status of a machine. The component names are the keys of `hub-status` and part of the metric names.
///
/// @param state the state of the machine, such as `protected`
/// @param sentence the meaning of the state
/// @param advice the recommended action
/// @param error why replication is paused, what is damaged, or what the agent cannot read; otherwise null
/// @param connected whether the agent is connected
/// @param agentsAwaitingConsent the number of agents that wait for `hub accept`
/// @param lagSeconds the age of the newest recovery point, or null if there is none
/// @param waitingBytes the size of the agent's send queue
/// @param staleBytes the amount still to be copied
/// @param oldest the time of the oldest recovery point, or null
/// @param newest the time of the newest recovery point, or null
/// @param moments the number of recovery points
/// @param journalBytes the size of the journal
/// @param pointsDeletedEarly the number of recovery points deleted for lack of space
/// @param keptPoints the number of recovery points that are kept from before a comparison or a failback
/// @param damagedFiles the number of files with known damage
/// @param uncheckedBytes the size of the image ranges whose checksums are still being computed
/// @param maxLagSeconds the greatest lag at which the machine is protected
/// @param volumes the volumes of the newest recovery point, or of the one that the machine was recovered at
/// @param addedVolumes the names of the agent's volumes that this recovery point does not cover
/// @param removedVolumes the names of the volumes that are no longer replicated
record MachineStatus(
        String name,
        String state,
        String sentence,
        String advice,
        @Nullable String error,
        boolean connected,
        int agentsAwaitingConsent,
        @Nullable Long lagSeconds,
        long waitingBytes,
        long staleBytes,
        @Nullable String oldest,
        @Nullable String newest,
        int moments,
        long journalBytes,
        long pointsDeletedEarly,
        int keptPoints,
        int damagedFiles,
        long uncheckedBytes,
        long maxLagSeconds,
        List<Volume> volumes,
        List<String> addedVolumes,
        List<String> removedVolumes) {

    /// Returns the current status of an open machine.
    ///
    /// @param failbackBytes the amount that a running failback still has to copy, or null
    /// @param agentAdvice the choices for agents that wait for consent, or empty
    static MachineStatus of(
            String name,
            MachineDisks disks,
            ProtectionState state,
            ReplicationProgress progress,
            @Nullable Long failbackBytes,
            int waitingAgents,
            String agentAdvice) {
        Journal journal = disks.replica().journal();
        List<StartPoint> points = journal.points();
        Message.Point last = progress.last();
        PointCatalog catalog = disks.points();
        UnaryOperator<Instant> listing = catalog.listing();
        Duration lag = catalog.lag();
        List<Volume> covered = catalog.currentVolumes();

        List<Damage> damage = disks.damage();
        String problem = progress.problem();
        String sentence = state.sentence();
        String advice = agentAdvice.isEmpty() ? state.advice(name) : agentAdvice;
        if (state == ProtectionState.BEHIND && progress.isConnected()) {
            sentence = "has no recovery point from the last %d s, but its older ones can be restored"
                    .formatted(progress.maxLag().toSeconds());
            advice = "check that the link and the hub's disk keep up with the guest's writes; " + advice;
        }
        String keptAdvice = disks.kept().advice();
        if (!keptAdvice.isEmpty() && agentAdvice.isEmpty() && disks.record().recovered() == null) {
            advice = (state == ProtectionState.PROTECTED ? "" : advice + "; ") + keptAdvice;
        }
        if (waitingAgents > 0 && !progress.isConnected()) {
            sentence = "has an agent that waits for your consent. Until then, nothing is copied or deleted";
        }
        if (state == ProtectionState.EMPTY && journal.hasLostAllPoints()) {
            advice += "; if the source host is lost, use the last data received, which may be inconsistent: "
                    + "lockstep hub failover %s --force".formatted(name);
        }
        MachineRecord.Recovered recovery = disks.record().recovered();
        if (recovery != null && Epoch.of(disks.epochs(), recovery.segment()).segment() == 0) {
            advice += "; an earlier release stored this recovery point without sizes, so a failback zeroes the part by "
                    + "which a disk has grown since. Copy such a disk first";
        }
        if (recovery != null
                && catalog.segments().stream()
                        .filter(each -> each.span().first() == recovery.segment())
                        .map(Segment::start)
                        .anyMatch(start -> start != null && start.name().equals(PointCatalog.UNVERIFIED))) {
            advice += "; check the guest's file systems, because the unverified recovery point may be inconsistent";
        }
        String driveError = progress.driveError();
        if (driveError != null && disks.record().recovered() == null) {
            problem = driveError + (problem == null ? "" : "; " + problem);
            sentence = "has had no recovery point since an error of the hub's drive";
            advice = "check the hub's drive, and restart the hub if the error persists"
                    + (agentAdvice.isEmpty() ? "" : "; " + agentAdvice);
        }
        if (!damage.isEmpty()) {
            problem = (problem == null ? "" : problem + "; ") + damage.getLast().message();
            sentence = state == ProtectionState.PROTECTED
                    ? "is being replicated, but some of its files are damaged"
                    : sentence;
            advice = (state == ProtectionState.PROTECTED ? "" : advice + "; ")
                    + "check the hub's storage, and list all damage with: lockstep hub verify " + name;
        }
        return new MachineStatus(
                name,
                state.label(),
                sentence,
                advice,
                problem,
                progress.isConnected() && !progress.isStranded(),
                waitingAgents,
                lag == null ? null : Math.max(0, lag.toSeconds()),
                last == null ? 0 : last.waitingBytes(),
                failbackBytes != null ? failbackBytes : last == null ? 0 : last.staleBytes(),
                points.isEmpty()
                        ? null
                        : RecoveryPointSelector.exactTime(
                                listing.apply(points.getFirst().time())),
                points.isEmpty()
                        ? null
                        : RecoveryPointSelector.exactTime(catalog.validUntil(
                                listing.apply(points.getLast().time()))),
                points.size(),
                journal.bytes(),
                progress.deletions().points(),
                disks.kept().count(),
                damage.size(),
                disks.replica().images().stream()
                        .mapToLong(ReplicaImage::uncheckedBytes)
                        .sum(),
                progress.maxLag().toSeconds(),
                covered,
                uncovered(disks, covered, false),
                uncovered(disks, covered, true));
    }

    private static List<String> uncovered(MachineDisks disks, List<Volume> covered, boolean isRemoved) {
        List<String> all = disks.record().volumes().stream().map(Volume::name).toList();
        return all.stream()
                .filter(name -> covered.stream().map(Volume::name).noneMatch(name::equals))
                .filter(name -> disks.isRemoved(all.indexOf(name)) == isRemoved && !disks.isForgotten(name))
                .toList();
    }

    /// Returns the status of a machine that could not be opened.
    static MachineStatus failed(String name, String error) {
        return new MachineStatus(
                name,
                ProtectionState.FAILED.label(),
                ProtectionState.FAILED.sentence(),
                ProtectionState.FAILED.advice(name),
                error,
                false,
                0,
                null,
                0,
                0,
                null,
                null,
                0,
                0,
                0,
                0,
                0,
                0,
                0,
                List.of(),
                List.of(),
                List.of());
    }
}
