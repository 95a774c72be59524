package dev.lockstep.colo;

import static org.junit.jupiter.api.Assertions.assertEquals;

import dev.lockstep.colo.machine.Action;
import dev.lockstep.colo.machine.Machine;
import dev.lockstep.colo.machine.Moment;
import dev.lockstep.colo.machine.Node;
import dev.lockstep.colo.machine.Nonce;
import dev.lockstep.colo.machine.OnPeerLoss;
import dev.lockstep.colo.machine.Settings;
import dev.lockstep.colo.machine.SyncMode;
import java.util.List;
import java.util.Optional;
import java.util.concurrent.CopyOnWriteArrayList;
import org.junit.jupiter.api.Test;

/// What the actor does beside what every test of a side shows.
class ActorTest {
    @Test
    void a_side_that_can_decide_nothing_any_more_ends() throws Exception {
        List<Action> carriedOut = new CopyOnWriteArrayList<>();
        Actor.Executor broken = new Actor.Executor() {
            @Override
            public void installed(Node node) {
                throw new IllegalStateException("broken");
            }

            @Override
            public void carryOut(Action action) {
                carriedOut.add(action);
            }
        };
        Settings settings = new Settings(OnPeerLoss.CONTINUE, 1, true);
        Nonce name = new Nonce(1, 2);
        try (Actor actor = new Actor(
                "vm1",
                Machine.startPrimary(settings, Optional.empty(), SyncMode.FULL, false, name, new Moment(0, name)),
                (_, _) -> {},
                null,
                broken)) {
            actor.start();
            Optional<String> why = Optional.of("internal error: java.lang.IllegalStateException: broken");
            assertEquals(why, actor.awaitEnd());
            assertEquals(List.<Action>of(new Action.Exit(why)), carriedOut);
        }
    }
}
