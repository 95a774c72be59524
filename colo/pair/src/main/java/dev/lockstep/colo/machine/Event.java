package dev.lockstep.colo.machine;

import java.util.List;
import java.util.Optional;

/// An input of the state machine. A node handles one event at a time.

public sealed interface Event {
    /// Whether this event is the outcome of the long action or the call with a ticket.
    default boolean ends(long ticket) {
        return ticket != 0
                && switch (this) {
                    case Done done -> done.ticket() == ticket;
                    case Stored stored -> stored.ticket() == ticket;
                    case Failed failed -> failed.ticket() == ticket;
                    case MembershipReplaced replaced -> replaced.ticket() == ticket;
                    case Replied replied -> replied.call() == ticket;
                    case Refused refused -> refused.call() == ticket;
                    case Unreachable unreachable -> unreachable.call() == ticket;
                    default -> false;
                };
    }

    /// Returns why a long action or a call failed; empty if this event reports success.
    default Optional<String> failure() {
        return switch (this) {
            case Failed failed -> Optional.of(failed.reason());
            case Refused refused -> Optional.of(refused.refusal().reason());
            case Unreachable unreachable -> Optional.of(unreachable.reason());
            default -> Optional.empty();
        };
    }

    /// The node's own clock, every [Timing#TICK_NANOS] from [ReplicaState#nextClockNanos].
    record Clock() implements Event {}

    /// A heartbeat of a session, or the reply to one, arrived.
    record Heard(Nonce session) implements Event {}

    /// Primary: the secondary confirmed the heartbeat that was sent at `sentNanos`.
    record Confirmed(Nonce session, long sentNanos) implements Event {}

    /// Primary: the secondary reported that it is about to stop. After its restart, a failover needs force.
    record SecondaryStopping(Nonce session) implements Event {}

    /// Primary: the secondary reported how full its buffers are.
    record Buffered(Nonce session, BufferUse use) implements Event {}

    /// The secondary of a session has tested whether it can connect to its primary.
    ///
    /// @param fault why it cannot; empty if it can
    record ReturnPathTested(Nonce session, Optional<String> fault) implements Event {}

    /// Primary: the last grant, as it was read from the arbiter.
    record GrantRead(Claim.Grant grant) implements Event {}

    /// The node has read its unproven disks up to their first data.
    record Checked(DiskContent content) implements Event {}

    /// The heartbeat's connection broke.
    ///
    /// @param session the heartbeat's session; empty for the node's only one
    record LinkLost(Optional<Nonce> session, String reason) implements Event {}

    /// The arbiter's membership record has been read. The read may be older than the node's own last change.
    record MembershipRead(Optional<Membership> stored) implements Event {}

    /// The arbiter has answered an [Action.ReplaceMembership].
    ///
    /// @param stored the record that it holds now
    record MembershipReplaced(long ticket, Optional<Membership> stored) implements Event {}

    /// Member: its write-intent bitmap has marks. The runtime reports this before a stop, and on a primary at the
    /// interval of the sweeps.
    record Marked() implements Event {}

    /// Primary: a write or a flush of a client has completed, for the first time since the promotion or since the last
    /// [Action.WatchWrites].
    record Written() implements Event {}

    /// Member: the boundaries of its journal, oldest first. The runtime reports them at the start and after each
    /// change.
    record HistoryChanged(List<Boundary> history) implements Event {}

    /// The peer sent a request, to be answered under the number `call`.
    record PeerRequest(long call, Message.Request request) implements Event {}

    /// An operator or a manager gave a command, to be answered under the number `request`.
    record OperatorCommand(long request, Order order) implements Event {}

    /// The peer answered an [Action.Send].
    record Replied(long call, Message.Reply reply) implements Event {}

    /// The peer rejected an [Action.Send].
    record Refused(long call, Refusal refusal) implements Event {}

    /// An [Action.Send] was not delivered, or its reply was lost.
    record Unreachable(long call, String reason) implements Event {}

    /// The record of an [Action.Store] is on stable storage. Stores finish in order.
    record Stored(long ticket, DurableRecord record) implements Event {}

    /// A long action has completed.
    record Done(long ticket) implements Event {}

    /// A long action has failed.
    record Failed(long ticket, FailureSource source, String reason) implements Event {}

    /// On a primary: the remote child failed a request. On a secondary: its disk or its buffers failed a
    /// request of the primary.
    ///
    /// @param session the remote child's session; empty for the node's only one
    record RemoteFailed(Optional<Nonce> session, String reason) implements Event {}

    /// The local disk failed a request or did not answer it in time.
    ///
    /// @param flush whether the request was a flush, so that completed writes may be lost
    record DiskFailed(String reason, boolean flush) implements Event {}

    /// The local disk lacks data that it had: it was truncated or replaced, for example. The machine treats it as
    /// failed, and starts no [Action.TestDisk] until it has stored the disk as [DiskIdentity#CHANGED].
    record DiskDamaged(String reason) implements Event {}

    /// The resync of a session has reached the end of the disk.
    record Copied(Nonce session) implements Event {}

    /// A secondary's buffers are more than 80 % full.
    record Filling() implements Event {}

    /// A secondary's guest is about to write for the first time since the checkpoint, or a start found
    /// such writes in durable buffers.
    record GuestWrote() implements Event {}

    /// The first client has connected, or the last one has gone.
    ///
    /// @param wereCutOff whether the last one has gone, and one of them did not close the disk
    record Clients(boolean present, boolean wereCutOff) implements Event {}

    /// Where a failure came from.
    enum FailureSource {
        /// The local disk or buffers.
        LOCAL,
        /// The remote child.
        REMOTE,
        /// The state file.
        STATE_FILE,
        /// The arbiter cannot be reached, or does not grant the claim yet.
        ARBITER,
        /// The arbiter has granted the peer's claim.
        PEER_PROMOTED
    }
}
