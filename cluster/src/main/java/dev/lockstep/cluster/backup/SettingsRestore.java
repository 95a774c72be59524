package dev.lockstep.cluster.backup;

import dev.lockstep.backup.Manifest;
import dev.lockstep.cluster.ClusterClient;
import dev.lockstep.cluster.ClusterStatus;
import dev.lockstep.cluster.catalog.VolumeSettings;
import dev.lockstep.cluster.guest.GuestCalls;
import dev.lockstep.cluster.guest.GuestPolicy;
import dev.lockstep.cluster.guest.GuestStatus;
import dev.lockstep.cluster.snapshot.SnapshotCalls;
import dev.lockstep.cluster.snapshot.record.SnapshotLimits;
import dev.lockstep.cluster.volume.VolumeCalls;
import dev.lockstep.colo.runtime.Task;
import java.io.IOException;
import java.util.List;
import java.util.function.Consumer;

/// Gives new volumes and guests the settings that they had in a backup.
record SettingsRestore(ClusterClient client, ClusterStatus cluster, Contents contents, Consumer<String> progress) {
    /// A rule that keeps two guests apart returns with the second of them.
    void setPolicy(String guest, GuestPolicy policy) throws IOException, InterruptedException {
        List<String> rivals = client.status().guests().stream()
                .map(GuestStatus::name)
                .filter(it -> !it.equals(guest) && policy.apartFrom().contains(it))
                .toList();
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
        var _ = client.call(
                GuestCalls.SET,
                new GuestCalls.Change(
                        guest, (long) policy.startOrder(), (long) policy.startDelaySeconds(), rivals, null));
        if (!hosts.isEmpty()) {
            restoreSetting(
                    "guest set %s --hosts %s".formatted(guest, String.join(",", hosts)),
                    () -> client.call(GuestCalls.SET, new GuestCalls.Change(guest, null, null, null, hosts)));
        }
    }

    /// Requests the replicas for which a new volume has found no host.
    void setReplicas(String name, int placed, int replicas) throws InterruptedException {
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

    /// A cluster with hosts of an earlier release may reject a setting, which must not cost the restored data.
    private void restoreSetting(String command, Task.Work<?> change) throws InterruptedException {
        try {
            var _ = change.run();
        } catch (IOException e) {
            progress.accept(
                    "a setting is not restored: %s. Run `lockstep %s` later".formatted(e.getMessage(), command));
        }
    }
}
