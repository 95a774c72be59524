package dev.lockstep.colo;

import dev.lockstep.block.checksum.Integrity;
import dev.lockstep.colo.machine.BufferUse;
import dev.lockstep.colo.machine.DiskState;
import dev.lockstep.colo.machine.Mode;
import dev.lockstep.colo.machine.ReplicaState;
import dev.lockstep.colo.machine.Role;
import dev.lockstep.colo.machine.Settings;
import dev.lockstep.colo.machine.State;
import dev.lockstep.qmp.Json;
import dev.lockstep.scrub.ScrubStatus;
import java.time.Duration;
import java.util.List;
import java.util.Locale;
import org.jspecify.annotations.Nullable;
import tools.jackson.databind.node.ArrayNode;
import tools.jackson.databind.node.ObjectNode;

/// A snapshot of a node's status, as `colo status --json` prints it.
///
/// @param name the pair's name
/// @param role `primary` or `secondary`
/// @param state the replication state, such as `running`
/// @param epoch increases with each checkpoint, and is equal on both nodes afterwards
/// @param generation the ID of the disk's write history, in hexadecimal; null before the first join
/// @param inSync whether both disks hold the same writes, apart from those in flight; in the state
///     `waiting`,
///     whether they did when the pair last stopped. With members: all disks on the primary, and its own
///     on a secondary
/// @param holdsWrites whether writes are suspended because the peer is lost, or too few members are
///     in sync
/// @param bufferedBytes the size of the active and the hidden disk together; 0 on a primary
/// @param droppedBytes how much of the primary's writes a failover to the checkpoint would discard: the
///     hidden disk's part of `bufferedBytes`
/// @param buffers `durable` if the buffers survive a restart, otherwise `volatile`; null if there are
///     none
/// @param bufferUse how full the secondary's buffers are, on either node; null if unknown
/// @param peer the other node; null if there is none. With members: on a secondary the primary, and
///     on the primary the
///     first member that is not connected, or else the first other one
/// @param sync the progress of the resync, summed over the members; null if none is running
/// @param error the fault, as `query-xen-replication-status` reports it; null if there is none
/// @param advice the recommended action; null if there is none, or the error contains it
/// @param disks the node's disks
/// @param listen the URI to which a primary replicates; null on a node that is always the primary
/// @param monitor where the monitor listens
/// @param policy how a slow or lost peer is handled; null on a secondary
public record Status(
        String name,
        Role role,
        State state,
        long epoch,
        @Nullable String generation,
        boolean inSync,
        boolean holdsWrites,
        long bufferedBytes,
        long droppedBytes,
        @Nullable String buffers,
        @Nullable BufferUse bufferUse,
        @Nullable Peer peer,
        @Nullable SyncProgress sync,
        @Nullable String error,
        @Nullable String advice,
        List<Disk> disks,
        @Nullable String listen,
        String monitor,
        @Nullable Policy policy,
        Health health) {
    /// The state of a node's disk, connection, arbiter and clients.
    ///
    /// @param mode `sync`, `checkpoint` or `colo`
    /// @param disk the disk state, such as `up-to-date`
    /// @param connection `connected`, `disconnected` or `split-brain`. A primary is `connected` only if
    ///     all members are
    /// @param arbiter `available` or `unavailable`; null if there is none
    /// @param outOfSyncBytes how much the next or the running resync has to copy, to the member that
    ///     lacks most; null on a secondary
    /// @param canServe whether a client's request would be served now; null on a secondary that does not
    ///     forward
    /// @param hook the last role hook; null if none has run
    /// @param pairId the random ID that all nodes share and that no role change alters; null before the
    ///     first join
    /// @param verification the last comparison of the copies that has ended or found a difference; null on a
    ///     secondary, and before the first one
    /// @param replicas null for a pair
    /// @param integrity what the checksums have shown about this node's disk; null if it has none
    /// @param scrub the last scrub and the one under way; null in a cluster, which reports them for the volume
    public record Health(
            Mode mode,
            DiskState disk,
            String connection,
            @Nullable String arbiter,
            @Nullable Long outOfSyncBytes,
            @Nullable Boolean canServe,
            Clients clients,
            @Nullable Hook hook,
            @Nullable String pairId,
            @Nullable Verification verification,
            @Nullable Replicas replicas,
            @Nullable Integrity integrity,
            @Nullable ScrubStatus scrub) {}

    /// The members of a volume that has a membership record, or is configured to get one.
    ///
    /// @param node this node's name as a member. This key and the following ones are absent for a pair
    /// @param primary the primary's name, as far as this node knows; null if it knows none
    /// @param minReplicas below how many members in sync writes wait; null before the first promotion
    /// @param inSyncReplicas how many members are in sync, the primary included; null on a secondary
    /// @param holdReason what writes wait for; null if this node knows of nothing
    /// @param members all members, this node included
    /// @param integrity what the checksums have shown about this node's disk; null if it has none
    public record Replicas(
            String node,
            @Nullable String primary,
            @Nullable Integer minReplicas,
            @Nullable Integer inSyncReplicas,
            @Nullable String holdReason,
            List<Replica> members,
            @Nullable Integrity integrity) {}

    /// One member, as a node sees it.
    ///
    /// @param role `primary` or `secondary`
    /// @param state `in-sync`, `syncing` or `disconnected`; a secondary reports `unknown` for the other
    ///     secondaries
    /// @param promotable whether the membership record counts it as having every acknowledged write
    /// @param address its monitor
    /// @param listen where it receives replicated and forwarded requests
    /// @param lastHeardMs the time since anything was received from it; null if unknown
    /// @param sync on the primary, the progress of its resync; null if none is running
    /// @param error why the primary has no session with it; null if unknown
    public record Replica(
            String name,
            String role,
            String state,
            boolean promotable,
            String address,
            String listen,
            @Nullable Long lastHeardMs,
            @Nullable SyncProgress sync,
            @Nullable String error) {}

    /// The result of a comparison of the copies, by a scrub or `colo verify`, or of the unchecked ranges.
    ///
    /// @param ageSeconds the time since that result
    /// @param differingBytes at least how much differed and was not repaired
    public record Verification(long ageSeconds, long differingBytes) {}

    /// The clients of a node's export.
    ///
    /// @param waitingRequests how many requests wait for a primary
    /// @param waitingFor what keeps requests from being served; null if nothing does
    /// @param owner whether this host's clients are the ones that may write
    public record Clients(
            int connections, int waitingRequests, @Nullable String waitingFor, boolean owner) {}

    /// The run of a role hook.
    ///
    /// @param name `on-promote` or `on-demote`
    /// @param result `running`, `succeeded` or `failed`
    public record Hook(String name, String result, @Nullable String error) {}

    /// One disk of the node.
    ///
    /// @param name the name of its export
    /// @param file the image
    /// @param sizeBytes the size that the guest sees
    /// @param export the URI at which the guest connects
    /// @param offsetBytes where it begins in the concatenation of all disks, to which the offsets of
    ///     `colo-verify` refer
    /// @param headerBytes the size of the LUKS header that precedes the guest's data; 0 if it is not encrypted
    public record Disk(String name, String file, long sizeBytes, String export, long offsetBytes, long headerBytes) {}

    /// When a primary counts its peer as lost, and what happens to writes then.
    ///
    /// @param writes `wait` until the peer is known to be outdated, `continue` without a replica, or `stop` until
    ///     there is a peer
    /// @param silentMs the heartbeat time-out
    /// @param unansweredMs the I/O time-out
    /// @param arbitrated whether writes continue only after the arbiter has agreed
    public record Policy(String writes, long silentMs, long unansweredMs, boolean arbitrated) {
        /// Returns the policy of a primary; null for a secondary.
        public static @Nullable Policy of(ReplicaState node) {
            Settings settings = node.settings();
            return node.role() == Role.SECONDARY
                    ? null
                    : new Policy(
                            node.onPeerLoss().name().toLowerCase(Locale.ROOT),
                            Duration.ofNanos(settings.heartbeatTimeoutNanos()).toMillis(),
                            Duration.ofNanos(settings.ioTimeoutNanos()).toMillis(),
                            settings.arbitrated());
        }
    }

    /// The other node of the pair.
    ///
    /// @param lastHeardMs the time since anything was received from it; null if this process has
    ///     received nothing
    public record Peer(
            String address, boolean connected, @Nullable Long lastHeardMs) {}

    /// The progress of a resync.
    ///
    /// @param secondsLeft estimated from the average rate; 0 before anything is copied
    public record SyncProgress(long copiedBytes, long totalBytes, long secondsLeft) {}

    /// Returns the members of the volume; none for a pair.
    public List<Replica> members() {
        return health.replicas() == null ? List.of() : health.replicas().members();
    }

    /// Returns the role as JSON shows it.
    public String roleLabel() {
        return role.name().toLowerCase(Locale.ROOT);
    }

    /// Returns the result of `colo-status`.
    public ObjectNode toJson() {
        ObjectNode json = Json.object();
        json.put("name", name)
                .put("role", roleLabel())
                .put("state", state.label())
                .put("epoch", epoch)
                .put("generation", generation)
                .put("inSync", inSync)
                .put("holdsWrites", holdsWrites)
                .put("bufferedBytes", bufferedBytes)
                .put("droppedBytes", droppedBytes)
                .put("buffers", buffers);
        json.set("peer", peer == null ? null : Json.of(peer));
        json.set("sync", sync == null ? null : Json.of(sync));
        json.put("error", error)
                .put("export", disks.getFirst().export())
                .put("listen", listen)
                .put("monitor", monitor);
        json.set("bufferUse", bufferUse == null ? null : Json.of(bufferUse));
        json.put("advice", advice);
        ArrayNode each = json.putArray("disks");
        disks.forEach(disk -> each.add(Json.of(disk)));
        json.set("policy", policy == null ? null : Json.of(policy));
        json.put("mode", health.mode().label())
                .put("disk", health.disk().label())
                .put("connection", health.connection())
                .put("arbiter", health.arbiter())
                .put("outOfSyncBytes", health.outOfSyncBytes())
                .put("canServe", health.canServe())
                .put("pairId", health.pairId());
        json.set("clients", Json.of(health.clients()));
        json.set("hook", health.hook() == null ? null : Json.of(health.hook()));
        json.set("verification", health.verification() == null ? null : Json.of(health.verification()));
        json.set("integrity", health.integrity() == null ? null : Json.of(health.integrity()));
        json.set("scrub", health.scrub() == null ? null : Json.of(health.scrub()));
        if (health.replicas() != null) {
            json.setAll(Json.of(health.replicas()));
        }
        return json;
    }
}
