package dev.lockstep.cluster.claim;

import dev.lockstep.cluster.Problem;
import dev.lockstep.cluster.ProblemKind;
import dev.lockstep.cluster.advice.Action;
import dev.lockstep.cluster.advice.Advice;
import dev.lockstep.cluster.advice.Note;
import dev.lockstep.cluster.call.Call;
import dev.lockstep.cluster.call.Peers;
import dev.lockstep.cluster.catalog.Catalog;
import dev.lockstep.cluster.catalog.VolumeClaim;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;

/// Finds the claims that have no working device, for the cluster's status.
///
/// @hidden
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
        Advice remount = Advice.to(Action.REMOUNT_VOLUME).onVolume(claim.volume());
        String subject = "the volume %s is held by %s".formatted(claim.volume(), holder);
        if (devices == null) {
            return Optional.of(Note.of(
                    subject
                            + ", which does not report its mounts; wait for that host, or if it is lost, mount the volume elsewhere with --force",
                    Advice.WAIT,
                    remount.withForce(true).withLoss(true)));
        }
        Optional<ClaimCalls.Device> device =
                Stream.of(devices).filter(it -> it.claim().equals(claim.id())).findFirst();
        if (device.isEmpty()) {
            return Optional.of(remount.onHost(holder)
                    .note("%s, but is not mapped there; mount it, or release it with `lockstep volume unmap %s`"
                            .formatted(subject, claim.volume()))
                    .asNotice());
        }
        return device.map(ClaimCalls.Device::failure)
                .map(it -> remount.onHost(holder)
                        .note("%s, where its device has failed: %s; unmount it, and mount it again"
                                .formatted(subject, it)));
    }
}
