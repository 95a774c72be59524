package dev.lockstep.colo.machine;

import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertDoesNotThrow;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;
import static org.junit.jupiter.api.Assertions.fail;

import dev.lockstep.block.Rounds;
import dev.lockstep.block.Seeds;
import java.util.ArrayList;
import java.util.EnumMap;
import java.util.List;
import java.util.Map;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.EnumSource;

/// Simulates two state machines under random faults, in 100,000 histories.
///
/// `-Dlockstep.seed=N -Dlockstep.histories=1` replays one history and prints it;
/// `-Dlockstep.histories=10000000` soaks.
class SimulationTest {
    private static final int MOVES = 200;
    private static final long SEED = Seeds.get();
    private static final int HISTORIES = Rounds.of("lockstep.histories", 100_000);

    private static final int CLIENT_MOVES = 1_500;
    private static final int STOPS = 5_000;
    private static final int TICKS = 100;

    /// A broken daemon must be caught within this many histories.
    private static final int BROKEN_HISTORIES = 20_000;

    @Test
    void a_pair_keeps_every_safety_rule() {
        Map<Probe, Integer> probes = new EnumMap<>(Probe.class);
        for (int history = 0; history < HISTORIES; history++) {
            long seed = SEED + history;
            try {
                play(seed, Twist.NONE, probes);
            } catch (RuntimeException violation) {
                fail(
                        "history %d broke a rule: %s\nreplay it with -Dlockstep.seed=%d -Dlockstep.histories=1"
                                .formatted(history, violation, seed),
                        violation);
            }
        }
        List<Probe> missed = new ArrayList<>();
        for (Probe probe : Probe.values()) {
            System.out.printf("%9d  %s%n", probes.getOrDefault(probe, 0), probe);
            if (!probes.containsKey(probe)) {
                missed.add(probe);
            }
        }
        assertTrue(HISTORIES < 100_000 || missed.isEmpty(), "never reached: " + missed);
    }

    @Test
    void a_pair_without_an_operator_is_in_sync_again_once_faults_end() {
        for (int history = 0; history < Math.ceilDiv(HISTORIES, 10); history++) {
            long seed = SEED + history;
            World world = new World(
                    seed, Twist.NONE, new EnumMap<>(Probe.class), HISTORIES == 1 ? System.out::println : null);
            assertDoesNotThrow(() -> world.heal(3 * MOVES), () -> "-Dlockstep.seed=" + seed);
        }
    }

    @Test
    void every_block_is_a_linearizable_register_for_clients_on_all_hosts() {
        int resent = 0;
        int revoked = 0;
        for (int history = 0; history < Math.ceilDiv(HISTORIES, 20); history++) {
            long seed = SEED + history;
            World world = new World(
                    seed, Twist.NONE, new EnumMap<>(Probe.class), HISTORIES == 1 ? System.out::println : null);
            assertDoesNotThrow(() -> world.serveClients(CLIENT_MOVES), () -> "-Dlockstep.seed=" + seed);
            resent += world.clients.resent;
            revoked += world.clients.revoked;
        }
        assertTrue(HISTORIES == 1 || (resent > 0 && revoked > 0), "no write was resent, or none was rejected");
    }

    @Test
    void stale_reads_late_writes_and_forgotten_owners_are_caught() {
        Twist readsWithoutLease = new Twist() {
            @Override
            public boolean mayRead(ReplicaState node, long nanos) {
                return node.role() == Role.PRIMARY;
            }
        };
        Twist admitsOldChannels = new Twist() {
            @Override
            public boolean fencesWriters() {
                return false;
            }
        };
        Twist forgetsOwner = new Twist() {
            @Override
            public Event before(ReplicaState node, Event event) {
                return event instanceof Event.OperatorCommand(long request, Order.Acquire order)
                        ? new Event.OperatorCommand(request, new Order.Acquire(order.group(), 0))
                        : event;
            }
        };
        for (Twist broken : List.of(readsWithoutLease, admitsOldChannels, forgetsOwner)) {
            assertThrows(Violation.class, () -> {
                for (int history = 0; history < BROKEN_HISTORIES; history++) {
                    new World(SEED + history, broken, new EnumMap<>(Probe.class), null).serveClients(CLIENT_MOVES);
                }
            });
        }
    }

    @Test
    void a_pair_stopped_in_any_order_resumes_without_a_resync() {
        for (int history = 0; history < STOPS; history++) {
            long seed = SEED + history;
            World world = new World(seed, Twist.NONE, new EnumMap<>(Probe.class), null);
            world.stopTogether();
            assertEquals(
                    new JoinDecision.Resume(),
                    JoinDecision.decide(world.a.stored, world.b.stored, SyncMode.UNSPECIFIED, false),
                    () -> "seed " + seed);
            assertArrayEquals(world.a.disk, world.b.disk, () -> "seed " + seed);
        }
    }

    @Test
    void automatic_checkpoints_keep_the_buffers_from_filling_up() {
        for (int history = 0; history < STOPS; history++) {
            outrun(SEED + history, Twist.NONE);
        }
        Twist deaf = new Twist() {
            @Override
            public Event before(ReplicaState node, Event event) {
                return event instanceof Event.Buffered ? new Event.Clock() : event;
            }
        };
        Twist lenient = new Twist() {
            @Override
            public Step after(ReplicaState before, Step step) {
                boolean holds = step.actions().equals(List.of(new Action.ShutGuest()));
                return holds ? new Step(step.node(), List.of()) : step;
            }
        };
        for (Twist broken : List.of(deaf, lenient)) {
            assertThrows(Violation.class, () -> {
                for (int history = 0; history < STOPS; history++) {
                    outrun(SEED + history, broken);
                }
            });
        }
    }

    private static void outrun(long seed, Twist twist) {
        new World(seed, twist, new EnumMap<>(Probe.class), null).outrun(TICKS);
    }

    @ParameterizedTest
    @EnumSource(Broken.class)
    void a_broken_daemon_is_caught(Broken broken) {
        Map<Probe, Integer> probes = new EnumMap<>(Probe.class);
        for (int history = 0; history < BROKEN_HISTORIES; history++) {
            try {
                play(SEED + history, broken, probes);
            } catch (Violation | IllegalStateException caught) {
                System.out.printf("%s: history %d: %s%n", broken, history, caught.getMessage());
                return;
            }
        }
        fail("no history of %d found out that it %s".formatted(BROKEN_HISTORIES, broken));
    }

    private static void play(long seed, Twist twist, Map<Probe, Integer> probes) {
        boolean traced = HISTORIES == 1 && twist.equals(Twist.NONE);
        new World(seed, twist, probes, traced ? System.out::println : null).run(MOVES);
    }
}
