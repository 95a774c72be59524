package dev.lockstep.colo.machine;

import static dev.lockstep.colo.machine.Invariants.require;

import dev.lockstep.colo.machine.SimulatedJournal.Entry;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.Comparator;
import java.util.HashMap;
import java.util.HashSet;
import java.util.LinkedHashSet;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Set;

/// The cluster's catalog of snapshots, the runtime of the members' journals, and the rules for both.
final class SimulatedSnapshots {
    static final String SAME_CONTENT = "a snapshot reads on every holder as the volume did in its hold";
    static final String ENOUGH_COPIES = "a snapshot is complete only when the minimum of members has it durably";
    static final String NEEDS_TOMBSTONE = "a snapshot is removed only on a tombstone";
    static final String CONVERGES = "every member gets each snapshot that one has, and keeps no other boundary";

    /// The snapshots that were reported as complete, and have no tombstone.
    final List<Nonce> ready = new ArrayList<>();

    /// Whether transfers remain in [#stalled] instead of completing.
    boolean stallsTransfers;

    final List<Action.CopySnapshots> stalled = new ArrayList<>();

    private final MemberWorld world;
    private final Set<Nonce> tombstones = new LinkedHashSet<>();

    /// The primary's disk when the cut of each snapshot began.
    private final Map<Nonce, int[]> contents = new HashMap<>();

    /// The members that have committed each snapshot.
    private final Map<Nonce, Set<String>> committed = new HashMap<>();

    /// The version of the catalog that each process has received.
    private final Map<Nonce, Integer> received = new HashMap<>();

    private int version;

    SimulatedSnapshots(MemberWorld world) {
        this.world = world;
    }

    int[] content(Nonce id) {
        return Optional.ofNullable(contents.get(id)).orElseThrow();
    }

    /// Begins to take a snapshot. Each further order follows the answer to the previous one, after any delay.
    void take(MemberHost host) {
        if (host.runs() && host.up().membership().isPresent()) {
            world.command(
                    host,
                    host.up().membership().orElseThrow().snapshots().isEmpty()
                            ? new Order.AllowSnapshots()
                            : new Order.TakeSnapshot(SnapshotPhase.PREPARE, world.nonce()));
        }
    }

    void delete(Nonce id) {
        ready.remove(id);
        tombstones.add(id);
        version++;
    }

    /// Called when the cluster service receives the answer to a phase.
    void answered(MemberHost host, Order.TakeSnapshot order, boolean succeeded) {
        if (!succeeded || order.phase() == SnapshotPhase.ABORT) {
            if (contents.containsKey(order.id())) {
                delete(order.id());
            }
        } else if (order.phase() == SnapshotPhase.FLUSH) {
            int minimum = host.up().membership().orElseThrow().minimum();
            require(world.invariants.minimumOverridden || committers(order.id()).size() >= minimum, ENOUGH_COPIES);
            ready.add(order.id());
            version++;
            world.reach(MemberProbe.SNAPSHOT_TAKEN);
        } else if (world.faultFree || !world.chance(2)) {
            // Otherwise the service has crashed.
            SnapshotPhase next = !world.faultFree && world.chance(2)
                    ? SnapshotPhase.ABORT
                    : Map.of(SnapshotPhase.PREPARE, SnapshotPhase.HOLD, SnapshotPhase.HOLD, SnapshotPhase.CUT)
                            .getOrDefault(order.phase(), SnapshotPhase.FLUSH);
            long request = world.id();
            Order following = new Order.TakeSnapshot(next, order.id());
            host.orders.put(request, following);
            world.post(host, new Event.OperatorCommand(request, following));
        }
    }

    private Set<String> committers(Nonce id) {
        return committed.computeIfAbsent(id, _ -> new HashSet<>());
    }

    /// Passes changes of the catalog and of the journal to a process that runs.
    void poll(MemberHost host) {
        if (host.journal.hasNews) {
            host.journal.report();
        }
        if (host.runs() && host.up().hasMembers() && received.getOrDefault(host.up().incarnation, 0) != version) {
            received.put(host.up().incarnation, version);
            world.command(host, new Order.Retain(Set.copyOf(ready), tombstones));
        }
    }

