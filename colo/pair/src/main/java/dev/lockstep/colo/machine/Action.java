package dev.lockstep.colo.machine;

import java.util.BitSet;
import java.util.Optional;
import java.util.Set;

/// An output of the state machine. The actions of a step are carried out in order.
///
/// A long action has a ticket, runs in the background, and ends in an [Event] with that ticket. The
/// others complete before the next action begins. An event whose ticket is no longer awaited is ignored.
public sealed interface Action {
    /// Long: makes a record durable, after the baseline of the write-intent bitmap. Ends in
    /// [Event.Stored]. Stores run in order.
    ///
    /// @param disk the state file names the present disk only if this is [DiskIdentity#SAME]
    /// @param owner the volume's owner, which is stored with the record
    /// @param enrolment the node's name and membership record, which are stored with the record; empty in a pair
    /// @param stamp see [Message.Stamp]
    /// @param leaseNanos the longest read lease that a heartbeat confirmed by this node may grant
    record Store(
            long ticket,
            DurableRecord record,
            Optional<Nonce> lastSynced,
            DiskIdentity disk,
            Optional<Ownership> owner,
            Optional<Enrolment> enrolment,
            long stamp,
            long leaseNanos)
            implements Action {}

    /// Long, primary: flushes all disks, so that a later [Drain] has little to flush.
    /// With members, this and [Drain] fail only for the local disk.
    record Flush(long ticket) implements Action {}

    /// Long, primary: waits for the writes in flight, except held ones, and then flushes the local disk and the peers
    /// of these sessions. It fails for a session that has failed a request at any earlier time.
    record FlushMembers(long ticket, Set<Nonce> sessions) implements Action {}

    /// Long: clears the marks of the regions that have not been written since the sweep before the previous one.
    record SweepMarks(long ticket) implements Action {}

    /// Long: replaces the arbiter's membership record if it equals `expected`. Ends in [Event.MembershipReplaced], or
    /// in [Event.Failed] if the outcome is unknown.
    ///
    /// @param history names the volume. See also [Claim#allowsMembers]
    /// @param fences the member for which the fence command runs first
    record ReplaceMembership(
            long ticket, Identity history, Optional<Membership> expected, Membership next, Optional<String> fences)
            implements Action {}

    /// Long: waits until no request of the guest, or of a secondary's target, is in flight, and flushes.
    /// It fails if the guest is opened first.
    ///
    /// @param next on a secondary, the checkpoint that its new buffers are for. Durable buffers are named
    ///     after it, so that a record that is stored afterwards finds them
    record Drain(long ticket, Optional<Identity> next) implements Action {}

    /// Long, secondary: closes the session's connections, waits for their requests, and flushes the disk.
    /// No request of the session is admitted once it has begun.
    record Fence(long ticket) implements Action {}

    /// Long, primary: opens the remote child for a session and flushes both disks. Every later write
    /// goes to both.
    record Attach(long ticket, String member, Nonce session) implements Action {}

    /// Long, primary: copies the out-of-sync blocks from the attached secondary to the local disk, and flushes. The
    /// guest is held.
    record CopyBack(long ticket) implements Action {}

    /// Long: commits the buffers to the disk after a failover to the checkpoint, while the guest is served.
    record Commit(long ticket) implements Action {}

    /// Long: submits a claim to the arbiter.
    record AskArbiter(long ticket, Claim claim) implements Action {}

    /// Long: fails the primary's data path at once, and builds that of a secondary without a checkpoint.
    record Demote(long ticket) implements Action {}

    /// Long: grows a disk and rebuilds the data path for the same role. A primary's guest stays held.
    record Grow(long ticket, String disk, long bytes) implements Action {}

    /// Long: repeats the kind of request that the local disk failed, without changing its content.
    record TestDisk(long ticket) implements Action {}

    /// Long, primary: waits until no request of the held guest is in flight, and until the members' disks are equal
    /// after a failed write. It does not flush, and fails if the guest is opened first.
    record Quiesce(long ticket) implements Action {}

