package dev.lockstep.cluster.claim;

import dev.lockstep.cluster.advice.Action;
import dev.lockstep.cluster.advice.Advice;
import dev.lockstep.cluster.advice.Note;
import dev.lockstep.cluster.call.Call;
import dev.lockstep.cluster.call.Peers;
import dev.lockstep.cluster.catalog.Catalog;
import dev.lockstep.cluster.catalog.ClaimOwner;
import dev.lockstep.cluster.report.Problem;
import dev.lockstep.cluster.report.ProblemKind;
import dev.lockstep.cluster.volume.VolumeClaim;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;

/// Finds the claims that have no working device, for the cluster's status.
public final class ClaimProblems {
    private ClaimProblems() {}

    /// Asks the holders, and returns at most one problem for each claim.
    ///
    /// @param responding the hosts that can be asked without delay
    public static List<Problem> find(Peers peers, Catalog catalog, Set<String> responding) {
        Map<String, ClaimCalls.Device[]> devices = peers.gather(
                catalog.presentHosts(it -> responding.contains(it)
                        && !VolumeClaim.heldBy(catalog, it).isEmpty()),
                ClaimCalls.DEVICES,
                Call.NOTHING);
        return VolumeClaim.all(catalog).stream()
                .flatMap(claim ->
                        Stream.ofNullable(claim.holder()).flatMap(it -> note(claim, it, devices.get(it)).stream()))
                .map(it -> Problem.of(ProblemKind.MOUNT, it))
                .toList();
    }

    private static Optional<Note> note(VolumeClaim claim, String holder, ClaimCalls.Device @Nullable [] devices) {
        String subject = claim.owner().describeHolder(claim.volume(), holder);
        boolean orchestrated = claim.owner() == ClaimOwner.ORCHESTRATOR;
        Advice renew = Advice.to(orchestrated ? Action.REPLACE_WORKLOAD : Action.REMOUNT_VOLUME)
                .onVolume(claim.volume());
        if (devices == null) {
            return Optional.of(Note.of(
                    subject
                            + (orchestrated
                                    ? ", and that host does not report its mounts; wait for it, or if it is lost, take its node out of service in the orchestrator"
                                    : ", which does not report its mounts; wait for that host, or if it is lost, mount the volume elsewhere with --force"),
                    Advice.WAIT,
                    (orchestrated ? renew.onHost(holder) : renew)
                            .withForce(true)
                            .withLoss(true)));
        }
        Optional<ClaimCalls.Device> device =
                Stream.of(devices).filter(it -> it.claim().equals(claim.id())).findFirst();
        if (device.isEmpty()) {
            String remedy = orchestrated
                    ? "unless its pod or task is starting or ending, see the orchestrator's events, and replace it"
                    : "mount it, or release it with `lockstep volume unmap %s`".formatted(claim.volume());
            return Optional.of(renew.onHost(holder)
                    .note(subject + ", but is not mapped there; " + remedy)
                    .asNotice());
        }
        String remedy = orchestrated
                ? "delete all pods or tasks that use it, and their replacements get a new mount"
                : "unmount it, and mount it again";
        return device.map(ClaimCalls.Device::failure)
                .map(it -> renew.onHost(holder)
                        .note("%s, and its file system or its device has failed: %s; %s"
                                .formatted(subject, it, remedy)));
    }
}
