package dev.lockstep.colo.machine;

import java.util.Optional;

/// What a node knows about one peer. It is part of a [ReplicaState], and changes only on the copy that a
/// [Transition] owns.
sealed class PeerState implements Cloneable permits MemberState {
    /// A request to the peer that is repeated until it is answered, beside any [Operation].
    ///
    /// @param call the number of the attempt in flight; 0 between attempts
    /// @param triedNanos when the last attempt began or ended
    /// @param refused whether the peer rejected the last attempt
    record Attempt(long call, long triedNanos, boolean refused) {
        static Attempt waiting(long nanos) {
            return new Attempt(0, nanos, false);
        }

        static Attempt inFlight(long call, long nanos) {
            return new Attempt(call, nanos, false);
        }

        static Attempt refusedAt(long nanos) {
            return new Attempt(0, nanos, true);
        }
    }

    /// A [Message.TakeOver] in flight, and the party that waits for its outcome.
    record Handover(long call, Requester requester) {}

    /// The peer's name among the members; [Member#PEER] in a pair, and for a secondary's primary.
    String name = Member.PEER;

    /// The session that the target is open for (secondary) or that writes go through (primary).
    Optional<Nonce> session = Optional.empty();

    /// Whether the peer is in the session and was heard within the heartbeat time-out.
    boolean connected;

    /// The last test of the connections from the secondary to the primary. It may belong to an earlier session.
    Optional<Event.ReturnPathTested> returnPath = Optional.empty();

    /// Whether this process has ever heard the peer.
    boolean everHeard;

    /// When the peer was last heard; before that, when the process started.
    long heardNanos;

    /// Primary: when the latest heartbeat was sent that the secondary confirmed.
    long confirmedNanos;

    /// Primary: the heartbeat time-out of the secondary; the largest value if it is unknown.
    long heartbeatTimeoutNanos = Long.MAX_VALUE;

    /// Primary: whether the secondary's release records the volume's owner.
    boolean tracksOwner;

    /// Primary: the ownership that the secondary of this session has confirmed.
    Optional<Ownership> replicatedOwner = Optional.empty();

    /// Primary: the number of the [Message.SetOwner] in flight, or 0.
    long ownerCall;

    /// Primary: the baseline of the write-intent bitmap, which covers everything that the peer lacks. It is the
    /// generation in which the peer last held everything, or that of an unfinished resync, [Nonce#inverted].
    /// A member has the baseline of its last sweep here, in either role; see [Sweep].
    Optional<Nonce> lastSynced = Optional.empty();

    /// Primary: how full the secondary's buffers were at its last heartbeat.
    Optional<BufferUse> buffers = Optional.empty();

    /// Primary: the pending notice to a lost peer that it is outdated.
    Optional<Attempt> outdateNotice = Optional.empty();

    /// Secondary: the question for the peer's record, during role negotiation.
    Attempt probe = Attempt.waiting(0);

    /// Secondary: whether resuming with the peer failed, so that the next attempt resynchronises.
    boolean resumeFailed;

    Optional<Handover> handover = Optional.empty();

    /// Secondary: whether the peer has rejected a handover since the last role change.
    boolean takeOverRefused;

    /// Whether both disks are known to have writes that the other lacks.
    boolean splitBrain;

    /// Records a heartbeat or another message of the peer.
    void heard(long nanos) {
        connected = true;
        everHeard = true;
        heardNanos = nanos;
    }

    /// Returns when the peer was last heard; empty if it never was.
    Optional<Long> lastHeard() {
        return everHeard ? Optional.of(heardNanos) : Optional.empty();
    }

    /// Primary: whether the peer cannot have been promoted at a time, because it has confirmed a recent heartbeat.
    boolean grantsLease(long nanos, Settings settings) {
        return session.isPresent()
                && nanos - confirmedNanos < Math.min(settings.heartbeatTimeoutNanos(), heartbeatTimeoutNanos);
    }

    PeerState copy() {
        try {
            return (PeerState) clone();
        } catch (CloneNotSupportedException e) {
            throw new AssertionError(e);
        }
    }
}
