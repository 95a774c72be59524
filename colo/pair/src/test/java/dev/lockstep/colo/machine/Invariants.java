package dev.lockstep.colo.machine;

import dev.lockstep.colo.machine.PairHost.Write;
import dev.lockstep.colo.machine.core.NodeState;
import dev.lockstep.colo.machine.core.Operation;
import dev.lockstep.colo.machine.core.Trigger;
import dev.lockstep.colo.machine.pair.PairOperation;
import dev.lockstep.colo.machine.pair.PairOperation.Promoting.Plan;
import dev.lockstep.colo.machine.pair.PairState;
import java.util.Arrays;
import java.util.HashMap;
import java.util.HashSet;
import java.util.Map;
import java.util.Optional;
import java.util.Set;

/// Tracks the actual state of a simulation and checks the safety rules against it. The rules use a state machine's
/// own state only to find out whether it is serving.
final class Invariants {
    static final String UNFORCED_LOSES_NOTHING = "no sequence of unforced commands loses an acknowledged write";

    /// The value of the last write to each block that any node has acknowledged.
    final int[] lastAcknowledged = new int[Host.BLOCKS];

    private final PairWorld world;
    private final Map<Nonce, PairHost> writerOf = new HashMap<>();
    private final Map<String, int[]> checkpoints = new HashMap<>();

    private final Set<Nonce> forcedSessions = new HashSet<>();

    Invariants(PairWorld world) {
        this.world = world;
    }

    static void require(boolean condition, String rule) {
        if (!condition) {
            throw new Violation(rule);
        }
    }

    /// Checks the invariants that must hold in every state.
    void check() {
        check(world.a);
        check(world.b);
    }

    private static void check(PairHost host) {
        if (!host.isUp()) {
            return;
        }
        NodeState node = host.up();
        boolean serving = node.role() == Role.PRIMARY ? host.guestOpen : node.hasCheckpoint();
        if (!serving) {
            return;
        }
        for (int block = 0; block < Host.BLOCKS; block++) {
            require(
                    host.view(block) == host.expected[block],
                    "a guest sees its checkpoint and its own writes, and nothing else");
            if (node.role() == Role.PRIMARY) {
                require(host.view(block) >= host.acknowledgedValues[block], "an acknowledged write is not lost");
            }
        }
    }

    /// Called when a primary acknowledges a write to its guest.
    void acknowledged(PairHost host, Write write) {
        DurableRecord stored = host.stored.orElseThrow();
        boolean both = write.local && write.remote == Write.Remote.DONE;
        boolean alone = write.local
                && (stored.standing() == Standing.ALONE
                        || stored.standing() == Standing.PROMOTED
                        || stored.standing() == Standing.FAILING_OVER);
        require(both || alone, "nothing is acknowledged that the mode forbids");
        require(
                both || !world.arbitrated || !world.peer(host).hasUnreplicatedWrites,
                "with an arbiter at most one node continues without its peer");
        // One of two diverged disks would have to be given up.
        require(both || !world.unforced || !world.peer(host).hasUnreplicatedWrites, UNFORCED_LOSES_NOTHING);
        Nonce generation = stored.identity().generation();
        PairHost writer = writerOf.putIfAbsent(generation, host);
        require(writer == null || writer == host, "a generation has one writer");
        host.acknowledgedValues[write.block] = write.value;
        lastAcknowledged[write.block] = write.value;
        if (world.peer(host).is(Role.PRIMARY)
                && world.peer(host).up().acknowledgement().isLocalOnly()) {
            world.hit(Probe.TWO_PRIMARIES_AT_ONCE);
        }
        if (stored.standing() == Standing.PAIRED || stored.standing() == Standing.CHECKPOINTING) {
            PairHost peer = world.peer(host);
            if (isInGeneration(peer, generation)) {
                peer.acknowledgedValues[write.block] = write.value;
            }
        } else {
            host.hasUnreplicatedWrites = true;
            world.hit(Probe.WRITE_ACKNOWLEDGED_DEGRADED);
        }
    }

