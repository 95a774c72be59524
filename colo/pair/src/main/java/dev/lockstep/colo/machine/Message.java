package dev.lockstep.colo.machine;

import java.util.List;
import java.util.Optional;
import java.util.Set;

/// The requests and replies between the two nodes.
///
/// Each request is one command of the peer's monitor. It may arrive late, twice or never; the session,
/// generation or epoch that it carries makes that harmless.
public sealed interface Message {
    /// A request.
    sealed interface Request extends Message {}

    /// A successful reply. A rejection is a [Refusal].
    sealed interface Reply extends Message {}

    /// Asks for a secondary's record, answered by [Known].
    ///
    /// @param joining whether a [Join] is to follow, so that the link first checks sizes and addresses
    /// @param source the content of the sender's disks, if its link is to compare them with the peer's where the
    ///     `FillRule` requires that. It is not sent
    record Query(boolean joining, Optional<DiskContent> source) implements Request {
        /// The query that precedes a forced [Join].
        public static final Query BEFORE_JOIN = new Query(true, Optional.empty());

        /// The query of role negotiation.
        public static final Query RECORD_ONLY = new Query(false, Optional.empty());

        /// Returns this query with a comparison.
        public Query comparing(DiskContent content) {
            return new Query(joining, Optional.of(content));
        }
    }

    /// A secondary's record.
    ///
    /// @param allowOverwrite whether the secondary was started with `--force`
    /// @param sameDisk whether the record is known to describe the secondary's disk
    /// @param diverged the secondary's write-intent bitmap, which the runtime of the asking node has merged
    ///     into its own before the reply reaches the machine
    /// @param view empty in a pair
    record Known(
            Optional<DurableRecord> record,
            Nonce incarnation,
            boolean allowOverwrite,
            boolean sameDisk,
            Optional<Diverged> diverged,
            Details details,
            Optional<View> view)
            implements Reply {
        /// Returns this reply with the content of the write-intent bitmap.
        public Known with(Optional<Diverged> bitmap) {
            return new Known(record, incarnation, allowOverwrite, sameDisk, bitmap, details, view);
        }

        /// Returns what the secondary's disks hold.
        public DiskContent content() {
            return details.content();
        }
    }

    /// The part of [Known] that a member adds.
    ///
    /// @param hearsPrimary whether the member is connected to a primary
    /// @param working whether its disk works
    /// @param sweep the number of its last sweep; -1 if it has no bitmap
    /// @param modifiedMillis when its disk was last written before its process started, by the clock of its host.
    ///     It is 0 if unknown, and [#RUNNING] if the member has had every write since its last session
    record View(Enrolment enrolment, boolean hearsPrimary, boolean working, long sweep, long modifiedMillis) {
        /// Later than any time.
        public static final long RUNNING = Long.MAX_VALUE;
    }

    /// The part of [Known] that describes the secondary's settings and its last session.
    ///
    /// @param wantsRole whether the secondary can serve the clients of a primary that has crashed, which should
    ///     therefore hand over to it
    /// @param upToDate whether the secondary's disk has every write that was acknowledged in its last session
    /// @param stamp its last [Stamp], or 0 if it has none
    /// @param content what its disks hold. The link of the asking node puts the result of a comparison here
    record Details(
            ModeChoice mode,
            long heartbeatTimeoutNanos,
            Optional<Ownership> owner,
            boolean wantsRole,
            boolean upToDate,
            long stamp,
            DiskContent content) {}

    /// Begins a session, answered by [Joined].
    ///
    /// @param incarnation that of the [Known] on which the decision was made
    /// @param before the primary's record that the decision was made on
    /// @param identity what both nodes store
    /// @param admission empty in a pair
    /// @param shrink the primary's size of a disk that is larger on the receiver. A receiver that would accept the
    ///     join takes this size instead, and replies with [Acknowledged]
    record Join(
            Nonce session,
            Nonce incarnation,
            Optional<DurableRecord> before,
            SyncMode sync,
            boolean force,
            Identity identity,
            Optional<Admission> admission,
            Optional<Grow> shrink)
            implements Request {}

    /// The part of a [Join] that the primary of a volume with members adds.
    ///
    /// @param membership the record that names the sender as the primary
    /// @param member the receiver's name
    /// @param sweep the number of the primary's last sweep
    /// @param survivor whether the receiver has every acknowledged write, and so stays promotable during its resync
    /// @param restarted whether the receiver has restarted with every flushed write, and stays promotable until the
    ///     primary continues without it
    record Admission(Membership membership, String member, long sweep, boolean survivor, boolean restarted) {}