    /// A long action on a member's journal. One that changes the journal posts an [Event.HistoryChanged] before it
    /// ends.
    sealed interface OnJournal extends Action {
        long ticket();
    }

    /// Runs a phase of a snapshot on the local disk.
    ///
    /// @param anchor whether the boundary stays hidden after its commit
    record TakeSnapshot(long ticket, SnapshotPhase phase, Nonce id, boolean anchor) implements OnJournal {}

    /// Removes a boundary, and keeps all others readable.
    record DeleteBoundary(long ticket, Nonce id) implements OnJournal {}

    /// Adds snapshots of another member, and loses no local one.
    ///
    /// @param anchor a later boundary with the same content on both members
    record CopySnapshots(long ticket, String holder, Nonce anchor, Set<Nonce> ids) implements OnJournal {}

    /// Primary: waits for the last requests of the clients. It then writes the blocks that have changed since a
    /// snapshot back, and flushes, as a client would.
    record Revert(long ticket, Nonce id) implements OnJournal {}

    /// Primary: asks for one [Event.Written].
    record WatchWrites() implements Action {}

    /// Holds new requests of the guest.
    record ShutGuest() implements Action {}

    /// Lets the guest's requests through again. It does nothing if they are not held.
    record OpenGuest() implements Action {}

    /// Disconnects the clients of this node's export, because the disk changes under them.
    record DisconnectClients(String reason) implements Action {}

    /// Fails the remote child, with what it has in flight.
    ///
    /// @param session the child's session; empty for every child
    record FailRemote(Optional<Nonce> session, String reason) implements Action {}

    /// Sends a request to the peer. Ends in [Event.Replied], [Event.Refused] or [Event.Unreachable].
    ///
    /// @param member the receiver; [Member#PEER] in a pair
    record Send(long call, String member, Message.Request request) implements Action {}

    /// Answers an [Event.PeerRequest].
    record Reply(long call, Message.Reply reply) implements Action {}

    /// Rejects an [Event.PeerRequest].
    record Refuse(long call, Refusal refusal) implements Action {}

    /// Answers an [Event.OperatorCommand]: done, or rejected with a reason.
    record Answer(long request, Optional<Refusal> refusal) implements Action {}

    /// Admits the primary of a session, and no other client, to the target.
    ///
    /// @param saving whether before-images are saved
    record OpenTarget(Nonce session, boolean saving) implements Action {}

    /// Switches to new, empty buffers: the disk as it is becomes the checkpoint.
    record SwapBuffers() implements Action {}

    /// Releases the buffers and stops saving before-images. The guest and the target are drained.
    record StopSaving() implements Action {}

    /// Serves the disk itself as the primary, without buffers.
    record DropBuffers() implements Action {}

    /// Primary: marks every block as out of sync.
    record InvalidatePeer() implements Action {}

    /// Begins to copy the out-of-sync blocks. Ends in [Event.Copied] or [Event.RemoteFailed].
    ///
    /// @param peerRegions the regions that a member's bitmap marks, which are compared together with the primary's
    ///     marks; empty in a pair, and for a member without a bitmap, whose whole disk is compared
    /// @param incomplete whether the member has no complete copy of the volume; false in a pair
    record StartCopy(Nonce session, Optional<BitSet> peerRegions, boolean incomplete) implements Action {
        public StartCopy(Nonce session, Optional<BitSet> peerRegions) {
            this(session, peerRegions, false);
        }
    }

    /// The start is complete: the process prints `ready:`.
    record Ready() implements Action {}

    /// The state has changed.
    ///
    /// @param alarming whether a fault caused it
    record Changed(State from, State to, String reason, long epoch, boolean alarming) implements Action {}

    /// The role has changed.
    record RoleChanged(Role role, RoleChange cause, String reason) implements Action {}

    /// Logs a warning.
    record Warn(String what) implements Action {}

    /// Ends the process, cleanly or with a failure.
    record Exit(Optional<String> failure) implements Action {}
}
