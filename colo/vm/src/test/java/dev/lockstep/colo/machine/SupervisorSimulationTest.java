package dev.lockstep.colo.machine;

import static org.junit.jupiter.api.Assertions.assertDoesNotThrow;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.Rounds;
import dev.lockstep.block.Seeds;
import dev.lockstep.block.Slow;
import dev.lockstep.colo.machine.core.NodeState;
import dev.lockstep.colo.vm.Policy;
import dev.lockstep.colo.vm.Policy.Decision;
import dev.lockstep.colo.vm.Situation;
import java.util.Collections;
import java.util.EnumMap;
import java.util.EnumSet;
import java.util.Set;
import java.util.TreeSet;
import org.junit.jupiter.api.Test;

/// Simulates two supervisors on their pair under random faults. [SimulatedSupervisor] has the rules.
///
/// `-Dlockstep.seed=N -Dlockstep.histories=1` replays one history and prints it.
class SupervisorSimulationTest {
    private static final int MOVES = 1_000;
    private static final long SEED = Seeds.get();
    private static final int HISTORIES =
            Math.ceilDiv(Rounds.of("lockstep.histories", Rounds.isSoak() ? 100_000 : 25_000), 40);

    /// A broken supervisor must be caught within this many histories.
    private static final int MUTANT_HISTORIES = 20_000;

    @Test
    void a_guest_keeps_its_disk_and_its_output_and_is_protected_again() {
        Set<Decision> missed = EnumSet.allOf(Decision.class);
        for (int history = 0; history < HISTORIES; history++) {
            long seed = SEED + history;
            missed.removeAll(
                    assertDoesNotThrow(() -> run(seed, new SupervisorMutation() {}), () -> "-Dlockstep.seed=" + seed));
        }
        assertTrue(HISTORIES == 1 || missed.isEmpty(), "never decided: " + missed);
    }

    @Test
    void a_commit_before_the_memory_has_arrived_is_caught() {
        assertCaught(Set.of("a guest's disk matches its memory"), new SupervisorMutation() {
            @Override
            public boolean waitsForMemory() {
                return false;
            }
        });
    }

    @Test
    void releasing_output_while_the_standby_guest_can_take_over_is_caught() {
        assertCaught(
                Set.of("a takeover takes back no output", "a booted guest has every write that its clients know of"),
                new SupervisorMutation() {
                    @Override
                    public Decision decide(Situation now) {
                        Decision real = Policy.decide(now);
                        return real == Decision.DISCARD_STANDBY ? Decision.END_PROTECTION : real;
                    }
                });
    }

    @Slow
    @Test
    void output_without_the_lease_is_caught() {
        assertCaught(Set.of("only one guest acts as the primary"), new SupervisorMutation() {
            @Override
            public boolean mayRead(NodeState node, long nanos) {
                return true;
            }
        });
    }

    /// Runs one history, and returns the decisions that were made in it.
    private static Set<Decision> run(long seed, SupervisorMutation mutation) {
        PairWorld world =
                new PairWorld(seed, mutation, new EnumMap<>(Probe.class), HISTORIES == 1 ? System.out::println : null);
        SimulatedSupervisor.Outside outside = new SimulatedSupervisor.Outside();
        world.runVirtualMachine(
                MOVES,
                new SimulatedSupervisor(world, world.a, mutation, outside),
                new SimulatedSupervisor(world, world.b, mutation, outside));
        return outside.decisions;
    }

    /// Asserts that one of the rules catches a broken supervisor. Depending on the seed, others may catch it earlier.
    private static void assertCaught(Set<String> rules, SupervisorMutation mutation) {
        Set<String> violated = new TreeSet<>();
        for (int history = 0; history < MUTANT_HISTORIES && Collections.disjoint(rules, violated); history++) {
            try {
                run(SEED + history, mutation);
            } catch (Violation violation) {
                violated.add(String.valueOf(violation.getMessage()));
            }
        }
        assertFalse(Collections.disjoint(rules, violated), () -> "violated only: " + violated);
    }
}
