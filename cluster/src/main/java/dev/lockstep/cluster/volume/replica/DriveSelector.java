package dev.lockstep.cluster.volume.replica;

import dev.lockstep.cluster.catalog.ClusterView;
import dev.lockstep.cluster.catalog.ReplicaDrive;
import dev.lockstep.cluster.catalog.VolumeRecord;
import dev.lockstep.cluster.host.Drive;
import dev.lockstep.cluster.host.DriveChoice;
import dev.lockstep.cluster.host.LocalHost;
import dev.lockstep.cluster.plan.Placement;
import java.io.IOException;
import java.util.List;
import java.util.Optional;
import java.util.function.Predicate;

/// Decides whether this host's replica of one volume goes to another of its drives, and to which. [DriveMove] carries
/// that out.
///
/// [#wantsToLeave] may be called from any thread, and the rest only by the volume's worker.
final class DriveSelector {
    private final LocalHost host;

    /// The ID of the drive on which the last new copy has failed; empty if none has.
    private String failed = "";

    DriveSelector(LocalHost host) {
        this.host = host;
    }

    /// Whether the replica has a reason to leave its drive. It does not block.
    boolean wantsToLeave(ClusterView view, VolumeRecord volume) {
        return ReplicaDrive.mustLeave(view.catalog(), host.name(), volume);
    }

    /// Whether the replica's next place is on this host, if it has one. Otherwise the planner assigns another host.
    boolean staysOnHost(ClusterView view, VolumeRecord volume) throws InterruptedException {
        return new Placement(view).choose(volume, List.of()).isEmpty();
    }

    /// Returns the drive to which a working replica moves now; empty if it stays, or another host takes it. The result
    /// holds for the whole copy: the caller does not ask again once the drive has a part of it.
    ///
    /// @throws IOException if the replica has to leave its drive and has no other, with the cause and the remedy
    Optional<Drive> forMove(ClusterView view, VolumeRecord volume, Drive current)
            throws IOException, InterruptedException {
        if (!wantsToLeave(view, volume) || !staysOnHost(view, volume)) {
            return Optional.empty();
        }
        return Optional.of(forRebuild(view, volume, it -> !it.holds(volume))
                .orElseThrow(() -> lackOfDrive(view, volume, current)));
    }

    /// Returns the best of the allowed drives for a replica that is copied from another host.
    Optional<Drive> forRebuild(ClusterView view, VolumeRecord volume, Predicate<Drive> allowed)
            throws InterruptedException {
        DriveChoice choice = new DriveChoice(host);
        Optional<Drive> untried =
                choice.chooseForCopy(view, volume, allowed.and(it -> !it.id().equals(failed)));
        return untried.isPresent() || failed.isEmpty() ? untried : choice.chooseForCopy(view, volume, allowed);
    }

    /// Records that a new copy has failed on a drive, so that the next choice prefers another.
    void copyFailed(Drive target) {
        failed = target.id();
    }

    /// Returns the error for a replica that has to leave its drive and has no other.
    IOException lackOfDrive(ClusterView view, VolumeRecord volume, Drive current) {
        return new IOException("the replica cannot leave the drive %s, because %s"
                .formatted(current.path(), new DriveChoice(host).lackOfDrive(view.catalog(), volume)));
    }
}
