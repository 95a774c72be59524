package dev.lockstep.colo.machine;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertInstanceOf;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.colo.machine.core.NodeState;
import dev.lockstep.colo.machine.entry.Machine;
import dev.lockstep.colo.machine.pair.PairOperation;
import dev.lockstep.colo.machine.pair.PairState;
import java.util.BitSet;
import java.util.List;
import java.util.Optional;
import org.junit.jupiter.api.Test;

class JoiningTest {
    private static final Nonce PEER_ID = new Nonce(0, 1);
    private static final Settings REJOINING = TestSettings.of(Settings.Buffers.VOLATILE, true, false);

    private long nonces = 1;

    @Test
    void a_start_that_cannot_store_its_join_ends_the_process() {
        Step step = start(new StartDecision.Join(false), StoredState.of(Optional.empty()), SyncMode.FULL);
        step = replied(step, known(Optional.empty()));
        step = replied(step, new Message.Joined(PEER_ID));
        step = next(step, new Event.Done(Host.state(step).operation.ticket()));
        step = next(
                step,
                new Event.Failed(Host.state(step).operation.ticket(), Event.FailureSource.STATE_FILE, "no space"));
        assertEquals(new Action.Exit(Optional.of("no space")), step.actions().getLast());
    }

    @Test
    void after_a_crash_only_a_disk_that_is_the_same_and_not_behind_is_copied_automatically() {
        DurableRecord ours =
                new DurableRecord(Standing.PAIRED, Identity.first(PEER_ID).at(5), true, true);
        DurableRecord theirs = ours.as(Standing.FOLLOWING);
        assertInstanceOf(Action.Send.class, restarted(DiskIdentity.SAME, ours, theirs.at(6)));
        assertInstanceOf(Action.Exit.class, restarted(DiskIdentity.UNKNOWN, ours, theirs));
        assertInstanceOf(Action.Exit.class, restarted(DiskIdentity.SAME, ours, theirs.at(7)));
        assertTrue(StartDecision.isPrimaryAgain(ours, Optional.of(theirs.at(6))));
        assertFalse(StartDecision.isPrimaryAgain(ours, Optional.of(theirs.at(7))));
    }

    @Test
    void a_disk_that_may_have_replaced_one_that_served_alone_is_not_copied_automatically() {
        assertInstanceOf(PairOperation.Joining.class, longAfterStart(DiskIdentity.SAME).operation);
        NodeState replaced = longAfterStart(DiskIdentity.UNKNOWN);
        assertTrue(replaced.isIdle());
        assertTrue(replaced.advice().orElseThrow().text().contains("not copied automatically"));
    }

    @Test
    void a_full_resync_marks_everything_before_it_stores_a_baseline_that_shows_it_unfinished() {
        Step step = start(new StartDecision.Join(false), StoredState.of(Optional.empty()), SyncMode.FULL);
        step = replied(step, known(Optional.empty()));
        step = replied(step, new Message.Joined(PEER_ID));
        step = next(step, new Event.Done(Host.state(step).operation.ticket()));
        assertEquals(new Action.InvalidatePeer(), step.actions().getFirst());
        Action.Store store = assertInstanceOf(Action.Store.class, step.actions().getLast());
        Identity identity = store.record().identity();
        Identity later = identity.branch(new Nonce(1, 1));
        assertTrue(new Diverged(store.lastSynced().orElseThrow(), new BitSet()).isOfUnfinishedResync(later));
        assertFalse(new Diverged(identity.generation(), new BitSet()).isOfUnfinishedResync(later));
    }

    @Test
    void only_the_events_of_the_current_session_end_a_resync() {
        Step step = start(new StartDecision.Join(false), StoredState.of(Optional.empty()), SyncMode.FULL);
        step = replied(step, known(Optional.empty()));
        step = replied(step, new Message.Joined(PEER_ID));
        step = next(step, new Event.Done(Host.state(step).operation.ticket()));
        Action.Store store = assertInstanceOf(Action.Store.class, step.actions().getLast());
        Step syncing = next(step, new Event.Stored(store.ticket(), store.record()));
        assertEquals(State.SYNCING, syncing.node().state());

        Nonce earlier = new Nonce(2, 2);
        assertTrue(Host.state(next(syncing, new Event.Copied(earlier))).isIdle());
        assertFalse(Host.state(next(syncing, new Event.Copied(PEER_ID))).isIdle());
        assertEquals(
                State.SYNCING,
                next(syncing, new Event.RemoteFailed(Optional.of(earlier), "late"))
                        .node()
                        .state());
        assertEquals(
                State.DEGRADED,
                next(syncing, new Event.RemoteFailed(Optional.of(PEER_ID), "lost"))
                        .node()
                        .state());
    }

    @Test
    void a_secondary_ignores_the_failure_of_a_session_from_its_time_as_primary() {
        Step step =
                start(new StartDecision.Follow(State.WAITING), StoredState.of(Optional.empty()), SyncMode.UNSPECIFIED);
        Host.state(step).peer.session = Optional.of(PEER_ID);

        Step late = next(step, new Event.RemoteFailed(Optional.of(new Nonce(2, 2)), "late"));
        assertEquals(Optional.empty(), Host.state(late).error);
        Step current = next(step, new Event.RemoteFailed(Optional.empty(), "lost"));
        assertEquals(Optional.of("lost"), Host.state(current).error);
    }

    @Test
    void a_replaced_disk_is_not_served_without_force() {
        DurableRecord alone = new DurableRecord(Standing.ALONE, Identity.first(PEER_ID), true, true);
        StoredState stored = new StoredState(Optional.of(alone), DiskIdentity.CHANGED, Optional.empty());
        assertEquals(new StartDecision.Follow(State.WAITING), StartDecision.decide(stored, Optional.empty(), false));
        assertEquals(new StartDecision.Join(false), StartDecision.decide(stored, Optional.of(Role.PRIMARY), false));
    }

