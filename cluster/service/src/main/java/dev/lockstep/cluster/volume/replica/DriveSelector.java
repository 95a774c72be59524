package dev.lockstep.cluster.volume.replica;

import dev.lockstep.cluster.catalog.ClusterView;
import dev.lockstep.cluster.catalog.DriveRecord;
import dev.lockstep.cluster.catalog.DriveRequest;
import dev.lockstep.cluster.catalog.HostRecord;
import dev.lockstep.cluster.catalog.ReplicaDrive;
import dev.lockstep.cluster.catalog.VolumeRecord;
import dev.lockstep.cluster.host.Drive;
import dev.lockstep.cluster.host.DriveChoice;
import dev.lockstep.cluster.host.LocalHost;
import dev.lockstep.cluster.host.SpaceMeter;
import dev.lockstep.cluster.plan.Placement;
import java.io.IOException;
import java.util.HashMap;
import java.util.Map;
import java.util.Optional;
import java.util.function.Predicate;
import java.util.stream.Stream;

/// Decides whether this host's replica of one volume goes to another of its drives, and to which. [DriveMove] carries
/// that out.
///
/// [#wantsToLeave] may be called from any thread, and the rest only by the volume's worker.
final class DriveSelector {
    private final LocalHost host;

    /// How often a new copy has failed on each drive, by its ID.
    private final Map<String, Integer> failures = new HashMap<>();

    DriveSelector(LocalHost host) {
        this.host = host;
    }

    /// Whether the replica has a reason to leave its drive. It does not block.
    boolean wantsToLeave(ClusterView view, VolumeRecord volume) {
        return DriveRequest.isLeaving(view.catalog(), host.name(), volume);
    }

    /// Whether the replica's next place is on this host, if it has one. Otherwise the planner assigns another host.
    boolean staysOnHost(ClusterView view, VolumeRecord volume) throws InterruptedException {
        return new DriveChoice(host).staysOnHost(view, volume);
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
        Optional<DriveRecord> requested = requested(view, volume);
        if (requested.isEmpty() || ReplicaDrive.mustLeave(view.catalog(), host.name(), volume)) {
            return Optional.of(forRebuild(view, volume, it -> !it.holds(volume))
                    .orElseThrow(() -> lackOfDrive(view, volume, current)));
        }
        String id = requested.get().id();
        return Optional.of(new DriveChoice(host)
                .chooseForCopy(view, volume, it -> it.id().equals(id) && !it.holds(volume))
                .orElseThrow(() -> new IOException(
                        "the replica cannot leave the drive %s, because %s; see `lockstep cluster drive list`, or choose another drive with `lockstep volume move`"
                                .formatted(
                                        current.path(),
                                        new Placement(view, new SpaceMeter(host))
                                                .obstacle(requested.get(), volume)
                                                .orElse("its target is not ready")))));
    }

    private Optional<DriveRecord> requested(ClusterView view, VolumeRecord volume) {
        return DriveRequest.of(view.catalog(), host.name(), volume)
                .flatMap(it -> DriveRecord.find(view.catalog(), host.name(), it.to()));
    }

    /// Whether a surplus replica is needed again, because a host that was to replace it has failed or lacks space.
    /// Only when it has left its lost drive can the planner choose this host.
    boolean isNeededAgain(ClusterView view, VolumeRecord volume) {
        Placement placement = new Placement(view, new SpaceMeter(host));
        return volume.surplus().contains(host.name())
                && view.mode(host.name()) == HostRecord.Mode.ACTIVE
                && view.membership(volume).stream()
                        .anyMatch(members -> volume.hosts().stream()
                                .filter(it -> members.member(it).isEmpty()
                                        || members.newcomers().contains(it))
                                .anyMatch(it -> !view.isWorking(it, volume) || !placement.fitsOn(it, volume)));
    }

    /// Returns the best of the allowed drives for a replica that is copied from another host.
    Optional<Drive> forRebuild(ClusterView view, VolumeRecord volume, Predicate<Drive> allowed)
            throws InterruptedException {
        DriveChoice choice = new DriveChoice(host);
        Optional<DriveRecord> requested = requested(view, volume);
        for (int limit : Stream.concat(Stream.of(0), failures.values().stream())
                .distinct()
                .sorted()
                .toList()) {
            Predicate<Drive> sound = allowed.and(it -> failures.getOrDefault(it.id(), 0) <= limit);
            Optional<Drive> best = requested
                    .flatMap(target -> choice.chooseForCopy(
                            view, volume, sound.and(it -> it.id().equals(target.id()))))
                    .or(() -> choice.chooseForCopy(view, volume, sound));
            if (best.isPresent()) {
                return best;
            }
        }
        return Optional.empty();
    }

    /// Records that a new copy has failed on a drive, so that the next choice prefers another. Returns how often that
    /// has happened.
    int copyFailed(Drive target) {
        return failures.merge(target.id(), 1, Integer::sum);
    }

    /// Whether [#forMove] returns a drive on which no copy has failed.
    boolean hasUntriedTarget(ClusterView view, VolumeRecord volume, Drive current) throws InterruptedException {
        try {
            return forMove(view, volume, current)
                    .filter(it -> !failures.containsKey(it.id()))
                    .isPresent();
        } catch (IOException _) {
            return false;
        }
    }

    /// Returns the error for a replica that has to leave its drive and has no other.
    IOException lackOfDrive(ClusterView view, VolumeRecord volume, Drive current) {
        Placement placement = new Placement(view, new SpaceMeter(host));
        return new IOException("the replica cannot leave the drive %s (%s; %s), because %s"
                .formatted(
                        current.path(),
                        placement.driveObstacles(host.name(), volume),
                        placement.obstacles(volume),
                        new DriveChoice(host).lackOfDrive(view.catalog(), volume)));
    }
}