    /// Called when a primary begins a cut on any member.
    void cuts(MemberHost primary, Nonce id) {
        contents.put(id, primary.disk.clone());
        world.invariants.read(primary);
    }

    /// Called when the state machine starts an action on its journal.
    void starts(MemberHost host, Action.OnJournal action) {
        switch (action) {
            case Action.TakeSnapshot it
            when it.phase() == SnapshotPhase.CUT && !it.anchor() && host.is(Role.PRIMARY) -> cuts(host, it.id());
            case Action.DeleteBoundary it -> {
                require(!host.journal.holds(it.id()) || tombstones.contains(it.id()), NEEDS_TOMBSTONE);
                committers(it.id()).remove(host.name);
            }
            default -> {}
        }
    }

    /// Completes an action on a journal.
    void finish(MemberHost host, Action.OnJournal action) {
        if (action instanceof Action.Revert revert) {
            world.reverts.begin(host, revert);
            return;
        }
        if (stallsTransfers && action instanceof Action.CopySnapshots transfer) {
            stalled.add(transfer);
            return;
        }
        boolean succeeded = switch (action) {
            case Action.TakeSnapshot it -> runPhase(host, it);
            case Action.CopySnapshots it -> copy(host, it);
            case Action.DeleteBoundary it -> {
                host.journal.delete(it.id());
                yield true;
            }
            case Action.Revert _ -> false;
        };
        host.journal.report();
        host.step(
                succeeded
                        ? new Event.Done(action.ticket())
                        : new Event.Failed(action.ticket(), Event.FailureSource.LOCAL, "the journal has failed"));
    }

    private boolean runPhase(MemberHost host, Action.TakeSnapshot action) {
        return switch (action.phase()) {
            case PREPARE -> {
                host.journal.prepare(action.id());
                yield host.drive.works();
            }
            case CUT -> host.journal.cut(action.id(), action.anchor());
            case FLUSH -> !world.mutation.flushesBoundaries() || host.drive.flush();
            case COMMIT -> {
                Optional<Entry> entry = host.journal.find(action.id()).filter(_ -> host.drive.works());
                entry.ifPresent(it -> {
                    it.durable = true;
                    committers(it.id).add(host.name);
                });
                yield entry.isPresent();
            }
            case HOLD, ABORT -> throw new Violation("not a phase of the journal: " + action);
        };
    }

    private boolean copy(MemberHost host, Action.CopySnapshots action) {
        MemberHost holder = world.host(action.holder());
        if (!holder.runs() || holder.truncated || !world.network.link(host, holder).up || !host.drive.works()) {
            return false;
        }
        boolean any = false;
        for (Nonce id : action.ids().stream()
                .sorted(Comparator.comparingLong(Nonce::low))
                .toList()) {
            any |= host.journal.fetch(holder.journal, action.anchor(), id);
        }
        if (any) {
            world.reach(
                    host.is(Role.PRIMARY) ? MemberProbe.SNAPSHOT_COPIED_TO_THE_PRIMARY : MemberProbe.SNAPSHOT_COPIED);
        }
        return any;
    }

    /// Checks every copy that a process offers, also of a snapshot that was never reported as complete.
    void check() {
        for (MemberHost host : world.hosts) {
            for (Entry entry : host.journal.entries) {
                if (entry.kind() == Boundary.Kind.SNAPSHOT && host.isUp() && !host.truncated) {
                    require(Arrays.equals(content(entry.id), host.journal.view(entry)), SAME_CONTENT);
                }
            }
        }
    }

    /// Whether the journals of the members have converged.
    boolean isSettled() {
        List<MemberHost> members = world.members();
        for (MemberHost member : members) {
            for (Entry entry : member.journal.entries) {
                if (entry.kind() == Boundary.Kind.HIDDEN || tombstones.contains(entry.id)) {
                    return false;
                }
                if (entry.kind() == Boundary.Kind.SNAPSHOT
                        && ready.contains(entry.id)
                        && !members.stream().allMatch(it -> it.journal.holds(entry.id))) {
                    return false;
                }
            }
        }
        return true;
    }
}
