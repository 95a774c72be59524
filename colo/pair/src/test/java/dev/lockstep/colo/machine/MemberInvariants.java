package dev.lockstep.colo.machine;

import static dev.lockstep.colo.machine.Invariants.require;

import dev.lockstep.colo.machine.MemberWorkload.Outcome;
import dev.lockstep.colo.machine.MemberWorkload.Request;
import dev.lockstep.colo.machine.core.NodeState;
import java.util.ArrayList;
import java.util.BitSet;
import java.util.HashMap;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import java.util.TreeMap;

/// Checks the safety rules of a volume with members against what its disks hold and what its clients have seen.
final class MemberInvariants {
    static final String EQUAL = "members that are reported in sync have equal disks";
    static final String OUTDATED = "a member that knows that it is in the in-sync set is not reported as outdated";
    static final String ONE_SERVES = "no node serves after its successor has";
    static final String SET_HAS_WRITES = "every member of the in-sync set completes a request that is acknowledged";
    static final String ADDED_IS_COMPLETE = "a member is added to the in-sync set only when it has every write";
    static final String MINIMUM = "nothing is acknowledged below the minimum";
    static final String KEEPS_FLUSHED = "a flushed write is not lost";

    static final String NO_OVERWRITE = "no member overwrites a flushed write that only it has";
    static final String OWN_VOLUME = "no replica follows another volume with the same name";
    static final String ONE_OWNER = "a former owner does not get the volume back";
    static final String SERVES = "the volume serves while enough good copies run";

    /// A write that a client has seen acknowledged.
    private static final class AcknowledgedWrite {
        final Request request;
        final Identity identity;
        final long acknowledged;
        boolean flushed;

        /// The highest stamp of any member when the write was flushed.
        long stamp;

        AcknowledgedWrite(Request request, Identity identity, long acknowledged) {
            this.request = request;
            this.identity = identity;
            this.acknowledged = acknowledged;
        }
    }

    /// Whether an operator has accepted the loss of any write.
    boolean forced;

    /// Whether a host or the arbiter was restored from a snapshot. The volume may then serve older data or have two
    /// primaries, but overwrites nothing.
    boolean restored;

    /// Whether the stamps of every flushed write were stored before the restore.
    boolean stampsAreStored;

    /// Whether an operator has allowed writes below the minimum.
    boolean minimumOverridden;

    /// Whether even unflushed writes must survive, because the history has a single fault.
    boolean keepsEveryWrite;

    /// When the newest acknowledged write was issued, in the order of [World#id].
    long lastIssued;

    /// The blocks that resyncs have compared, for each member.
    final Map<String, BitSet> compared = new TreeMap<>();

    private final MemberWorld world;
    private final List<AcknowledgedWrite> writes = new ArrayList<>();

    /// For each value, the one that it replaced on its primary's disk.
    private final Map<Integer, Integer> predecessors = new HashMap<>();

    /// When each term first served a client, in the order of [World#id].
    private final Map<Integer, Long> firstServed = new HashMap<>();

    /// The owners whose acquisition has succeeded, oldest first.
    final List<Ownership> owners = new ArrayList<>();

    private int terms;

    /// The ID of the volume, from its first record on.
    private Optional<Nonce> volume = Optional.empty();

    MemberInvariants(MemberWorld world) {
        this.world = world;
    }

    /// Checks the invariants that must hold in every state.
    void check() {
        world.snapshots.check();
        for (MemberHost host : world.hosts) {
            require(!host.is(Role.SECONDARY) || !isWronglyOutdated(host.up(), host.name), OUTDATED);
        }
        for (MemberHost primary : world.hosts) {
            // A paused process may resume at any time.
            if (primary.is(Role.PRIMARY) && primary.guestOpen && world.mutation.mayRead(primary.up(), world.nanos())) {
                requireLastToServe(primary, Long.MAX_VALUE);
            }
            for (SimulatedSession session : primary.sessions) {
                if (session.isOpen()
                        && session.isAdmitted()
                        && !primary.truncated
                        && !session.member.truncated
                        && differs(session)) {
                    NodeState member = session.member.up();
                    require(
                            member.lostUnflushedWrites || !(primary.up().isInSync(session.id) || member.inSync()),
                            EQUAL);
                }
            }
        }
    }

