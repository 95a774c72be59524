package dev.lockstep.colo.machine;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.colo.machine.entry.Machine;
import dev.lockstep.colo.machine.pair.PairState;
import dev.lockstep.colo.machine.pair.Promotion;
import java.util.List;
import java.util.Optional;
import org.junit.jupiter.api.Test;

class PromotionTest {
    private static final StepInput NOW = new StepInput(0, new Nonce(0, 3));
    private static final Nonce GENERATION = new Nonce(0, 1);
    private static final Settings SETTINGS = TestSettings.fixedRole(Settings.Buffers.DURABLE);

    @Test
    void a_disk_that_may_not_be_the_one_of_its_record_is_no_base_for_a_partial_resync() {
        assertEquals(Optional.of(GENERATION), Host.state(failover(DiskIdentity.SAME)).lastSynced);
        assertEquals(Optional.empty(), Host.state(failover(DiskIdentity.UNKNOWN)).lastSynced);
    }

    @Test
    void a_replaced_disk_is_not_promoted_without_force() {
        PairState node = (PairState) stoppedSecondary(DiskIdentity.CHANGED).node();
        assertEquals(DiskState.INCONSISTENT, node.diskState());
        for (FailoverTo to : FailoverTo.values()) {
            assertTrue(Promotion.refusal(node, new Order.Failover(to, false))
                    .orElseThrow()
                    .contains("replaced or modified"));
        }
    }

    @Test
    void a_restarted_secondary_waits_out_the_read_lease_that_its_previous_process_has_granted() {
        long lease = 5 * Timing.HEARTBEAT_TIMEOUT_NANOS;
        DurableRecord record = new DurableRecord(Standing.FOLLOWING, Identity.first(GENERATION), true, false);
        StoredState stored = new StoredState(
                Optional.of(record),
                DiskIdentity.SAME,
                Optional.empty(),
                0,
                Optional.empty(),
                Optional.empty(),
                0,
                0,
                0,
                Optional.empty(),
                lease,
                false,
                DiskContent.OWN);
        Step step = Machine.start(
                new StartDecision.Follow(State.WAITING),
                TestSettings.arbitrated(),
                stored,
                SyncMode.UNSPECIFIED,
                false,
                new Nonce(0, 2),
                NOW,
                /* downNanos= */ 0);
        step = Machine.step(
                step.node(), new Event.OperatorCommand(1, new Order.Failover(FailoverTo.CHECKPOINT, false)), NOW);
        // The claim and the fence.
        for (int action = 0; action < 2; action++) {
            step = Machine.step(
                    step.node(), new Event.Done(Host.state(step).operation.ticket()), NOW);
        }
        for (long nanos : List.of(lease, lease + 1)) {
            assertEquals(Optional.of(record), step.node().record());
            step = Machine.step(step.node(), new Event.Clock(), new StepInput(nanos, new Nonce(0, 4)));
        }
        assertEquals(Standing.FAILING_OVER, step.node().record().orElseThrow().standing());
    }

    private static Step stoppedSecondary(DiskIdentity disk) {
        DurableRecord record = new DurableRecord(Standing.FOLLOWING, Identity.first(GENERATION), false, false);
        return start(
                new StartDecision.Follow(State.WAITING), new StoredState(Optional.of(record), disk, Optional.empty()));
    }

    private static Step start(StartDecision decision, StoredState stored) {
        return Machine.start(
                decision, SETTINGS, stored, SyncMode.UNSPECIFIED, false, new Nonce(0, 2), NOW, /* downNanos= */ 0);
    }

    /// Returns the step in which a secondary that was stopped cleanly stores its promotion.
    private static Step failover(DiskIdentity disk) {
        Order failover = new Order.Failover(FailoverTo.CHECKPOINT, false);
        Step step = Machine.step(stoppedSecondary(disk).node(), new Event.OperatorCommand(1, failover), NOW);
        return Machine.step(
                Host.state(step), new Event.Done(Host.state(step).operation.ticket()), NOW);
    }

    @Test
    void a_commit_that_fails_at_every_tick_is_logged_once() {
        DurableRecord record = new DurableRecord(Standing.FAILING_OVER, Identity.first(GENERATION), true, false);
        Step step = start(new StartDecision.ServeOn(State.FAILING_OVER), StoredState.of(Optional.of(record)));
        for (int tick = 0; tick < 3; tick++) {
            String reason = "no space at " + tick;
            step = Machine.step(
                    Host.state(step),
                    new Event.Failed(Host.state(step).operation.ticket(), Event.FailureSource.LOCAL, reason),
                    NOW);
            assertEquals(tick == 0 ? List.of(new Action.Warn("failover: " + reason)) : List.of(), step.actions());
            assertEquals(Optional.of("failover: " + reason), step.node().error());
            step = Machine.step(Host.state(step), new Event.Clock(), NOW);
        }
    }
}