    /// The target is open for the session.
    ///
    /// @param marks a member's write-intent bitmap, which its runtime adds to the reply
    record Joined(Nonce session, Optional<Diverged> marks) implements Reply {
        public Joined(Nonce session) {
            this(session, Optional.empty());
        }
    }

    /// Notifies a member that every earlier write is durable on all members. See `Sweep`.
    record SweepMarks(Nonce session, long sweep) implements Request {}

    /// Has a secondary store a number that grows while the volume is written. A disk that was restored from a snapshot
    /// has a lower one than its peers.
    record Stamp(Nonce session, long stamp) implements Request {}

    /// Notifies the primary that a member is about to stop. It replies when the marks of the idle regions are cleared.
    record Stopping(Nonce session) implements Request {}

    /// A request that a member handles at once, beside its operation.
    sealed interface AboutSnapshots extends Request {}

    /// Has a secondary store the membership record.
    record Announce(Nonce session, Membership membership) implements AboutSnapshots {}

    /// Has a secondary run a phase of a snapshot.
    ///
    /// @param attempt increases with each attempt of the session
    /// @param anchorFor the member that copies snapshots up to this boundary; empty for a snapshot
    record TakeSnapshot(Nonce session, long attempt, SnapshotPhase phase, Nonce id, Optional<String> anchorFor)
            implements AboutSnapshots {}

    /// Asks the primary for a hidden boundary on a member and on the holder of snapshots that it lacks.
    record CutAnchor(Nonce id, String member, String holder) implements AboutSnapshots {}

    /// Asks a member in either role for its snapshots, answered by [SnapshotList].
    record ListSnapshots() implements AboutSnapshots {}

    /// The snapshots that a member can supply.
    ///
    /// @param anchor the anchor of the copy that the member itself is making
    record SnapshotList(List<Nonce> ids, Optional<Nonce> anchor) implements Reply {}

    /// Asks a member to become the primary. The sender has stopped serving under this record.
    ///
    /// @param equal the members whose disks are equal to the sender's, and the sender if it stays
    record HandOver(Membership membership, Set<String> equal) implements Request {}

    /// Gives the secondary of a pair its name as a member, answered by [Named].
    record Name(Nonce session, String name) implements Request {}

    /// The secondary has stored its name.
    ///
    /// @param primary the primary as the secondary reaches it
    record Named(Member primary) implements Reply {}

    /// Makes everything written so far the checkpoint `epoch`, and ends a resync. Answered by [Checkpointed].
    ///
    /// @param withMemory whether it commits only together with the memory of the standby guest
    record Checkpoint(Nonce session, Nonce generation, long epoch, boolean withMemory) implements Request {
        /// Creates the request for a checkpoint of the disks alone.
        public Checkpoint(Nonce session, Nonce generation, long epoch) {
            this(session, generation, epoch, false);
        }
    }

    /// The checkpoint is durable.
    record Checkpointed(long epoch) implements Reply {}

    /// Ends the session with a last checkpoint, answered by [Checkpointed].
    record Leave(Nonce session, Nonce generation, long epoch) implements Request {}

    /// Notifies the peer that the sender has continued without it, under this identity.
    record PeerStale(Identity identity) implements Request {}

    /// Notifies the secondary that the primary of a session holds its writes if the secondary falls silent.
    record WillHold(Nonce session) implements Request {}

    /// Asks the secondary to become the primary. The sender has stopped serving this generation.
    ///
    /// @param epoch the highest epoch that the secondary can have from the sender's last session
    /// @param clean whether the sender has left cleanly and waits to be joined as the secondary
    record TakeOver(Nonce generation, long epoch, boolean clean) implements Request {
        /// Returns the request of a node that has stopped serving with this record.
        public static TakeOver from(DurableRecord record) {
            // After an unclean end the secondary may have taken a checkpoint whose reply was lost.
            return withoutRejoin(record.identity().generation(), record.epoch() + (record.open() ? 1 : 0));
        }

        /// Returns the request of a node that does not wait to be joined.
        public static TakeOver withoutRejoin(Nonce generation, long epoch) {
            return new TakeOver(generation, epoch, false);
        }

        /// Returns the request of a switchover, after which the sender waits to be joined.
        public static TakeOver withRejoin(DurableRecord record) {
            return new TakeOver(record.identity().generation(), record.epoch(), true);
        }
    }

    /// Grows a disk of a secondary that is not connected.
    record Grow(String disk, long bytes) implements Request {}

    /// Replicates the ownership of the volume.
    record SetOwner(Nonce session, Ownership owner) implements Request {}

    /// The reply to a request that has no result.
    record Acknowledged() implements Reply {}
}
