package dev.lockstep.cluster.advice;

import com.fasterxml.jackson.annotation.JsonEnumDefaultValue;
import java.util.Locale;

/// What an [Advice] tells the operator to do. Each comment names the objects that the advice has.
public enum Action {
    /// The cluster handles it by itself.
    WAIT,
    /// Nothing has to be done, so the note is a notice.
    NONE,
    /// Only the message describes the remedy, or the advice comes from a host of another release.
    @JsonEnumDefaultValue
    OTHER,
    /// Start the `host` and its service.
    START_HOST,
    /// Install the newest release on the `host`, or on the host that reports.
    UPGRADE_HOST,
    /// Add a host that can take a replica of the `volume`.
    ADD_HOST,
    /// Repair the network between the `host` and the others.
    REPAIR_LINKS,
    /// Make the pool of the `host` usable, or its drive with the ID `item`.
    REPAIR_POOL,
    /// Replace the drive of the `host` that has the ID `item`.
    REPLACE_DRIVE,
    /// Add or free space in the pool of the `host`. A further drive needs the `driveClass`.
    ADD_SPACE,
    /// Remove what keeps the replica of the `volume` on the `host` from working.
    REPAIR_REPLICA,
    /// Delete the replica at the path `item` on the `host`.
    DELETE_ORPHAN,
    /// Make etcd available: its member on the `host` and that host's connection, or else a majority.
    START_ETCD,
    /// Do what the message states with `etcdctl`: compact the database, clear an alarm, or change a member.
    MAINTAIN_ETCD,
    /// Correct the catalog key `item` in etcd.
    CORRECT_CATALOG,
    /// Give the `host`, or else another one, libvirt and all that the `guest` uses.
    PREPARE_HOST,
    /// Correct the definition of the `guest` with `guest edit` on the `host`.
    EDIT_DOMAIN,
    /// Take what the `guest` needs from the definition at the path `item` on the `host`, and delete that file.
    REVIEW_DEFINITION,
    /// Do what the message states on the `host`, before the `guest` has to migrate. The note is a notice.
    PREPARE_MIGRATION,
    /// Stop the `guest`, and start it again.
    RESTART_GUEST,
    /// Restore the `volume` from a backup.
    RESTORE_VOLUME,
    /// Mount the `volume` again on the `host`, or with `force` on another host.
    REMOUNT_VOLUME,
    /// Have the orchestrator replace the pods or tasks that use the `volume`; with `force`, declare the `host` lost
    /// there.
    REPLACE_WORKLOAD,
    /// On the `host`, or on any host without a member.
    ADD_ETCD("cluster add-etcd"),
    INIT_CLUSTER("cluster init"),
    /// On a host whose pool has the catalog.
    RECOVER_CLUSTER("cluster recover"),
    REMOVE_HOST("cluster remove {host}"),
    RESUME_HOST("cluster resume {host}"),

    /// On the `host`, with the `driveClass`.
    ADD_DRIVE("cluster drive add DIR"),

    REMOVE_DRIVE("cluster drive remove {item} --host {host}"),
    KEEP_DRIVE("cluster drive remove {item} --host {host} --cancel"),
    /// On another host; then run the command that it prints on the `host`, or on the host that reports.
    REJOIN_HOST("cluster invite"),
    /// On the `host`, with the address `item`.
    SET_ADDRESS("cluster set-address {item}"),
    ROTATE_KEY("cluster rotate-key"),
    COMPLETE_SHUTDOWN("cluster shutdown"),
    CANCEL_SHUTDOWN("cluster shutdown --cancel"),
    ENABLE_REBALANCING("cluster set --rebalance on"),
    RAISE_SCRUB_RATE("cluster set --scrub-rate"),
    RECOVER_VOLUME("volume recover {volume} --from {host}"),
    /// On the `host`, from a copy of the image at the path `item`, which has the data of the `volume`.
    SALVAGE_IMAGE("volume create NEW --from COPY"),
    UNLOCK_VOLUME("volume unlock {volume} --key-file FILE"),
    /// Move the replica of the `volume` away from the `host`.
    MOVE_VOLUME("volume move"),
    /// Then delete and discard data in the `volume`.
    USE_RESERVE("volume use-reserve {volume}"),
    KEEP_ONE_REPLICA("volume set {volume} --replicas 1"),
    /// The operator chooses the host.
    REPAIR_VOLUME("volume verify {volume} --repair --prefer HOST"),
    /// From the snapshot `item`, or from an image that was restored from a backup if `item` is `IMAGE`.
    RESTORE_BLOCKS("volume restore-blocks {volume} --from {item}"),
    ZERO_BLOCKS("volume restore-blocks {volume} --zero"),
    /// The snapshot `item` of the `volume` or the `guest`.
    DELETE_SNAPSHOT("snapshot delete"),
    /// To the snapshot `item` of the `volume` or the `guest`.
    REVERT_SNAPSHOT("snapshot revert"),
    RAISE_SNAPSHOT_LIMIT("snapshot limit {volume}"),
    /// The schedule of the kind `item` for the `volume` or the `guest`.
    RUN_SCHEDULE("{item} schedule run"),
    /// The schedule of the kind `item` for the `volume` or the `guest`.
    REMOVE_SCHEDULE("{item} schedule remove"),
    /// From the location `item`, with the options of the earlier command.
    RESTORE_SITE("backup restore --all --repo {item}"),
    CANCEL_RESTORE("backup restore --all --repo {item} --cancel"),
    /// Start or resume the `guest`.
    START_GUEST("guest start"),
    /// The operator chooses the hosts of the `guest`.
    SET_GUEST_HOSTS("guest set --hosts"),
    /// Start the `guest` without its local disks and its saved memory.
    DISCARD_LOCAL("guest start --discard-local"),
    /// Import the `guest` on the `host`.
    IMPORT_GUEST("guest import");

    /// The arguments of `lockstep` as a message shows them; empty if the action is not a command.
    final String command;

    Action() {
        this("");
    }

    Action(String command) {
        this.command = command;
    }

    @Override
    public String toString() {
        return name().toLowerCase(Locale.ROOT).replace('_', '-');
    }
}
