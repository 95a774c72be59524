package dev.lockstep.colo.machine;

import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertDoesNotThrow;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;
import static org.junit.jupiter.api.Assertions.fail;

import dev.lockstep.block.Rounds;
import dev.lockstep.block.Seeds;
import dev.lockstep.colo.machine.core.NodeState;
import java.util.ArrayList;
import java.util.EnumMap;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.EnumSource;

/// Simulates two state machines under random faults, in 25,000 histories, or 100,000 in the soak.
///
/// `-Dlockstep.seed=N -Dlockstep.histories=1` replays one history and prints it;
/// `-Dlockstep.histories=10000000` soaks.
@org.junit.jupiter.api.Order(1)
class SimulationTest {
    private static final int MOVES = 200;
    private static final long SEED = Seeds.get();
    private static final int HISTORIES = Rounds.of("lockstep.histories", Rounds.isSoak() ? 100_000 : 25_000);

    private static final int CLIENT_MOVES = 1_500;
    private static final int STOPS = Math.max(200, HISTORIES / 100);
    private static final int TICKS = 100;

    /// A mutant must be detected within this many histories.
    private static final int MUTANT_HISTORIES = 20_000;

    @Test
    void a_pair_keeps_every_safety_rule() {
        Map<Probe, Integer> probes = new EnumMap<>(Probe.class);
        for (int history = 0; history < HISTORIES; history++) {
            long seed = SEED + history;
            try {
                runHistory(seed, Mutation.NONE, probes);
            } catch (RuntimeException violation) {
                fail(
                        "history %d violated an invariant: %s\nreplay it with -Dlockstep.seed=%d -Dlockstep.histories=1"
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
        assertTrue(HISTORIES < 25_000 || missed.isEmpty(), "never reached: " + missed);
    }

    @Test
    void no_sequence_of_unforced_commands_loses_an_acknowledged_write() {
        for (int history = 0; history < Math.ceilDiv(HISTORIES, 10); history++) {
            long seed = SEED + history;
            PairWorld world = world(seed);
            assertDoesNotThrow(() -> world.runUnforced(3 * MOVES), () -> "-Dlockstep.seed=" + seed);
        }
    }

    @Test
    void a_node_that_takes_silence_for_consent_is_caught() {
        Mutation primaryDecidesAlone = new Mutation() {
            @Override
            public Event before(NodeState node, Event event) {
                return event instanceof Event.Unreachable(long call, String _) && node.holdsWrites() && node.isIdle()
                        ? new Event.Replied(call, new Message.Acknowledged())
                        : event;
            }
        };
        Mutation secondaryDecidesAlone = new Mutation() {
            @Override
            public Event before(NodeState node, Event event) {
                return event instanceof Event.Heard(Nonce session) && node.role() == Role.SECONDARY
                        ? new Event.PeerRequest(0, new Message.WillHold(session))
                        : event;
            }
        };
        for (Mutation mutant : List.of(primaryDecidesAlone, secondaryDecidesAlone)) {
            Violation caught = assertThrows(Violation.class, () -> {
                for (int history = 0; history < MUTANT_HISTORIES; history++) {
                    new PairWorld(SEED + history, mutant, new EnumMap<>(Probe.class), null).runUnforced(3 * MOVES);
                }
            });
            assertEquals(Invariants.UNFORCED_LOSES_NOTHING, caught.getMessage());
        }
    }

    @Test
    void a_pair_without_an_operator_is_in_sync_again_once_faults_end() {
        for (int history = 0; history < Math.ceilDiv(HISTORIES, 20); history++) {
            long seed = SEED + history;
            PairWorld world = world(seed);
            assertDoesNotThrow(() -> world.runUnattended(3 * MOVES), () -> "-Dlockstep.seed=" + seed);
        }
    }

    @Test
    void every_block_is_a_linearizable_register_for_clients_on_all_hosts() {
        int resent = 0;
        int revoked = 0;
        for (int history = 0; history < Math.ceilDiv(HISTORIES, 40); history++) {
            long seed = SEED + history;
            PairWorld world = world(seed);
            assertDoesNotThrow(() -> world.serveClients(CLIENT_MOVES), () -> "-Dlockstep.seed=" + seed);
            resent += world.clients.resent;
            revoked += world.clients.revoked;
        }
        assertTrue(HISTORIES == 1 || (resent > 0 && revoked > 0), "no write was resent, or none was rejected");
    }

    /// These histories are too rare for the default number. They hold only as long as the simulation makes the same
    /// moves.
    @Test
    void rare_races_are_survived() {
        assertDoesNotThrow(() -> world(30_152_897).serveClients(CLIENT_MOVES), "a resync ends after a restart");
        assertDoesNotThrow(() -> world(30_153_005).runUnattended(3 * MOVES), "two joins cross");
        assertDoesNotThrow(() -> world(30_165_829).runUnattended(3 * MOVES), "a stop arrives while a join is stored");
    }

    private static PairWorld world(long seed) {
        return new PairWorld(
                seed, Mutation.NONE, new EnumMap<>(Probe.class), HISTORIES == 1 ? System.out::println : null);
    }

    @Test
    void stale_reads_late_writes_and_forgotten_owners_are_caught() {
        Mutation readsWithoutLease = new Mutation() {
            @Override
            public boolean mayRead(NodeState node, long nanos) {
                return node.role() == Role.PRIMARY;
            }
        };
        Mutation admitsOldChannels = new Mutation() {
            @Override
            public boolean fencesWriters() {
                return false;
            }
        };
        Mutation ignoresTerm = new Mutation() {
            @Override
            public Event before(NodeState node, Event event) {
                return event instanceof Event.OperatorCommand(long request, Order.Acquire order)
                        ? new Event.OperatorCommand(request, new Order.Acquire(order.group(), 0))
                        : event;
            }
        };
        Mutation storesNoOwner = new Mutation() {
            @Override
            public Step after(NodeState before, Step step) {
                return Mutant.mapStores(
                        step,
                        it -> new Action.Store(
                                it.ticket(),
                                it.record(),
                                it.lastSynced(),
                                it.disk(),
                                Optional.empty(),
                                it.enrolment(),
                                it.stamp(),
                                it.leaseNanos()));
            }
        };
        for (Mutation mutant : List.of(readsWithoutLease, admitsOldChannels, ignoresTerm, storesNoOwner)) {
            assertThrows(Violation.class, () -> {
                for (int history = 0; history < MUTANT_HISTORIES; history++) {
                    new PairWorld(SEED + history, mutant, new EnumMap<>(Probe.class), null).serveClients(CLIENT_MOVES);
                }
            });
        }
    }

    @Test
    void a_node_that_does_not_mark_the_loss_of_unflushed_writes_is_caught() {
        Mutation forgetsLoss = new Mutation() {
            @Override
            public Step after(NodeState before, Step step) {
                NodeState node = Host.state(step).copy();
                node.unmarkedLoss = WriteLoss.NONE;
                return new Step(node, step.actions());
            }
        };
        Violation caught = assertThrows(Violation.class, () -> {
            for (int history = 0; history < MUTANT_HISTORIES; history++) {
                new PairWorld(SEED + history, forgetsLoss, new EnumMap<>(Probe.class), null).runUnattended(3 * MOVES);
            }
        });
        assertEquals(Clients.LOSS_IS_MARKED, caught.getMessage());
    }

    @Test
    void a_pair_stopped_in_any_order_resumes_without_a_resync() {
        for (int history = 0; history < STOPS; history++) {
            long seed = SEED + history;
            PairWorld world = new PairWorld(seed, Mutation.NONE, new EnumMap<>(Probe.class), null);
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
            overload(SEED + history, Mutation.NONE);
        }
        Mutation ignoresBufferUsage = new Mutation() {
            @Override
            public Event before(NodeState node, Event event) {
                return event instanceof Event.Buffered ? new Event.Clock() : event;
            }
        };
        Mutation neverSuspendsGuest = new Mutation() {
            @Override
            public Step after(NodeState before, Step step) {
                boolean suspends = step.actions().equals(List.of(new Action.ShutGuest()));
                return suspends ? new Step(Host.state(step), List.of()) : step;
            }
        };
        for (Mutation mutant : List.of(ignoresBufferUsage, neverSuspendsGuest)) {
            assertThrows(Violation.class, () -> {
                for (int history = 0; history < STOPS; history++) {
                    overload(SEED + history, mutant);
                }
            });
        }
    }

    private static void overload(long seed, Mutation mutation) {
        new PairWorld(seed, mutation, new EnumMap<>(Probe.class), null).overload(TICKS);
    }

    @ParameterizedTest
    @EnumSource(Mutant.class)
    void a_mutant_is_detected(Mutant mutant) {
        Map<Probe, Integer> probes = new EnumMap<>(Probe.class);
        for (int history = 0; history < MUTANT_HISTORIES; history++) {
            try {
                runHistory(SEED + history, mutant, probes);
            } catch (Violation | IllegalStateException caught) {
                System.out.printf("%s: history %d: %s%n", mutant, history, caught.getMessage());
                return;
            }
        }
        fail("none of %d histories detected %s".formatted(MUTANT_HISTORIES, mutant));
    }

    private static void runHistory(long seed, Mutation mutation, Map<Probe, Integer> probes) {
        boolean traced = HISTORIES == 1 && mutation.equals(Mutation.NONE);
        new PairWorld(seed, mutation, probes, traced ? System.out::println : null).run(MOVES);
    }
}