    /// Called when a primary has flushed its own disk and its secondary's.
    void flushedBoth(PairHost host) {
        for (int block = 0; block < Host.BLOCKS && host.up().state() == State.RUNNING; block++) {
            require(
                    host.isBusy(block) || world.peer(host).synced[block] == host.synced[block],
                    "a flush of a running pair makes every acknowledged write durable on the secondary");
        }
    }

    /// Called when a record has reached the state file.
    void stored(PairHost host, DurableRecord record) {
        if (host.stored.isPresent()
                && host.stored.get().role() == Role.SECONDARY
                && record.role() == Role.SECONDARY
                && record.epoch() > host.stored.get().epoch()) {
            checkpoints.put(name(record), host.disk.clone());
        }
        if (host.stored.isEmpty() && record.role() == Role.SECONDARY) {
            checkpoints.put(name(record), host.disk.clone());
        }
        // A store that was in progress at a demotion promotes nothing.
        if (record.role() == Role.PRIMARY
                && (host.is(Role.PRIMARY) || host.up().operation instanceof PairOperation.Promoting)) {
            startHistory(host, record);
        }
        host.swapIsOrdered = host.up().operation instanceof PairOperation.Swapping swapping
                && !host.inconsistent
                && swapping.kind() != PairOperation.Swapping.Kind.LAST;
        host.historyDiscarded = !record.isShared()
                && (host.historyDiscarded
                        || (host.up().operation instanceof PairOperation.Accepting job
                                && job.join().force()));
        // A resync also takes back the writes that a failover to the checkpoint has dropped.
        if (host.inconsistent
                && record.isShared()
                && isInGeneration(world.peer(host), record.identity().generation())) {
            System.arraycopy(world.peer(host).acknowledgedValues, 0, host.acknowledgedValues, 0, Host.BLOCKS);
        }
        host.stored = Optional.of(record);
        if (record.role() == Role.SECONDARY && !record.open()) {
            host.inSession = false;
        }
        if (record.isShared()) {
            // A full sync has ended, although its primary may never learn that.
            world.peer(host).hasUnreplicatedWrites &=
                    !isInGeneration(world.peer(host), record.identity().generation());
            // A join without a copy has found the disks equal, although its reply may have been lost.
            host.hasUnreplicatedWrites &=
                    !isInGeneration(world.peer(host), record.identity().generation())
                            || !Arrays.equals(host.disk, world.peer(host).disk);
            // A join's commit point is this record, whether or not its session ever opens.
            host.everJoined = true;
            host.staleNoticeReceived = false;
            host.inconsistent = false;
        }
        if (world.mutation.syncsStores()) {
            host.durablyStored = host.stored;
        }
    }

    /// Records that this host starts its own history, after a failover or a forced start.
    private static void startHistory(PairHost host, DurableRecord record) {
        Standing before = host.stored.map(DurableRecord::standing).orElse(Standing.FOLLOWING);
        // A node that waits for its peer stores a forced start in the same way as a failover.
        boolean alone = record.standing() == Standing.ALONE
                || (record.standing() == Standing.PROMOTED && host.up().operation instanceof PairOperation.Degrading);
        boolean abandonedFailover =
                before == Standing.FAILING_OVER && (alone || record.standing() != Standing.PROMOTED);
        if (before.role() == Role.PRIMARY && host.is(Role.PRIMARY) && !abandonedFailover) {
            return;
        }
        boolean buffered = record.standing() == Standing.FAILING_OVER;
        host.hadAllAcknowledgedWrites = true;
        for (int block = 0; block < Host.BLOCKS; block++) {
            host.hadAllAcknowledgedWrites &= host.disk[block] >= host.acknowledgedValues[block];
            host.acknowledgedValues[block] = buffered ? host.view(block) : host.disk[block];
        }
        host.inSession = false;
        host.hasUnreplicatedWrites |= record.standing() != Standing.PAIRED && host.stored.isPresent();
        // The node may crash before it reports the new role.
        host.promotedByOperator |= host.up().operation instanceof PairOperation.Promoting promoting
                && promoting.plan().trigger() == Trigger.OPERATOR;
        if (alone || record.standing() == Standing.PAIRED) {
            host.emptyBuffers();
            host.expectDisk();
        }
    }

    private static String name(DurableRecord record) {
        return record.identity().generation() + "@" + record.epoch();
    }

