package dev.lockstep.colo.machine;

import dev.lockstep.colo.machine.MemberWorkload.Outcome;
import java.util.BitSet;
import java.util.Optional;
import org.jspecify.annotations.Nullable;

/// The connections of a primary's session with one member: the heartbeat and the remote child.
final class SimulatedSession {
    final Nonce id;
    final MemberHost primary;
    final MemberHost member;

    /// Whether requests are sent to the member.
    boolean attached;

    /// The blocks that the resync has yet to compare; null if there is no resync.
    @Nullable
    BitSet uncopied;

    private final MemberWorld world;
    private final Network.Link link;

    /// The member's process that the heartbeat is connected to; null after that connection has ended.
    private @Nullable Nonce listener;

    private boolean failed;
    private long respondedNanos;

    SimulatedSession(MemberWorld world, Nonce id, MemberHost primary, MemberHost member) {
        this.world = world;
        this.id = id;
        this.primary = primary;
        this.member = member;
        link = world.network.link(primary, member);
        listener = member.isUp() ? member.up().incarnation : id;
        respondedNanos = world.nanos();
    }

    /// Whether the remote child is attached and has not failed.
    boolean isOpen() {
        return attached && !failed;
    }

    /// Whether a request would get neither a reply nor an error now.
    boolean stalls() {
        return !link.up || member.paused || (isAdmitted() && member.drive.hangs());
    }

    /// Whether the member's target accepts this session's requests.
    boolean isAdmitted() {
        return id.equals(member.target);
    }

    /// Fails the remote child with its requests in flight. They may still be applied.
    void fail() {
        failed = true;
        uncopied = null;
        primary.requests.forEach(request -> request.remote.replace(this, Outcome.PENDING, Outcome.FAILED));
        primary.requests.removeIf(request -> request.isResync() && request.remote.containsKey(this));
    }

    /// Fails the remote child and reports that, once.
    void failAndReport(String reason) {
        if (isOpen() && primary.isUp()) {
            fail();
            world.post(primary, new Event.RemoteFailed(Optional.of(id), reason));
        }
    }

    /// Flushes the member's disk, and returns whether that succeeded. The session does not stall.
    boolean flush() {
        if (isOpen() && isAdmitted() && member.drive.flush()) {
            return true;
        }
        failAndReport("a flush failed");
        return false;
    }

    /// Closes both connections. The member notices that unless the link is down.
    void close() {
        fail();
        primary.sessions.remove(this);
        endHeartbeat();
    }

    /// Handles the break of a link's connection, which may spare those of the session.
    void connectionBroke() {
        if (link.up && world.chance(70)) {
            loseHeartbeat();
        }
        if (link.up && world.chance(70)) {
            failAndReport("the connection broke");
        }
    }

    private void loseHeartbeat() {
        if (listener != null) {
            world.post(primary, new Event.LinkLost(Optional.of(id), "the connection broke"));
            endHeartbeat();
        }
    }

    private void endHeartbeat() {
        if (link.up && isListening() && member.up().session().equals(Optional.of(id))) {
            world.post(member, new Event.LinkLost(Optional.empty(), "the primary's heartbeat connection ended"));
        }
        listener = null;
    }

    private boolean isListening() {
        return member.isUp() && member.up().incarnation.equals(listener);
    }

    /// Sends a heartbeat and applies the I/O time-out. A member answers also for a session that it has ended.
    void tick() {
        if (!stalls()) {
            respondedNanos = world.nanos();
        } else if (world.nanos() - respondedNanos > primary.up().settings().ioTimeoutNanos()) {
            failAndReport("no answer in time");
        }
        if (!link.up || member.paused || listener == null || (!world.faultFree && world.chance(10))) {
            return;
        }
        if (!isListening()) {
            loseHeartbeat();
            return;
        }
        if (!isAdmitted()) {
            failAndReport("the member has closed the connection");
        }
        boolean confirms = member.up().confirms(id);
        member.step(new Event.Heard(id));
        primary.step(new Event.Heard(id));
        if (confirms) {
            primary.step(new Event.Confirmed(id, world.nanos()));
        }
    }
}