    @Test
    void a_secondary_that_is_damaged_after_a_clean_end_of_its_session_is_not_resumed() {
        DurableRecord primary = new DurableRecord(Standing.PAIRED, Identity.first(PEER_ID), false, true);
        Step step = start(
                new StartDecision.Follow(State.WAITING),
                StoredState.of(Optional.of(primary.as(Standing.FOLLOWING))),
                SyncMode.UNSPECIFIED);
        assertTrue(JoinDecision.resumes(primary, step.node().record().orElseThrow()));
        step = next(step, new Event.DiskDamaged("deleted"));
        assertFalse(JoinDecision.resumes(primary, step.node().record().orElseThrow()));

        // A join that was decided before the damage arrives when the image has been restored.
        NodeState restored = Host.state(step);
        restored.damaged = false;
        restored.diskFailure = Optional.empty();
        var join = new Message.Join(
                new Nonce(2, 2),
                PEER_ID,
                Optional.of(primary),
                SyncMode.NONE,
                false,
                primary.identity().at(1),
                Optional.empty(),
                Optional.empty());
        assertTrue(Host.state(next(step, new Event.PeerRequest(1, join))).isIdle());
    }

    @Test
    void only_a_crashed_primary_that_tracked_its_degraded_writes_becomes_an_outdated_copy() {
        DurableRecord primary = new DurableRecord(Standing.PAIRED, Identity.first(PEER_ID), true, true);
        assertEquals(Standing.STALE, notified(primary, Optional.of(PEER_ID)));
        assertEquals(Standing.PAIRED, notified(primary, Optional.empty()));
        assertEquals(Standing.STALE, notified(primary.closed(), Optional.empty()));
    }

    @Test
    void a_primary_that_cannot_reach_the_arbiter_keeps_looking_for_its_peer() {
        DurableRecord paired = new DurableRecord(Standing.PAIRED, Identity.first(PEER_ID), true, true);
        StoredState stored = new StoredState(Optional.of(paired), DiskIdentity.SAME, Optional.empty());
        NodeState node = new PairState(TestSettings.arbitrated(), PEER_ID, Role.PRIMARY, State.DEGRADED, stored, 0);
        Step step = next(new Step(node, List.of()), new Event.Clock());
        step = next(step, new Event.Unreachable(Host.state(step).operation.ticket(), "connection refused"));

        step = Machine.step(Host.state(step), new Event.Clock(), new StepInput(Timing.RETRY_NANOS, new Nonce(1, 1)));

        assertInstanceOf(PairOperation.Claiming.class, Host.state(step).operation);
        assertTrue(step.actions().stream().anyMatch(Action.Send.class::isInstance), step::toString);
    }

    /// Returns a node that served alone, some time after it has restarted and notified its peer.
    private NodeState longAfterStart(DiskIdentity disk) {
        DurableRecord alone = new DurableRecord(Standing.ALONE, Identity.first(PEER_ID), true, true);
        Step started = start(
                new StartDecision.ServeOn(State.DEGRADED),
                new StoredState(Optional.of(alone), disk, Optional.empty()),
                SyncMode.UNSPECIFIED);
        PairState notifying = (PairState) next(started, new Event.Clock()).node();
        long call = notifying.outdateNotice.orElseThrow().call();
        StepInput later = new StepInput(2 * Timing.REJOIN_NANOS, new Nonce(1, 1));
        Step notified = Machine.step(notifying, new Event.Replied(call, new Message.Acknowledged()), later);
        return (NodeState)
                Machine.step(notified.node(), new Event.Clock(), later).node();
    }

    /// Returns the last action of a restarted primary that has just received its peer's record.
    private Action restarted(DiskIdentity disk, DurableRecord ours, DurableRecord theirs) {
        Step step = start(
                new StartDecision.Join(false),
                new StoredState(Optional.of(ours), disk, Optional.empty()),
                SyncMode.UNSPECIFIED);
        return replied(step, known(Optional.of(theirs))).actions().getLast();
    }

    /// Returns the standing of a former primary after it has learned that its peer continued without it.
    private Standing notified(DurableRecord primary, Optional<Nonce> lastSynced) {
        Step step = start(
                new StartDecision.Follow(State.WAITING),
                new StoredState(Optional.of(primary), DiskIdentity.SAME, lastSynced),
                SyncMode.UNSPECIFIED);
        step = next(
                step,
                new Event.PeerRequest(
                        1, new Message.PeerStale(primary.identity().branch(new Nonce(1, 1)))));
        step = next(step, new Event.Done(Host.state(step).operation.ticket()));
        return step.node().record().orElseThrow().standing();
    }

    private static Message.Known known(Optional<DurableRecord> record) {
        Message.Details details = new Message.Details(
                REJOINING.mode(), Timing.HEARTBEAT_TIMEOUT_NANOS, Optional.empty(), false, false, 0, DiskContent.OWN);
        return new Message.Known(record, PEER_ID, false, true, Optional.empty(), details, Optional.empty());
    }

    private Step start(StartDecision decision, StoredState stored, SyncMode sync) {
        return Machine.start(decision, REJOINING, stored, sync, false, PEER_ID, input(), /* downNanos= */ 0);
    }

    private Step replied(Step step, Message.Reply reply) {
        return next(step, new Event.Replied(Host.state(step).operation.ticket(), reply));
    }

    private Step next(Step step, Event event) {
        return Machine.step(Host.state(step), event, input());
    }

    private StepInput input() {
        return new StepInput(0, new Nonce(0, ++nonces));
    }
}