    /// Called when a secondary's disk becomes its checkpoint.
    void swapped(PairHost host) {
        boolean ordered = host.swapIsOrdered;
        require(
                ordered || !host.guestAttached || world.mode != Mode.COLO,
                "a checkpoint that the manager did not order disconnects the secondary guest");
        DurableRecord record = host.stored.orElseThrow();
        host.emptyBuffers();
        host.expectDisk();
        host.saving = true;
        host.guestWrote = false;
        host.buffersOf = host.nextBuffersOf;
        host.nextBuffersOf = Optional.empty();
        if (record.standing() != Standing.INCONSISTENT) {
            host.inconsistent = false;
        }
    }

    /// Called when a failover drops the buffers.
    void dropped(PairHost host) {
        host.emptyBuffers();
        if (host.stored.orElseThrow().standing() == Standing.PROMOTED && !host.committed) {
            host.expectDisk();
        }
        host.committed = false;
    }

    /// Called when a primary sends a request. Records whether its operator ordered a checkpoint or allowed
    /// overwriting.
    void requestSent(PairHost host, Message.Request request) {
        if (request instanceof Message.Checkpoint) {
            host.snapshotDisk();
            boolean wanted = host.copied
                    || (world.arbitrated && world.mode != Mode.COLO)
                    || world.supervised
                    || host.orders.containsValue(new Order.Checkpoint())
                    || !world.checkpoints.equals(Checkpoints.WHEN_ASKED);
            require(wanted, "no automatic checkpoint is taken when a manager orders the checkpoints");
        }
        if (request instanceof Message.Join join && (host.forced || world.peer(host).forced)) {
            forcedSessions.add(join.session());
        }
    }

    /// Called when a primary learns that its join was rejected.
    void refused(PairHost host, Message.Join join) {
        world.hit(Probe.JOIN_REFUSED_BY_THE_SECONDARY);
        // The buffers found at start-up are not part of the stored record.
        Optional<DurableRecord> before = join.before().map(it -> it.withoutCheckpoint());
        boolean storing = host.pending.stream()
                .anyMatch(action -> action instanceof Action.Store store
                        && before.equals(Optional.of(store.record().withoutCheckpoint())));
        require(
                storing || host.stored.map(it -> it.withoutCheckpoint()).equals(before),
                "a refused join changes no record");
    }

    /// Called when a node has changed its role.
    void roleChanged(PairHost host, NodeState before, Action.RoleChanged change) {
        host.promotedByOperator |= change.cause() == RoleChange.OPERATOR;
        if (change.role() == Role.SECONDARY) {
            host.inSession = false;
            world.hit(change.cause() == RoleChange.SWITCHOVER ? Probe.SWITCHED_OVER : Probe.DEMOTED_WITHOUT_A_RESTART);
            return;
        }
        require(!world.unforced || !world.peer(host).hasUnreplicatedWrites, UNFORCED_LOSES_NOTHING);
        Optional<Plan> automatic = before.operation instanceof PairOperation.Promoting promoting
                ? Optional.of(promoting.plan()).filter(Invariants::isAutomaticFailover)
                : Optional.empty();
        if (automatic.isPresent()) {
            boolean latest = automatic.get().to() == FailoverTo.LATEST;
            world.hit(Probe.AUTO_PROMOTED);
            require(
                    !latest || !host.guestAttached || world.mode != Mode.COLO || !host.inSession,
                    "an automatic failover keeps the disk of a secondary guest at its checkpoint");
            require(
                    !latest || host.hadAllAcknowledgedWrites,
                    "an automatic failover to the latest write holds every acknowledged write");
            // Without an arbiter, an operator can force a node back into the role while its handover is on its way.
            boolean overruled =
                    !world.arbitrated && change.cause() != RoleChange.FAILOVER && world.peer(host).promotedByOperator;
            require(
                    overruled || !world.peer(host).hasUnreplicatedWrites,
                    "no node is promoted automatically while its peer has writes of its own");
        }
        host.guestAttached = false;
    }

    private static boolean isAutomaticFailover(Plan plan) {
        return switch (plan.trigger()) {
            case SILENCE, HANDOVER, STOP -> true;
            case OPERATOR, NEGOTIATION, SWITCHOVER -> false;
        };
    }

