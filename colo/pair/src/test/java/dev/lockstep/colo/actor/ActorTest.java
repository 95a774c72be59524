package dev.lockstep.colo.actor;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.colo.machine.Action;
import dev.lockstep.colo.machine.Event;
import dev.lockstep.colo.machine.Nonce;
import dev.lockstep.colo.machine.Order;
import dev.lockstep.colo.machine.Refusal;
import dev.lockstep.colo.machine.ReplicaState;
import dev.lockstep.colo.machine.Settings;
import dev.lockstep.colo.machine.StartDecision;
import dev.lockstep.colo.machine.Step;
import dev.lockstep.colo.machine.StepInput;
import dev.lockstep.colo.machine.StoredState;
import dev.lockstep.colo.machine.SyncMode;
import dev.lockstep.colo.machine.TestSettings;
import dev.lockstep.colo.machine.entry.Machine;
import java.io.IOException;
import java.util.List;
import java.util.Optional;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.function.Consumer;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.Test;

/// Tests how the actor terminates, which the tests of whole nodes do not cover.
class ActorTest {
    private final List<Action> executed = new CopyOnWriteArrayList<>();
    private final BlockingQueue<Boolean> endedAtExit = new LinkedBlockingQueue<>();

    /// Counts the steps.
    private final AtomicInteger steps = new AtomicInteger();

    @SuppressWarnings("NullAway.Init")
    private Actor actor;

    @AfterEach
    void close() {
        actor.close();
    }

    @Test
    void a_node_terminates_when_its_state_machine_fails() throws Exception {
        start(_ -> {
            throw new IllegalStateException("broken");
        });

        Optional<String> why = Optional.of("internal error: java.lang.IllegalStateException: broken");
        assertTrue(endedAtExit.take());
        assertEquals(why, actor.awaitEnd());
        assertEquals(List.<Action>of(new Action.Exit(why)), executed);
    }

    @Test
    void a_node_has_terminated_before_its_process_is_notified_and_no_caller_is_left_waiting() throws Exception {
        start(node -> {
            if (steps.getAndIncrement() == 1) {
                actor.post(new Event.Refused(1, Refusal.of("no")));
            }
        });

        assertTrue(actor.ask(new Order.Checkpoint()).isPresent());
        assertTrue(endedAtExit.take());
        assertEquals(Optional.of("this node has stopped"), actor.ask(new Order.Quit(0)));
    }

    /// Starts a primary whose secondary never answers.
    private void start(Consumer<ReplicaState> onStep) throws IOException {
        Actor.Executor executor = new Actor.Executor() {
            @Override
            public void installed(ReplicaState node) {
                onStep.accept(node);
            }

            @Override
            public void carryOut(Action action) {
                executed.add(action);
                if (action instanceof Action.Exit) {
                    endedAtExit.add(actor.isEnded());
                }
            }
        };
        Settings settings = TestSettings.fixedRole(Settings.Buffers.VOLATILE);
        Nonce name = new Nonce(1, 2);
        Step first = Machine.start(
                new StartDecision.Join(false),
                settings,
                StoredState.of(Optional.empty()),
                SyncMode.FULL,
                false,
                name,
                new StepInput(0, name),
                /* downNanos= */ 0);
        actor = new Actor("vm1", first, _ -> {}, null, executor);
        actor.start();
    }
}
