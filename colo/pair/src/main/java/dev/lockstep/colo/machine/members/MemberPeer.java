package dev.lockstep.colo.machine.members;

import dev.lockstep.colo.machine.Membership;
import dev.lockstep.colo.machine.Message;
import dev.lockstep.colo.machine.Nonce;
import dev.lockstep.colo.machine.Refusal;
import dev.lockstep.colo.machine.Timing;
import dev.lockstep.colo.machine.core.PeerState;
import java.util.BitSet;
import java.util.Optional;

/// What a node knows about another member: as the primary its session, and as a secondary its last answer.
public final class MemberPeer extends PeerState {
    /// The progress of the primary's session with the member, in order.
    public enum Stage {
        /// There is no session.
        ABSENT,
        /// Waits for the member's record.
        QUERYING,
        /// Waits for the member to accept the session.
        JOINING,
        /// Opens the remote child.
        ATTACHING,
        /// Compares the marked regions, and copies what differs.
        COPYING,
        /// Proves by a flush that the member has missed no write.
        FLUSHING,
        /// Waits until the member has the volume's owner.
        FLUSHED,
        /// Waits for the member to store that it is complete.
        COMPLETING,
        /// Both disks are equal, apart from the requests in flight.
        EQUAL
    }

    public Stage stage = Stage.ABSENT;

    /// The call or long action that the session waits for, or 0.
    long ticket;

    /// The request that began the session.
    Optional<Message.Join> join = Optional.empty();

    /// The regions that the member's bitmap marked when the session began; empty if it has no bitmap.
    Optional<BitSet> regions = Optional.empty();

    /// Whether its disk had no complete copy of the volume when it joined.
    boolean incomplete;

    /// Whether the member has every acknowledged write, and no further one is acknowledged without it.
    public boolean required;

    /// Whether the member's disk was equal to this one at a switchover, and nothing has been written since.
    public boolean equalAtSwitchover;

    /// The state of the snapshots that was last sent in this session, and the number of that call until it is answered.
    Optional<Membership.Snapshots> announced = Optional.empty();

    long announceCall;

    /// The session that the last sweep has flushed.
    Optional<Nonce> sweptSession = Optional.empty();

    /// From when a member that is not required may be removed from the in-sync set.
    long droppableNanos;

    /// Until when a member that has announced a restart stays in the in-sync set.
    long awaitedUntilNanos;

    /// From when the next session may be tried.
    long retryNanos;

    /// How many sessions have been lost since the member was last equal.
    int failedSessions;

    /// Whether the next session may overwrite a disk of another volume, or any other data.
    boolean force;

    /// When an operator has set [#force].
    long forcedNanos;

    /// Why the last session, or the attempt at one, has failed.
    Optional<Refusal> error = Optional.empty();

    MemberPeer(String name, long nanos) {
        this.name = name;
        droppableNanos = nanos;
        awaitedUntilNanos = nanos;
        retryNanos = nanos;
        probe = Attempt.waiting(nanos - Timing.PROBE_NANOS);
    }

    /// Returns the terms of the last session.
    Optional<Message.Admission> admission() {
        return join.flatMap(Message.Join::admission);
    }

    boolean isAwaited(long nanos) {
        return nanos - awaitedUntilNanos < 0;
    }

    boolean isEqual() {
        return stage == Stage.EQUAL;
    }

    /// Enters a stage that waits for a ticket, or for none.
    void await(Stage next, long nextTicket) {
        stage = next;
        ticket = nextTicket;
    }

    @Override
    public MemberPeer copy() {
        return (MemberPeer) super.copy();
    }
}