    /// Called when a secondary has entered a session.
    void joined(PairHost host, Nonce session, boolean full) {
        boolean allowed = host.forced || forcedSessions.contains(session);
        if (full && host.hasUnreplicatedWrites) {
            require(allowed, "unreplicated writes are overwritten only with --force");
            world.hit(Probe.FORMER_PRIMARY_OVERWRITTEN);
        }
        host.everJoined = true;
        host.staleNoticeReceived = false;
        host.inconsistent = full;
        host.inSession = true;
        host.restartedInSession = false;
        host.hasUnreplicatedWrites = false;
        host.forced = false;
        host.promotedByOperator = false;
    }

    void replied(PairHost host, Message.Reply reply) {
        if (reply instanceof Message.Checkpointed && host.up().operation instanceof Operation.Stopping) {
            world.hit(Probe.STOPPED_AFTER_ITS_PRIMARY_LEFT);
        }
        if (reply instanceof Message.Acknowledged && host.up().state() == State.STALE) {
            host.staleNoticeReceived = true;
            world.hit(Probe.STALE_NOTICE_DELIVERED);
        }
    }

    /// Called when a state machine has changed its state.
    void changed(PairHost host, NodeState before, Action.Changed change) {
        if (change.to() == State.RUNNING && host.is(Role.PRIMARY)) {
            startedRunning(host, change.from() == State.SYNCING);
        } else if (change.from() == State.SYNCING && host.is(Role.SECONDARY)) {
            if (change.to() == State.INCONSISTENT) {
                world.hit(Probe.SYNC_ABORTED);
            }
        } else if (change.from() == State.DEGRADED && change.to() == State.RUNNING && before.isIdle()) {
            world.hit(Probe.CONTACT_LOST_AND_REGAINED);
        } else if (change.to() == State.DEGRADED
                && before.operation instanceof PairOperation.Joining join
                && join.plan().purpose() == PairOperation.Joining.Purpose.START) {
            world.hit(Probe.STARTED_WITHOUT_A_PEER);
        } else if (change.to() == State.FAILED) {
            world.hit(Probe.PRIMARY_FAILED);
        }
    }

    /// Called when a primary reports that its pair is running. The secondary may have been promoted by force
    /// meanwhile.
    private void startedRunning(PairHost host, boolean synced) {
        PairHost peer = world.peer(host);
        Nonce generation = host.stored.orElseThrow().identity().generation();
        writerOf.put(generation, host);
        host.peerInSync = true;
        host.copied = false;
        host.bitmapLoaded = false;
        if (!isInGeneration(peer, generation)) {
            return;
        }
        require(Arrays.equals(host.disk, peer.disk), "a pair that runs has equal disks at its checkpoint");
        require(
                Arrays.equals(host.contents(), peer.contents()),
                "a pair that runs has equal drives, not only equal caches");
        System.arraycopy(host.acknowledgedValues, 0, peer.acknowledgedValues, 0, Host.BLOCKS);
        host.hasUnreplicatedWrites = false;
        peer.hasUnreplicatedWrites = false;
        host.forced = false;
        if (synced && host.up().settings().rejoins()) {
            world.hit(Probe.PEER_REJOINED_AUTOMATICALLY);
        }
        if (synced) {
            world.hit(Probe.SYNC_COMPLETED);
        } else if (host.sync == SyncMode.UNSPECIFIED) {
            world.hit(host.wasSecondary ? Probe.RESUMED_WITH_ROLES_SWAPPED : Probe.RESUMED_AFTER_A_CLEAN_STOP);
        }
    }

    private static boolean isInGeneration(PairHost host, Nonce generation) {
        return host.stored
                .map(DurableRecord::identity)
                .map(Identity::generation)
                .equals(Optional.of(generation));
    }

