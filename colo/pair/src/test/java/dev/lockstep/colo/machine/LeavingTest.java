package dev.lockstep.colo.machine;

import static org.junit.jupiter.api.Assertions.assertEquals;

import dev.lockstep.colo.machine.core.NodeState;
import dev.lockstep.colo.machine.core.Requester;
import dev.lockstep.colo.machine.entry.Machine;
import dev.lockstep.colo.machine.pair.PairOperation;
import dev.lockstep.colo.machine.pair.PairState;
import java.util.List;
import java.util.Optional;
import org.junit.jupiter.api.Test;

/// Tests the end of a primary that is stopped.
class LeavingTest {
    private static final StepInput INPUT = new StepInput(0, new Nonce(0, 1));

    @Test
    void a_stop_awaits_the_reply_of_a_secondary_whose_heartbeat_has_already_ended() {
        DurableRecord paired = new DurableRecord(Standing.PAIRED, Identity.first(new Nonce(0, 2)), true, true);
        PairState node = new PairState(
                TestSettings.of(Settings.Buffers.VOLATILE, true, true),
                new Nonce(0, 3),
                Role.PRIMARY,
                State.RUNNING,
                StoredState.of(Optional.of(paired)),
                0);
        node.peer.session = Optional.of(new Nonce(0, 4));
        node.operation = new PairOperation.Leaving(
                PairOperation.Leaving.Stage.SENT, 1, new Requester.Operator(7), new Order.Quit(0), 0);

        Step ended = Machine.step(node, new Event.LinkLost(node.session(), "closed"), INPUT);
        Step replied =
                Machine.step(ended.node(), new Event.Replied(1, new Message.Checkpointed(paired.epoch() + 1)), INPUT);

        assertEquals(
                List.of(paired.at(paired.epoch() + 1).closed()),
                replied.actions().stream()
                        .filter(Action.Store.class::isInstance)
                        .map(it -> ((Action.Store) it).record())
                        .toList());
    }

    @Test
    void a_stop_succeeds_when_the_new_primarys_first_request_overtakes_its_reply_to_the_handover() {
        DurableRecord left = new DurableRecord(Standing.PAIRED, Identity.first(new Nonce(0, 2)), false, true);
        NodeState node = new PairState(
                TestSettings.of(Settings.Buffers.VOLATILE, true, true),
                new Nonce(0, 3),
                Role.PRIMARY,
                State.WAITING,
                StoredState.of(Optional.of(left)),
                0);
        node.operation = new PairOperation.Leaving(
                PairOperation.Leaving.Stage.HANDING_OVER, 1, new Requester.Operator(7), new Order.Quit(0), 0);

        Message.PeerStale notice = new Message.PeerStale(left.identity().branch(new Nonce(0, 4)));
        List<Action> actions =
                Machine.step(node, new Event.PeerRequest(1, notice), INPUT).actions();

        assertEquals(
                List.of(new Action.Answer(7, Optional.empty()), new Action.Exit(Optional.empty())),
                actions.subList(0, 2));
    }
}
