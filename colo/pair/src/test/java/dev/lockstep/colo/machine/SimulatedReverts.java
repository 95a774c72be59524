package dev.lockstep.colo.machine;

import static dev.lockstep.colo.machine.Invariants.require;

import dev.lockstep.colo.machine.MemberWorkload.Request;
import dev.lockstep.colo.machine.SimulatedJournal.Entry;
import java.util.ArrayList;
import java.util.BitSet;
import java.util.HashMap;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Set;

/// The runtime of a revert, which writes like a client, and the rules for what clients see after one.
///
/// Each write of a revert has a value of its own, so that the rules for lost writes apply to it too.
final class SimulatedReverts {
    static final String WHOLE = "after a revert, clients see only the snapshot and later writes";
    static final String ONCE = "a revert is not repeated after a client has written";

    /// A revert on one primary.
    static final class Run {
        final long ticket;
        final Entry snapshot;
        final BitSet unwritten;
        final List<Request> unacknowledged = new ArrayList<>();
        boolean flushed;

        Run(long ticket, Entry snapshot) {
            this.ticket = ticket;
            this.snapshot = snapshot;
            unwritten = (BitSet) snapshot.saved.clone();
        }
    }

    private final MemberWorld world;

    /// For each value that a revert has written, the client's value that it stands for.
    private final Map<Integer, Integer> originals = new HashMap<>();

    /// For each value that a client has written after a revert, that revert.
    private final Map<Integer, Long> writtenAfter = new HashMap<>();

    /// The snapshot of each revert that a member has stored.
    private final Map<Long, Nonce> targets = new HashMap<>();

    /// The reverts after which a write of a client has been acknowledged.
    private final Set<Long> followed = new HashSet<>();

    SimulatedReverts(MemberWorld world) {
        this.world = world;
    }

    private static long revertedAt(MemberHost host) {
        return host.up()
                .membership()
                .flatMap(Membership::snapshots)
                .map(Membership.Snapshots::revertedAt)
                .orElse(0L);
    }

    /// Called when a member has stored a membership record.
    void stored(Membership record) {
        record.revertTo()
                .ifPresent(id -> targets.put(record.snapshots().orElseThrow().revertedAt(), id));
    }

    /// Whether an operator or a restore may have taken the volume back to an earlier state.
    private boolean isExempt() {
        return world.invariants.forced || world.invariants.restored;
    }

    /// Called when a primary accepts a client's request.
    void serves(MemberHost host) {
        long revert = targets.isEmpty() ? 0 : revertedAt(host);
        Nonce target = targets.get(revert);
        for (int block = 0; target != null && block < Host.BLOCKS && !isExempt(); block++) {
            int value = host.disk[block];
            require(
                    writtenAfter.getOrDefault(value, 0L) == revert
                            || original(value) == original(world.snapshots.content(target)[block]),
                    WHOLE);
            world.reach(MemberProbe.SERVED_AFTER_A_REVERT);
        }
    }

    private int original(int value) {
        return originals.getOrDefault(value, value);
    }

    /// Called when a primary accepts a client's write.
    void writes(MemberHost host, int value) {
        if (!targets.isEmpty()) {
            serves(host);
            writtenAfter.put(value, revertedAt(host));
        }
    }

    /// Called when a primary acknowledges a request.
    void acknowledged(MemberHost host, Request request) {
        if (host.revert != null) {
            host.revert.unacknowledged.remove(request);
        }
        Optional.ofNullable(writtenAfter.get(request.value)).ifPresent(followed::add);
    }

    /// Begins the writes, after the last request of a client.
    void begin(MemberHost host, Action.Revert action) {
        Optional<Entry> snapshot = host.journal.find(action.id());
        if (snapshot.isEmpty()) {
            fail(host, action.ticket());
        } else {
            host.revert = new Run(action.ticket(), snapshot.get());
        }
    }

    private void fail(MemberHost host, long ticket) {
        host.revert = null;
        world.post(host, new Event.Failed(ticket, Event.FailureSource.LOCAL, "a request has failed"));
    }

    /// Fails the revert of a data path that is closed.
    void cancel(MemberHost host) {
        if (host.revert != null) {
            world.reach(MemberProbe.REVERT_INTERRUPTED);
            fail(host, host.revert.ticket);
        }
        for (Action action : List.copyOf(host.pending)) {
            if (action instanceof Action.Revert revert && host.pending.remove(action)) {
                fail(host, revert.ticket());
            }
        }
    }

    /// Takes the next step of a host's revert, and returns whether there was one.
    boolean advance(MemberHost host) {
        Run run = host.revert;
        if (run == null || !host.runs()) {
            return false;
        }
        int block = run.unwritten.nextSetBit(0);
        if (run.snapshot.damaged || !host.requests.containsAll(run.unacknowledged)) {
            // The other requests end first.
            if (run.unacknowledged.stream().anyMatch(host.requests::contains)) {
                return false;
            }
            fail(host, run.ticket);
        } else if (block >= 0 && host.reachesDisks() && !host.isBusy(block)) {
            int value = world.value();
            originals.put(value, original(run.snapshot.blocks[block]));
            run.unwritten.clear(block);
            run.unacknowledged.add(world.workload.issueWrite(host, block, value));
        } else if (block >= 0 || !run.unacknowledged.isEmpty() || !host.reachesDisks()) {
            return false;
        } else if (!run.flushed && world.mutation.flushesReverts()) {
            run.flushed = true;
            run.unacknowledged.add(world.workload.issueFlush(host));
        } else {
            require(isExempt() || !followed.contains(revertedAt(host)), ONCE);
            host.revert = null;
            host.step(new Event.Done(run.ticket));
        }
        return true;
    }

    /// Whether a revert waits for a snapshot that none of these members has.
    boolean isStuck(Membership record, List<MemberHost> members) {
        return record.revertTo()
                .filter(id -> members.stream().noneMatch(it -> it.journal.holds(id) && !it.truncated))
                .isPresent();
    }
}
