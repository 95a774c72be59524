package dev.lockstep.cluster.procedure;

import dev.lockstep.cluster.ClusterClient;
import dev.lockstep.cluster.ClusterStatus;
import dev.lockstep.cluster.catalog.DriveRecord;
import dev.lockstep.cluster.report.DriveStatus;
import dev.lockstep.cluster.report.VolumeStatus;
import dev.lockstep.cluster.report.VolumeStatus.Replica;
import dev.lockstep.runtime.Deadline;
import dev.lockstep.runtime.Task;
import dev.lockstep.runtime.Time;
import java.io.IOException;
import java.time.Duration;
import java.util.Comparator;
import java.util.List;
import java.util.Optional;
import java.util.function.Consumer;
import java.util.function.Predicate;
import java.util.stream.Stream;

/// Waits without a time-out for work that the cluster continues by itself. An interrupt ends only the wait.
/// A wait for a replica to move fails if that needs the operator.
///
/// @param progress receives what remains to be done, at each poll
public record Waiting(ClusterClient client, Consumer<String> progress) {
    static final Duration POLL_INTERVAL = Duration.ofMillis(250);

    /// Ends a wait when moves have been blocked for so long that no restart or failover explains it.
    private static final class BlockedMoves {
        private static final Duration TIMEOUT = Duration.ofSeconds(30);

        private Deadline deadline = Deadline.after(TIMEOUT);

        void check(List<VolumeStatus> volumes) throws IOException {
            boolean isCopying =
                    volumes.stream().flatMap(it -> it.members().stream()).anyMatch(it -> it.is(Replica.State.SYNCING));
            Optional<String> blocked = volumes.stream()
                    .flatMap(volume -> volume.members().stream()
                            .filter(it -> it.moveObstacle() != null)
                            .map(it ->
                                    "cannot move %s on %s: %s".formatted(volume.name(), it.host(), it.moveObstacle())))
                    .findFirst();
            if (isCopying || blocked.isEmpty()) {
                deadline = Deadline.after(TIMEOUT);
            } else if (deadline.hasPassed()) {
                throw new IOException(
                        blocked.get() + ". The request remains stored, and the cluster completes it when it can");
            }
        }
    }

    /// Polls until work is complete.
    ///
    /// @param work returns what remains to be done; empty if nothing does
    public static void until(Task.Work<String> work, Consumer<String> progress)
            throws IOException, InterruptedException {
        for (String remaining = work.run(); !remaining.isEmpty(); remaining = work.run()) {
            progress.accept(remaining);
            Time.sleep(POLL_INTERVAL);
        }
    }

    /// Waits until a volume has the requested size and members, all in sync.
    public void untilSettled(String name) throws IOException, InterruptedException {
        untilVolume(name, VolumeStatus::settled);
    }

    /// Waits until a change of a volume's replicas is complete. It does not wait for a replica that is already down,
    /// or that the change does not concern and that goes down meanwhile.
    public void untilChanged(String name) throws IOException, InterruptedException {
        // A failed replica that changes its drive has yet to be rebuilt there.
        Predicate<Replica> isDown =
                it -> it.is(Replica.State.OFFLINE) || (it.is(Replica.State.FAILED) && !it.changingDrive());
        Predicate<Replica> isPlaced = it -> it.is(Replica.State.IN_SYNC) && !it.changingDrive() && !it.leaving();
        List<String> others = client.volume(name).members().stream()
                .filter(isDown.or(isPlaced))
                .map(Replica::host)
                .toList();
        Predicate<Replica> isExcused = isDown.and(it -> others.contains(it.host()));
        untilVolume(
                name,
                volume -> volume.members().stream().anyMatch(isExcused)
                        ? volume.members().size() == volume.replicas()
                                && volume.members().stream().allMatch(isExcused.or(isPlaced))
                        : volume.settled());
    }

    private void untilVolume(String name, Predicate<VolumeStatus> isDone) throws IOException, InterruptedException {
        BlockedMoves moves = new BlockedMoves();
        until(
                () -> {
                    VolumeStatus volume = client.volume(name);
                    moves.check(List.of(volume));
                    return isDone.test(volume) ? "" : volume.progress();
                },
                progress);
    }

    /// Waits until a drive that is being removed has left the catalog.
    public void untilRemoved(DriveRecord drive) throws IOException, InterruptedException {
        BlockedMoves moves = new BlockedMoves();
        until(
                () -> {
                    ClusterStatus status = client.status();
                    DriveStatus left = status.drive(drive).orElse(null);
                    if (left != null && !left.removing()) {
                        throw new IOException("the removal of the drive %s was cancelled".formatted(drive.path()));
                    }
                    if (status.drives().stream()
                                    .filter(it -> it.host().equals(drive.host()))
                                    .allMatch(DriveStatus::removing)
                            && left != null) {
                        throw new IOException(
                                "cannot remove the drive %s yet: %s has no other drive. Run `lockstep cluster drive add DIR` there, which completes the removal"
                                        .formatted(drive.path(), drive.host()));
                    }
                    if (left == null) {
                        return "";
                    }
                    Predicate<VolumeStatus> concerned = volume -> volume.isOn(drive)
                            || volume.members().stream()
                                    .anyMatch(it -> it.host().equals(drive.host()) && it.changingDrive());
                    moves.check(status.volumes().stream().filter(concerned).toList());
                    return "%s has %d replicas left%s"
                            .formatted(drive.path(), left.replicas(), detail(status, concerned));
                },
                progress);
    }

    /// Describes the volume for whose replica a command waits, preferably one that is being copied, or else the
    /// first problem. The result is empty or begins with a semicolon.
    static String detail(ClusterStatus status, Predicate<VolumeStatus> concerned) {
        return status.volumes().stream()
                .filter(concerned)
                .max(Comparator.<VolumeStatus, Boolean>comparing(
                                it -> it.members().stream().anyMatch(member -> member.totalBytes() > 0))
                        .thenComparingInt(it -> it.notes().size())
                        .thenComparing(it -> !it.settled()))
                .map(VolumeStatus::progress)
                .or(() -> status.attention().stream().findFirst())
                .map("; "::concat)
                .orElse("");
    }

    /// Waits until nothing needs attention, every volume has its replicas in sync, and no drive is being removed.
    public void untilHealthy() throws IOException, InterruptedException {
        until(
                () -> {
                    ClusterStatus status = client.status();
                    Stream<String> unsettled = status.unsettled().stream().map(VolumeStatus::progress);
                    return Stream.concat(status.attention().stream(), unsettled)
                            .findFirst()
                            .or(() -> status.drives().stream()
                                    .filter(DriveStatus::removing)
                                    .findFirst()
                                    .map(it -> "the drive %s is being removed".formatted(it.path())))
                            .orElse("");
                },
                progress);
    }
}