    private static boolean isWronglyOutdated(NodeState node, String name) {
        return node.state() == State.STALE
                && node.isIdle()
                && node.diskState() == DiskState.OUTDATED
                && node.record.filter(DurableRecord::isShared).isPresent()
                && node.membership().filter(it -> it.inSync().contains(name)).isPresent();
    }

    private static boolean differs(SimulatedSession session) {
        for (int block = 0; block < Host.BLOCKS; block++) {
            if (session.primary.disk[block] != session.member.disk[block] && !session.primary.isBusy(block)) {
                return true;
            }
        }
        return false;
    }

    /// Called when a primary receives a write.
    void overwrites(int value, int previous) {
        predecessors.put(value, previous);
    }

    /// Whether a disk holds a write, or a later one that replaced it.
    private boolean holds(MemberHost host, Request write) {
        return includes(host.disk[write.block], write);
    }

    private boolean includes(int content, Request write) {
        int value = content;
        while (value > write.value) {
            value = predecessors.getOrDefault(value, 0);
        }
        return value == write.value;
    }

    /// Called when a primary asks the arbiter for a record. It may repeat a request from an earlier session.
    void proposes(MemberHost host, Membership next) {
        for (SimulatedSession session : host.sessions) {
            String name = session.member.name;
            if (next.inSync().contains(name)
                    && host.up()
                            .membership()
                            .filter(it -> !it.inSync().contains(name))
                            .isPresent()) {
                require(session.uncopied == null || !host.up().isInSync(session.id), ADDED_IS_COMPLETE);
            }
        }
    }

    boolean isOwnHistory(Nonce id) {
        return volume.equals(Optional.of(id));
    }

    /// Called when a member has stored a record.
    void stored(MemberHost host, DurableRecord record) {
        volume = volume.or(() -> Optional.of(record.identity().pair()));
        require(isOwnHistory(record.identity().pair()), OWN_VOLUME);
        boolean inSet = world.arbiter
                .newest()
                .filter(it -> it.inSync().contains(host.name))
                .isPresent();
        host.good = record.standing() == Standing.INCONSISTENT ? host.good && inSet : host.hasCopy();
    }

    /// Called when a host or the arbiter has been restored. A write whose stamps were not stored by then is not
    /// protected.
    void restores() {
        restored = true;
        for (AcknowledgedWrite write : writes) {
            for (MemberHost holder : world.hosts) {
                write.flushed &= !holds(holder, write.request)
                        || !holder.hasCopy()
                        || world.hosts.stream()
                                .filter(it -> it.hasCopy() && !holds(it, write.request))
                                .allMatch(it -> Lineage.isBehind(it.storedStamp, holder.storedStamp));
            }
        }
    }

    /// Called before a resync overwrites a block.
    void resyncs(MemberHost member, int block, int value) {
        for (AcknowledgedWrite write : writes) {
            if (write.flushed
                    && write.request.block == block
                    && holds(member, write.request)
                    && !includes(value, write.request)
                    && member.wasComplete
                    && !(restored && !stampsAreStored && member.stampAtJoin <= write.stamp + 1)) {
                require(
                        forced || world.hosts.stream().anyMatch(it -> !it.equals(member) && holds(it, write.request)),
                        NO_OVERWRITE);
            }
        }
    }

    /// Called when a resync begins.
    void compares(MemberHost member, BitSet blocks) {
        compared.computeIfAbsent(member.name, _ -> new BitSet()).or(blocks);
    }

    /// Called when a primary answers a read.
    void read(MemberHost host) {
        serves(host, world.id());
    }

    /// Called when a primary acknowledges a write or a flush.
    void acknowledged(MemberHost host, Request request) {
        serves(host, request.issued);
        Set<String> copies = new HashSet<>(Set.of(host.name));
        request.remote.forEach((session, outcome) -> {
            if (outcome == Outcome.DONE) {
                copies.add(session.member.name);
            }
        });
        world.arbiter
                .newest()
                .filter(record ->
                        record.primary().equals(host.name) && host.up().hasMembers() && !restored)
                .ifPresent(record -> require(copies.containsAll(record.inSync()), SET_HAS_WRITES));
        host.up().membership().ifPresent(it -> require(minimumOverridden || copies.size() >= it.minimum(), MINIMUM));
        if (request.block == MemberWorkload.FLUSH) {
            for (AcknowledgedWrite write : writes) {
                if (!write.flushed && write.acknowledged < request.issued && holds(host, write.request)) {
                    markFlushed(write);
                }
            }
        } else {
            writes.add(
                    new AcknowledgedWrite(request, host.up().durableIdentity().orElseThrow(), world.id()));
            lastIssued = Math.max(lastIssued, request.issued);
            if (request.durable) {
                markFlushed(writes.getLast());
            }
        }
    }

