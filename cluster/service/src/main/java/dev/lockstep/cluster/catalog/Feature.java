package dev.lockstep.cluster.catalog;

import java.io.IOException;
import java.util.Collection;
import java.util.List;
import java.util.Optional;

/// A feature that hosts of earlier releases lack, with the first catalog format whose hosts have it.
public enum Feature {
    VOLUME_IDS("telling volumes of the same name apart", 2),
    GUEST_STATE("replicating a guest's firmware state", 2),
    /// TPM commands and the status wait until a guest's changes are stored.
    AWAITED_CHANGES("waiting for a guest's changes", 3),
    SCRUBBING("scrubbing", 2),
    EVENTS("recording events", 2),
    KEY_ROTATION("replacing the key", 2),
    PREFERRED_COPY("--prefer", 2),
    /// Earlier releases take the primary's copy of two to be right.
    REPAIR_BY_CHECKSUM("choosing between two replicas", 3),
    /// Resuming, resizing, the start order, rules between guests, and the coordinated stop.
    GUEST_CONTROL("this command", 2),
    /// Limits on the hosts of a guest, and dry runs of its start.
    GUEST_PLACEMENT("--hosts", 3),
    GUEST_RELOCATION("--restart-guests", 3),
    SNAPSHOTS("taking snapshots", 2),
    /// Limits, pins and the recovery of snapshots.
    SNAPSHOT_CONTROL("this command", 3),
    SCHEDULES("running schedules", 2),
    VHOST_USER("vhost-user-blk", 2),
    IO_LIMITS("limiting I/O", 2),
    /// Names of volumes that start with a digit or have over 31 characters, and of hosts with over 63.
    LONG_NAMES("such a name", 2),
    READ_ONLY_VOLUMES("a read-only volume", 3),
    /// Earlier releases neither set nor clear the minimum of a volume that lacks its third replica.
    DEGRADED_CREATION("starting with only two of its replicas", 4),
    GUEST_DELETION("this command", 3),
    REBALANCING("rebalancing", 2),
    MOUNTS("mounting a volume", 3),
    /// Earlier releases report a replica that waits for its start as empty.
    QUEUED_STARTS("starting replicas in turns", 3),
    BACKUP_CHECKS("verifying, forcing or taking over backups", 3),
    REMOVED_SCHEDULES("keeping the schedule for all from pruning what it has left", 4),
    ADDRESS_CHANGE("changing an address", 4),
    SCHEDULE_TIMING("--at or --rate", 4),
    /// Earlier releases would neither label such a backup nor warn of it.
    UNFROZEN_RUNS("continuing without a freeze", 4),
    /// Earlier releases would ignore the log after a crash, so it is used only when the catalog's format excludes them.
    REDO_LOG("the redo log of snapshots", 4),
    /// Earlier releases would create the replicas of other drives again in their pool.
    DRIVES("using drives or their classes", 4),
    ;

    private final String description;
    private final int format;

    Feature(String description, int format) {
        this.description = description;
        this.format = format;
    }

    /// Whether a host has the feature.
    public boolean isOn(ClusterView view, String host) {
        return isIn(HostVersion.of(view, host).format());
    }

    /// Whether the hosts that support a catalog format have the feature.
    public boolean isIn(int supported) {
        return supported >= format;
    }

    /// Throws the [#obstacle(ClusterView)], if there is one.
    public void require(ClusterView view) throws IOException {
        Optional<String> obstacle = obstacle(view);
        if (obstacle.isPresent()) {
            throw new IOException(obstacle.get());
        }
    }

    /// Returns a message that names the hosts of the cluster that lack the feature; empty if all have it.
    public Optional<String> obstacle(ClusterView view) {
        return obstacle(view, view.catalog().presentNames(_ -> true));
    }

    /// Returns a message that names those of some hosts that lack the feature; empty if all have it.
    public Optional<String> obstacle(ClusterView view, Collection<String> hosts) {
        List<String> older =
                hosts.stream().filter(host -> !isOn(view, host)).sorted().toList();
        return older.isEmpty()
                ? Optional.empty()
                : Optional.of("%s needs a newer release on %s; upgrade Lockstep there"
                        .formatted(description, String.join(", ", older)));
    }
}
