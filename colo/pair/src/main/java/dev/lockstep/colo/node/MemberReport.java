package dev.lockstep.colo.node;

import dev.lockstep.block.checksum.Integrity;
import dev.lockstep.colo.Status;
import dev.lockstep.colo.machine.Member;
import dev.lockstep.colo.machine.MemberStatus;
import dev.lockstep.colo.machine.MemberStatus.Condition;
import dev.lockstep.colo.machine.Membership;
import dev.lockstep.colo.machine.Nonce;
import dev.lockstep.colo.machine.ReplicaState;
import dev.lockstep.colo.machine.Role;
import java.util.Comparator;
import java.util.List;
import java.util.Optional;
import java.util.Set;
import java.util.function.Function;
import org.jspecify.annotations.Nullable;

/// Derives the part of a node's [Status] that describes the members of its volume.
///
/// @param resyncs returns the progress of a session's resync, if one is running
/// @param nanos the present time, by the clock of the state machine
public record MemberReport(ReplicaState node, Function<Nonce, Optional<Status.SyncProgress>> resyncs, long nanos) {

    /// Returns the members together with the integrity of this node's disk; null for a pair.
    public Status.@Nullable Replicas replicas(@Nullable Integrity integrity) {
        if (!node.hasMembers()) {
            return null;
        }
        List<MemberStatus> members = node.members();
        long inSync = members.stream()
                .filter(it -> it.condition() == Condition.IN_SYNC)
                .count();
        return new Status.Replicas(
                node.name().orElseThrow(),
                members.stream()
                        .filter(MemberStatus::primary)
                        .map(it -> it.member().name())
                        .findFirst()
                        .orElse(null),
                node.membership().map(Membership::minimum).orElse(null),
                node.role() == Role.PRIMARY ? (int) inSync : null,
                node.holdReason().orElse(null),
                members.stream().map(this::replica).toList(),
                integrity);
    }

    private Status.Replica replica(MemberStatus status) {
        Member member = status.member();
        return new Status.Replica(
                member.name(),
                status.primary() ? "primary" : "secondary",
                status.condition().label(),
                status.promotable(),
                member.monitor(),
                member.listen(),
                lastHeardMs(status),
                progress(status).orElse(null),
                status.error()
                        .filter(_ -> status.condition() == Condition.DISCONNECTED)
                        .orElse(null));
    }

    private Optional<Status.SyncProgress> progress(MemberStatus member) {
        return member.session().flatMap(resyncs);
    }

    /// Returns the member that stands for the peer of a pair; null if there is none.
    public Status.@Nullable Peer peer() {
        return node.members().stream()
                .filter(it -> node.role() == Role.PRIMARY ? !it.primary() : it.primary())
                .min(Comparator.comparing(MemberReport::isConnected))
                .map(it -> new Status.Peer(it.member().monitor(), isConnected(it), lastHeardMs(it)))
                .orElse(null);
    }

    private @Nullable Long lastHeardMs(MemberStatus member) {
        return NodeStatus.millisSince(member.heardNanos(), nanos);
    }

    private static boolean isConnected(MemberStatus member) {
        return member.condition() != Condition.DISCONNECTED;
    }

    /// Returns how much has to be compared or copied for the member that lacks most.
    ///
    /// @param markedBytes the extent of the primary's write-intent bitmap
    public long outOfSyncBytes(long markedBytes, long diskBytes) {
        Set<String> newcomers = node.membership().map(Membership::newcomers).orElse(Set.of());
        return node.members().stream()
                .filter(it -> it.condition() != Condition.IN_SYNC)
                .mapToLong(it -> progress(it)
                        .map(sync -> Math.max(0, sync.totalBytes() - sync.copiedBytes()))
                        .orElse(newcomers.contains(it.member().name()) ? diskBytes : markedBytes))
                .max()
                .orElse(0);
    }
}