    private void markFlushed(AcknowledgedWrite write) {
        write.flushed = true;
        write.stamp = world.hosts.stream()
                .mapToLong(it -> it.isUp() ? it.up().stamp : it.storedStamp)
                .max()
                .orElseThrow();
    }

    private void serves(MemberHost host, long issued) {
        requireLastToServe(host, issued);
        if (host.term == terms && !restored && !host.truncated) {
            requireWrites(host);
        }
    }

    /// Checks a primary that can complete a request. It may complete one that it received before its successor served.
    private void requireLastToServe(MemberHost host, long issued) {
        for (int term = host.term + 1; term <= terms; term++) {
            require(restored || issued <= firstServed.getOrDefault(term, Long.MAX_VALUE), ONE_SERVES);
        }
        firstServed.computeIfAbsent(host.term, _ -> world.id());
    }

    private void requireWrites(MemberHost host) {
        Identity identity = host.up().durableIdentity().orElseThrow();
        for (AcknowledgedWrite write : writes) {
            WriteLoss mark = identity.lossSince(write.identity);
            if (!holds(host, write.request)) {
                require(forced || !write.flushed, KEEPS_FLUSHED);
                require(!keepsEveryWrite, "a single fault loses no acknowledged write");
                require(mark != WriteLoss.NONE || !host.up().isLossRecorded(), Clients.LOSS_IS_MARKED);
                require(mark == WriteLoss.ANY || !write.flushed, Clients.LOSS_IS_MARKED);
                world.reach(MemberProbe.LOST_WRITE_MARKED);
            }
            require(
                    forced || mark != WriteLoss.ANY || identity.ancestors().size() == Identity.ANCESTORS_MAX,
                    "only a forced promotion disconnects the clients");
        }
    }

    /// Called when a node has changed its role.
    void roleChanged(MemberHost host, Action.RoleChanged change) {
        if (change.role() == Role.PRIMARY) {
            host.term = ++terms;
            if (forced || restored) {
                owners.clear();
            }
            world.reach(
                    switch (change.cause()) {
                        case FAILOVER -> MemberProbe.ELECTED;
                        case SWITCHOVER -> MemberProbe.SWITCHED_OVER;
                        case HANDOVER, STOP -> MemberProbe.HANDED_OVER;
                        default -> MemberProbe.PROMOTED_AT_START_OR_BY_COMMAND;
                    });
        }
    }

    /// Called when an operator receives the reply to a command.
    void answered(MemberHost host, Action.Answer answer) {
        Order order = host.orders.remove(answer.request());
        if (order instanceof Order.TakeSnapshot phase) {
            world.snapshots.answered(host, phase, answer.refusal().isEmpty());
        }
        if (order == null || answer.refusal().isPresent()) {
            return;
        }
        switch (order) {
            case Order.AddMember(Member member) -> {
                require(record(host).members().contains(member), "a change that succeeds is in the record");
                world.reach(MemberProbe.MEMBER_ADDED);
            }
            case Order.RemoveMember removal -> {
                require(record(host).member(removal.name()).isEmpty(), "a change that succeeds is in the record");
                world.reach(MemberProbe.MEMBER_REMOVED);
            }
            case Order.Acquire _ -> {
                Ownership owner = host.up().owner().orElseThrow();
                if (host.term == terms) {
                    require(
                            owners.isEmpty()
                                    || owners.getLast().equals(owner)
                                    || owners.getLast().term() < owner.term()
                                    || restored,
                            ONE_OWNER);
                    owners.add(owner);
                }
            }
            case Order.Resize _ -> world.reach(MemberProbe.RESIZED);
            default -> {}
        }
    }

    private static Membership record(MemberHost host) {
        return host.up().membership().orElseThrow();
    }
}
