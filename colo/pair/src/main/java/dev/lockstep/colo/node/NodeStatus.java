package dev.lockstep.colo.node;

import dev.lockstep.block.Urls;
import dev.lockstep.block.checksum.Integrity;
import dev.lockstep.colo.SecondaryOptions.Buffers;
import dev.lockstep.colo.Status;
import dev.lockstep.colo.disk.PairNodes;
import dev.lockstep.colo.integrity.ChecksumWarning;
import dev.lockstep.colo.machine.Advice;
import dev.lockstep.colo.machine.DiskState;
import dev.lockstep.colo.machine.ReplicaState;
import dev.lockstep.colo.machine.Role;
import dev.lockstep.colo.machine.State;
import dev.lockstep.colo.primary.PrimaryExecutor;
import dev.lockstep.colo.primary.VerifyResult;
import dev.lockstep.colo.secondary.CheckpointBuffers;
import dev.lockstep.colo.volume.Volume;
import dev.lockstep.nbd.Address;
import dev.lockstep.nbd.NbdUri;
import dev.lockstep.scrub.ScrubStatus;
import java.time.Instant;
import java.util.Comparator;
import java.util.List;
import java.util.Optional;
import java.util.concurrent.TimeUnit;
import java.util.stream.IntStream;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;

/// Assembles the [Status] of a node. It never waits for I/O or for the peer.
record NodeStatus(
        NodeOptions options,
        NodeExecutor executor,
        PairNodes nodes,
        @Nullable ScrubStatus scrub) {
    /// Returns how many milliseconds ago the peer was last heard; null if it never was.
    static @Nullable Long lastHeardMs(ReplicaState node) {
        return millisSince(node.heardNanos(), System.nanoTime());
    }

    /// Returns the age of a clock reading at a later one; null if there is none.
    static @Nullable Long millisSince(Optional<Long> nanos, long nowNanos) {
        return nanos.map(heard -> TimeUnit.NANOSECONDS.toMillis(nowNanos - heard))
                .orElse(null);
    }

    /// @param primaryAddress where the heartbeat comes from, for a secondary that has no peer address
    Status of(@Nullable String primaryAddress, @Nullable NbdUri target, Address monitor) {
        ReplicaState node = executor.actor().node();
        DataPath path = executor.path();
        Optional<PrimaryExecutor> primary = Optional.ofNullable(path.primary());
        boolean isSecondary = node.role() == Role.SECONDARY;
        Buffers buffers = isSecondary || node.state() == State.FAILING_OVER ? options.buffers.place() : null;
        String peer =
                executor.peer().peer().map(it -> it.monitor().toString()).orElse(isSecondary ? primaryAddress : null);
        MemberReport members =
                new MemberReport(node, session -> primary.flatMap(it -> it.progress(session)), System.nanoTime());
        Status.Peer pairPeer = peer == null ? null : new Status.Peer(peer, node.isConnected(), lastHeardMs(node));
        return new Status(
                options.name,
                node.role(),
                node.state(),
                node.epoch(),
                node.record().map(it -> it.identity().generation().toString()).orElse(null),
                node.inSync(),
                node.holdsWrites(),
                path.secondary().buffers().map(CheckpointBuffers::bufferedBytes).orElse(0L),
                path.secondary().buffers().map(CheckpointBuffers::hiddenBytes).orElse(0L),
                buffers == null ? null : buffers.outlivesProcess() ? "durable" : "volatile",
                (isSecondary ? path.secondary().bufferUse() : node.peerBuffers()).orElse(null),
                node.hasMembers() ? members.peer() : pairPeer,
                primary.flatMap(PrimaryExecutor::progress).orElse(null),
                executor.damage().unrepaired().orElse(executor.actor().lastError()),
                node.advice()
                        .map(Advice::text)
                        .or(() -> executor.checksums().warning().map(ChecksumWarning::text))
                        .orElse(null),
                disks(),
                target == null ? null : target.format(),
                monitor.toString(),
                Status.Policy.of(node),
                health(node, path, members));
    }

    private List<Status.Disk> disks() {
        List<NbdUri> uris = executor.exports().clients().uris();
        List<PairNodes.Part> parts = nodes.parts();
        return IntStream.range(0, uris.size())
                .mapToObj(i -> new Status.Disk(
                        uris.get(i).export(),
                        Urls.redact(parts.get(i).disk().image()),
                        parts.get(i).edge().size() - options.keyTag.headerBytes(),
                        uris.get(i).format(),
                        parts.get(i).offset(),
                        options.keyTag.headerBytes()))
                .toList();
    }

    private Status.Health health(ReplicaState node, DataPath path, MemberReport members) {
        NodeExports exports = executor.exports();
        Volume volume = exports.volume();
        String waitingFor = exports.waitingFor();
        Boolean canServe = null;
        if (node.role() == Role.PRIMARY) {
            canServe = waitingFor == null && node.state() != State.FAILED && node.diskState() != DiskState.FAILED;
        } else if (volume != null) {
            canServe = waitingFor == null;
        }
        Integrity integrity = executor.checksums().integrity().orElse(null);
        return new Status.Health(
                node.mode(),
                node.diskState(),
                NodeReporter.connection(node.isConnected(), node.isSplitBrain()),
                options.arbiter == null
                        ? null
                        : NodeReporter.arbiter(executor.actor().arbiterFault() != null),
                node.role() == Role.PRIMARY ? outOfSyncBytes(node, path, members) : null,
                canServe,
                new Status.Clients(
                        exports.clients().count(),
                        volume == null ? 0 : volume.waiting(),
                        waitingFor,
                        volume != null && volume.isOwner()),
                executor.reporter().lastHook(),
                node.record().map(it -> it.identity().pair().toString()).orElse(null),
                Optional.ofNullable(path.primary()).flatMap(this::verification).orElse(null),
                members.replicas(integrity),
                integrity,
                scrub);
    }

    /// Returns the later of the primary's own result and the last scrub's.
    private Optional<Status.Verification> verification(PrimaryExecutor primary) {
        Stream<Status.Verification> scrubbed = scrub == null || scrub.ageSeconds() == null
                ? Stream.empty()
                : Stream.of(new Status.Verification(scrub.ageSeconds(), scrub.differingBytes()));
        return Stream.concat(primary.lastVerification().map(NodeStatus::aged).stream(), scrubbed)
                .min(Comparator.comparingLong(Status.Verification::ageSeconds));
    }

    private static Status.Verification aged(VerifyResult result) {
        return new Status.Verification(
                Math.max(0, result.completed().until(Instant.now()).toSeconds()), result.differingBytes());
    }

    private long outOfSyncBytes(ReplicaState node, DataPath path, MemberReport members) {
        if (node.hasMembers()) {
            return members.outOfSyncBytes(path.outOfSync().bytes(), nodes.disk().size());
        }
        PrimaryExecutor primary = path.primary();
        Optional<Status.SyncProgress> progress = primary == null ? Optional.empty() : primary.progress();
        if (node.state() == State.RUNNING || node.state() == State.SYNCING) {
            return progress.map(it -> Math.max(0, it.totalBytes() - it.copiedBytes()))
                    .orElse(0L);
        }
        return node.hasResyncBitmap() ? path.outOfSync().bytes() : nodes.disk().size();
    }
}
