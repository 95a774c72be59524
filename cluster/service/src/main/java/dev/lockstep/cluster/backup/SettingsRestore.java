package dev.lockstep.cluster.backup;

import dev.lockstep.backup.Manifest;
import dev.lockstep.block.text.ShellWords;
import dev.lockstep.cluster.ClusterClient;
import dev.lockstep.cluster.ClusterStatus;
import dev.lockstep.cluster.catalog.VolumeSettings;
import dev.lockstep.cluster.guest.GuestCalls;
import dev.lockstep.cluster.guest.GuestPolicy;
import dev.lockstep.cluster.guest.GuestStatus;
import dev.lockstep.cluster.report.VolumeStatus;
import dev.lockstep.cluster.schedule.Schedule;
import dev.lockstep.cluster.schedule.ScheduleStatus;
import dev.lockstep.cluster.schedule.Target;
import dev.lockstep.cluster.snapshot.SnapshotCalls;
import dev.lockstep.cluster.snapshot.record.SnapshotLimits;
import dev.lockstep.cluster.volume.VolumeCalls;
import dev.lockstep.runtime.Task;
import java.io.IOException;
import java.util.List;
import java.util.Optional;
import java.util.function.Consumer;
import org.jspecify.annotations.Nullable;

/// Gives new volumes and guests the settings that they had in a backup, and records how far that has come.
///
/// @param cluster the status before the restore
/// @param backup see [VolumeSettings.Restored#backup]
record SettingsRestore(
        ClusterClient client, ClusterStatus cluster, Contents contents, String backup, Consumer<String> progress) {
    /// Returns the name of a backup in a [#mark].
    static String source(Manifest manifest, Manifest.Backup backup) {
        return manifest.repository() + "/" + backup.id();
    }

    /// Records that the data of some volumes is complete. Copies under other names get no record.
    void mark(List<RestorePart> parts, boolean complete) throws IOException, InterruptedException {
        List<String> volumes = parts.stream()
                .filter(it -> it.volume().equals(it.disk().name()))
                .map(RestorePart::volume)
                .toList();
        var _ = client.call(BackupCalls.MARK_RESTORED, new BackupCalls.MarkRestored(volumes, backup, complete));
    }

    /// Whether an earlier restore of this backup has left a [#mark] on a volume.
    ///
    /// @param guest the guest that must have the volume; null for any or none
    boolean isMarked(String volume, @Nullable String guest, boolean complete) {
        return cluster.volumes().stream()
                .filter(it -> it.name().equals(volume) && it.health() != VolumeStatus.Health.CREATING)
                .filter(it -> guest == null || guest.equals(it.guest()))
                .anyMatch(it -> new VolumeSettings.Restored(backup, complete).equals(it.restored()));
    }

    /// A rule that keeps two guests apart returns with the second of them.
    void setPolicy(String guest, GuestPolicy policy) throws IOException, InterruptedException {
        List<String> hosts = cluster.storageHosts().stream()
                .map(it -> it.name())
                .filter(policy.hosts()::contains)
                .toList();
        if (hosts.size() < policy.hosts().size()) {
            progress.accept(
                    "the guest was limited to the hosts %s, and may now run on %s; see `lockstep guest set --hosts`"
                            .formatted(
                                    String.join(", ", policy.hosts()),
                                    hosts.isEmpty() ? "all" : String.join(", ", hosts)));
        }
        List<String> rivals;
        // The call would remove the rule of a guest that has been restored meanwhile.
        do {
            rivals = rivals(guest, policy);
            var _ = client.call(
                    GuestCalls.SET,
                    new GuestCalls.Change(
                            guest, (long) policy.startOrder(), (long) policy.startDelaySeconds(), rivals, null));
        } while (!rivals.equals(rivals(guest, policy)));
        if (!hosts.isEmpty()) {
            restoreSetting(
                    "guest set %s --hosts %s".formatted(ShellWords.quoted(guest), String.join(",", hosts)),
                    () -> client.call(GuestCalls.SET, new GuestCalls.Change(guest, null, null, null, hosts)));
        }
    }

    private List<String> rivals(String guest, GuestPolicy policy) throws IOException, InterruptedException {
        return client.status().guests().stream()
                .map(GuestStatus::name)
                .filter(it -> !it.equals(guest) && policy.apartFrom().contains(it))
                .toList();
    }

    /// Requests the replicas for which a new volume has found no host.
    void setReplicas(String name, int replicas) throws IOException, InterruptedException {
        int placed = client.volume(name).replicas();
        if (placed < replicas) {
            progress.accept("%s has %d of its %d replicas until more hosts are available and have space"
                    .formatted(name, placed, replicas));
            restoreSetting(
                    "volume set %s --replicas %d".formatted(name, replicas),
                    () -> client.call(BackupCalls.SET_REPLICAS, new BackupCalls.SetReplicas(name, replicas)));
        }
    }

    void setLimits(Manifest.Disk disk, String name) throws InterruptedException {
        VolumeSettings saved = contents.settings().getOrDefault(disk.name(), VolumeSettings.DEFAULT);
        if (saved.iops() != 0 || saved.bytesPerSecond() != 0) {
            restoreSetting(
                    "volume set %s --iops %d --bandwidth %d".formatted(name, saved.iops(), saved.bytesPerSecond()),
                    () -> client.call(
                            VolumeCalls.SET,
                            new VolumeCalls.Settings(name, null, saved.iops(), saved.bytesPerSecond())));
        }
        SnapshotLimits limits = contents.snapshotLimits().getOrDefault(disk.name(), SnapshotLimits.NONE);
        if (!limits.equals(SnapshotLimits.NONE)) {
            restoreSetting(
                    "snapshot limit %s --count %d --space %d".formatted(name, limits.count(), limits.spaceBytes()),
                    () -> client.call(
                            SnapshotCalls.LIMIT, new SnapshotCalls.Limit(name, limits.count(), limits.spaceBytes())));
        }
    }

    /// Restores the schedule of snapshots of a new volume or guest that has its former name.
    void setSnapshotSchedule(Target target) throws InterruptedException {
        SavedSettings saved = contents.saved();
        Optional<SavedSettings.Change> change =
                saved == null ? Optional.empty() : saved.snapshotSchedule(client, target, schedules(cluster));
        if (change.isPresent()) {
            change.get().apply(progress);
        }
    }

    static List<Schedule> schedules(ClusterStatus cluster) {
        return cluster.schedules().stream().map(ScheduleStatus::schedule).toList();
    }

    private void restoreSetting(String command, Task.Work<?> change) throws InterruptedException {
        new SavedSettings.Change(command, change).apply(progress);
    }
}