    /// Called when an operator receives the reply to a command.
    void answered(PairHost host, NodeState before, Action.Answer answer) {
        Order order = host.orders.remove(answer.request());
        if (order != null && order.equals(host.advised)) {
            host.advised = null;
            if (order instanceof Order.Failover && answer.refusal().isEmpty()) {
                require(
                        host.hadAllAcknowledgedWrites && !world.peer(host).hasUnreplicatedWrites,
                        "advice that does not warn loses no acknowledged write");
                world.hit(Probe.ADVICE_WITHOUT_A_WARNING_FOLLOWED);
            }
        }
        if (order == null) {
            return;
        }
        switch (order) {
            case Order.Failover failover -> failedOver(host, before, failover, answer);
            case Order.Checkpoint checkpoint -> checkpointed(host, before, answer);
            case Order.GoAlone alone -> world.hit(Probe.DEGRADED_BY_COMMAND);
            case Order.Switchover _ ->
                require(
                        answer.refusal().isPresent()
                                || host.is(Role.SECONDARY)
                                || world.peer(host).stored.isPresent(),
                        "a switchover that succeeds has demoted the node");
            case Order.Resync _,
                    Order.Quit _,
                    Order.Resize _,
                    Order.Acquire _,
                    Order.Supervise _,
                    Order.Change _,
                    Order.AwaitRestart _,
                    Order.AboutSnapshots _ -> {}
        }
    }

    private void checkpointed(PairHost host, NodeState before, Action.Answer answer) {
        if (answer.refusal().isPresent()) {
            if (before.operation instanceof PairOperation.Checkpointing operation
                    && operation.stage() == PairOperation.Checkpointing.Stage.SENT) {
                world.hit(Probe.CHECKPOINT_IN_DOUBT_WHEN_THE_PEER_WAS_LOST);
                DurableRecord known = host.stored.orElseThrow();
                if (world.peer(host).stored.map(DurableRecord::epoch).orElse(0L) == known.epoch() + 1) {
                    world.hit(Probe.CHECKPOINT_TAKEN_BUT_NOT_ANSWERED);
                }
            }
            return;
        }
        if (host.is(Role.SECONDARY)) {
            world.hit(Probe.LOCAL_CHECKPOINT);
            return;
        }
        DurableRecord record = host.stored.orElseThrow();
        int[] taken = checkpoints.get(name(record));
        require(
                taken != null && Arrays.equals(taken, host.checkpointDisk),
                "a completed checkpoint is identical on both nodes");
        require(
                Arrays.equals(host.checkpointSynced, host.checkpointDisk),
                "an answered checkpoint is on the primary's stable storage");
        world.hit(Probe.CHECKPOINT_ANSWERED);
    }

    private void failedOver(PairHost host, NodeState before, Order.Failover order, Action.Answer answer) {
        if (answer.refusal().isPresent()) {
            world.hit(
                    ((PairState) before).guestWrote
                                    && before.operation instanceof PairOperation.Promoting operation
                                    && operation.stage() == PairOperation.Promoting.Stage.DRAINING
                            ? Probe.FAILOVER_TO_LATEST_REFUSED_AS_THE_GUEST_WROTE
                            : Probe.FAILOVER_REFUSED);
            return;
        }
        if (host.repeated) {
            return;
        }
        boolean latest = order.to() == FailoverTo.LATEST;
        if (order.force()) {
            world.hit(Probe.FORCED_FAILOVER);
            if (host.inconsistent && !latest) {
                world.hit(Probe.FAILOVER_TO_PRE_SYNC_SNAPSHOT);
            }
        } else {
            require(host.everJoined || world.negotiates, "promoting a node that was never in sync requires --force");
            require(!host.staleNoticeReceived, "promoting a stale node requires --force");
            require(!host.inconsistent, "promoting an inconsistent disk requires --force");
            require(
                    !host.restartedInSession || (!latest && !host.volatileBuffers),
                    "after a restart during a session, promotion without a checkpoint or to the latest"
                            + " write requires --force");
            world.hit(latest ? Probe.FAILOVER_TO_LATEST : Probe.FAILOVER_TO_CHECKPOINT);
            if (host.restartedInSession) {
                world.hit(Probe.FAILOVER_TO_A_CHECKPOINT_THAT_OUTLIVED_A_RESTART);
            }
        }
        if (latest && !order.force()) {
            require(!host.guestWrote, "a failover to the latest write discards guest writes only with --force");
            require(host.hadAllAcknowledgedWrites, "a failover to the latest holds every acknowledged write");
        }
    }
}
