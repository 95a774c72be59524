package dev.lockstep.colo;

import com.fasterxml.jackson.databind.node.ArrayNode;
import com.fasterxml.jackson.databind.node.ObjectNode;
import dev.lockstep.colo.machine.BufferUse;
import dev.lockstep.colo.machine.DiskState;
import dev.lockstep.colo.machine.Mode;
import dev.lockstep.colo.machine.ReplicaState;
import dev.lockstep.colo.machine.Role;
import dev.lockstep.colo.machine.Settings;
import dev.lockstep.colo.machine.State;
import dev.lockstep.qmp.Json;
import java.time.Duration;
import java.util.List;
import java.util.Locale;
import org.jspecify.annotations.Nullable;

/// One side of a pair at one moment, as `colo status --json` prints it.
///
/// @param name the pair's name
/// @param epoch one more with each checkpoint; equal on both sides after it
/// @param generation whose writes these are, in hexadecimal; null before the first join
/// @param inSync whether the two disks hold the same writes, those in flight aside
/// @param holdsWrites whether the guest's writes wait for want of a peer, as `--on-peer-loss stop`
///     has it
/// @param bufferedBytes what the active and the hidden disk hold; 0 on a primary
/// @param droppedBytes what a failover to the checkpoint would drop of the primary's writes: the
///     hidden disk's part of `bufferedBytes`
/// @param buffers `durable` if a restart finds what they hold, else `volatile`; null where there
///     are none
/// @param bufferUse how full the secondary's buffers are, on either side; null where that is not
///     known
/// @param peer the other side; null if this one has none
/// @param sync the initial copy; null if none runs
/// @param error what is wrong, as `query-xen-replication-status` has it; null if nothing is
/// @param advice what an operator can do about it; null if there is nothing, or the error says it
/// @param disks each of its disks
/// @param listen the URI that a primary of this side writes to; null where there cannot be one
/// @param monitor where the monitor listens
/// @param policy what becomes of a slow or absent peer; null on a side that follows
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
        @Nullable Health health) {
    /// The state of a node's disk, connection, arbiter and clients.
    ///
    /// @param connection `connected`, `disconnected` or `split-brain`
    /// @param arbiter `available` or `unavailable`; null if there is none
    /// @param outOfSyncBytes how much the next or the running resync has to copy; null on a secondary
    /// @param canServe whether a client's request would be served now; null on a secondary that does not forward
    /// @param hook the last role hook; null if none has run
    public record Health(
            Mode mode,
            DiskState disk,
            String connection,
            @Nullable String arbiter,
            @Nullable Long outOfSyncBytes,
            @Nullable Boolean canServe,
            Clients clients,
            @Nullable Hook hook) {}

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

    /// Creates a status without [#health].
    public Status(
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
            @Nullable Policy policy) {
        this(
                name,
                role,
                state,
                epoch,
                generation,
                inSync,
                holdsWrites,
                bufferedBytes,
                droppedBytes,
                buffers,
                bufferUse,
                peer,
                sync,
                error,
                advice,
                disks,
                listen,
                monitor,
                policy,
                null);
    }

    /// A disk.
    ///
    /// @param name that of its export
    /// @param file where it is
    /// @param export the URI at which the guest finds it
    /// @param offsetBytes where it begins in all disks in a row, whose offsets a comparison tells
    public record Disk(String name, String file, long sizeBytes, String export, long offsetBytes) {}

    /// When a side that leads counts its peer as lost, and what its guest's writes do then.
    ///
    /// @param writes `continue` on this side alone, or `stop` until there is a peer
    /// @param silentMs after how long without a sign of life
    /// @param unansweredMs after how long without an answer to a request
    /// @param arbitrated whether writes wait until an arbiter has agreed that they go on
    public record Policy(String writes, long silentMs, long unansweredMs, boolean arbitrated) {
        /// That of a side; null if it does not lead.
        public static @Nullable Policy of(ReplicaState node) {
            Settings settings = node.settings();
            return node.role() == Role.SECONDARY
                    ? null
                    : new Policy(
                            settings.onPeerLoss().name().toLowerCase(Locale.ROOT),
                            Duration.ofNanos(settings.heartbeatTimeoutNanos()).toMillis(),
                            Duration.ofNanos(settings.ioTimeoutNanos()).toMillis(),
                            settings.arbitrated());
        }
    }

    /// The other side.
    ///
    /// @param lastHeardMs how long ago any byte came from it; null if this process never heard it
    public record Peer(
            String address, boolean connected, @Nullable Long lastHeardMs) {}

    /// How far the initial copy is.
    ///
    /// @param secondsLeft at the rate until now; 0 before anything is copied
    public record SyncProgress(long copiedBytes, long totalBytes, long secondsLeft) {
        /// Creates a progress report without an estimate.
        ///
        /// @deprecated use the form that takes the time left
        @Deprecated
        @SuppressWarnings("InlineMeSuggester")
        public SyncProgress(long copiedBytes, long totalBytes) {
            this(copiedBytes, totalBytes, 0);
        }
    }

    /// The role as it is written in JSON.
    public String roleLabel() {
        return role.name().toLowerCase(Locale.ROOT);
    }

    /// The object that goes over the wire.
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
        if (health != null) {
            json.put("mode", health.mode().label())
                    .put("disk", health.disk().label())
                    .put("connection", health.connection())
                    .put("arbiter", health.arbiter())
                    .put("outOfSyncBytes", health.outOfSyncBytes())
                    .put("canServe", health.canServe());
            json.set("clients", Json.of(health.clients()));
            json.set("hook", health.hook() == null ? null : Json.of(health.hook()));
        }
        return json;
    }

    /// Creates the status of a node with one disk.
    ///
    /// @deprecated use the form that takes a list of disks
    @Deprecated
    @SuppressWarnings("InlineMeSuggester")
    public Status(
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
            @Nullable Peer peer,
            @Nullable SyncProgress sync,
            @Nullable String error,
            String export,
            @Nullable String listen,
            String monitor) {
        this(
                name,
                role,
                state,
                epoch,
                generation,
                inSync,
                holdsWrites,
                bufferedBytes,
                droppedBytes,
                buffers,
                null,
                peer,
                sync,
                error,
                null,
                List.of(new Disk(name, "", 0, export, 0)),
                listen,
                monitor,
                null);
    }

    /// Returns the export URI of the first disk.
    ///
    /// @deprecated use [#disks]
    @Deprecated
    public String export() {
        return disks.getFirst().export();
    }
}
