package dev.lockstep.colo.machine.core;

import dev.lockstep.colo.machine.Event;
import dev.lockstep.colo.machine.Member;
import dev.lockstep.colo.machine.Message;
import dev.lockstep.colo.machine.Nonce;
import dev.lockstep.colo.machine.Ownership;
import dev.lockstep.colo.machine.Settings;
import java.util.Optional;

/// What a node knows about one peer. It is part of a [NodeState], and changes only on the copy that a
/// [Transition] owns.
public class PeerState implements Cloneable {
    /// A request to the peer that is repeated until it is answered, beside any [Operation].
    ///
    /// @param call the number of the attempt in flight; 0 between attempts
    /// @param triedNanos when the last attempt began or ended
    /// @param refused whether the peer rejected the last attempt
    public record Attempt(long call, long triedNanos, boolean refused) {
        public static Attempt waiting(long nanos) {
            return new Attempt(0, nanos, false);
        }

        public static Attempt inFlight(long call, long nanos) {
            return new Attempt(call, nanos, false);
        }

        public static Attempt refusedAt(long nanos) {
            return new Attempt(0, nanos, true);
        }

        /// Whether no attempt is in flight, and an interval has passed since the last one.
        public boolean isDue(long nanos, long intervalNanos) {
            return call == 0 && nanos - triedNanos >= intervalNanos;
        }
    }

    /// The answer of a peer to a secondary that has no primary.
    ///
    /// @param known empty if the peer is a primary
    public record Answer(long nanos, Optional<Message.Known> known) {
        /// Returns the answer in the outcome of a [Message.Query], if it has one.
        public static Optional<Answer> of(Event outcome, long nanos) {
            return switch (outcome) {
                case Event.Replied(long _, Message.Known known) -> Optional.of(new Answer(nanos, Optional.of(known)));
                case Event.Refused refused
                when refused.refusal().isFromPrimary() -> Optional.of(new Answer(nanos, Optional.empty()));
                default -> Optional.empty();
            };
        }
    }

    /// A handover in flight, and the party that waits for its outcome.
    public record Handover(long call, Requester requester) {}

    /// The peer's name among the members; [Member#PEER] in a pair, and for a secondary's primary.
    public String name = Member.PEER;

    /// The session that the target is open for (secondary) or that writes go through (primary).
    public Optional<Nonce> session = Optional.empty();

    /// Whether the peer is in the session and was heard within the heartbeat time-out. It implies
    /// [#session] and [#everHeard]. The reverse does not hold: a secondary keeps the session of a silent primary.
    public boolean connected;

    /// The last test of the connections from the secondary to the primary. It may belong to an earlier session.
    public Optional<Event.ReturnPathTested> returnPath = Optional.empty();

    /// Whether this process has ever heard the peer.
    public boolean everHeard;

    /// When the peer was last heard; before that, when the process started.
    public long heardNanos;

    /// Primary: when the latest heartbeat was sent that the secondary confirmed.
    public long confirmedNanos;

    /// Primary: the heartbeat time-out of the secondary; the largest value if it is unknown.
    public long heartbeatTimeoutNanos = Long.MAX_VALUE;

    /// Primary: the stamp that was last sent in this session, and the number of that call until it is answered.
    long sentStamp;

    long stampCall;

    /// Primary: the ownership that the secondary of this session has confirmed.
    public Optional<Ownership> replicatedOwner = Optional.empty();

    /// Primary: the number of the `SetOwner` in flight, or 0.
    public long ownerCall;

    /// Secondary: the question for the peer's record, during role negotiation.
    public Attempt probe = Attempt.waiting(0);

    /// Secondary: the last answer to that question. The node of a pair keeps one only while either node is new.
    public Optional<Answer> answer = Optional.empty();

    public Optional<Handover> handover = Optional.empty();

    /// Enters a session. The message that begins it counts as a heartbeat.
    public void beginSession(Nonce next, long nanos) {
        session = Optional.of(next);
        heard(nanos);
    }

    /// Leaves the session, if there is one.
    public void endSession() {
        session = Optional.empty();
        connected = false;
    }

    /// Notes that the question for the peer's record has been sent. At most one is in flight.
    public void probeSent(long call, long nanos) {
        assert probe.call() == 0 : "a probe is in flight";
        probe = Attempt.inFlight(call, nanos);
    }

    /// Notes that the question for the peer's record has been answered or has failed.
    public void probeEnded(long nanos) {
        probe = Attempt.waiting(nanos);
    }

    /// Records a heartbeat or another message of the peer.
    public void heard(long nanos) {
        assert session.isPresent() : "a heartbeat outside a session";
        connected = true;
        everHeard = true;
        heardNanos = nanos;
    }

    /// Returns when the peer was last heard; empty if it never was.
    public Optional<Long> lastHeard() {
        return everHeard ? Optional.of(heardNanos) : Optional.empty();
    }

    /// Primary: whether the peer cannot have been promoted at a time, because it has confirmed a recent heartbeat.
    public boolean grantsLease(long nanos, Settings settings) {
        return session.isPresent()
                && nanos - confirmedNanos < Math.min(settings.heartbeatTimeoutNanos(), heartbeatTimeoutNanos);
    }

    /// Asserts what the comments of the fields state.
    void assertInvariants() {
        assert !connected || (session.isPresent() && everHeard) : "connected without a session";
    }

    public PeerState copy() {
        try {
            return (PeerState) clone();
        } catch (CloneNotSupportedException e) {
            throw new AssertionError(e);
        }
    }
}
