package dev.lockstep.colo.machine;

import static org.junit.jupiter.api.Assertions.assertDoesNotThrow;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertNotEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;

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

/// Simulates a running pair through one fault of a host, of its drive or of the arbiter.
class SingleFaultTest {
    private static final int HISTORIES = Math.ceilDiv(Rounds.of("lockstep.histories", 100_000), 1_600);

    /// The histories within which a defect must be found.
    private static final int DETECTION_LIMIT = 100;

    /// Daemons that mishandle one fault, with the rule that each breaks.
    enum Defect implements Mutation {
        OVERWRITES_A_NEWER_SECONDARY(SingleFault.POWER_CUT, "a single fault loses no acknowledged write") {
            @Override
            public Event before(NodeState node, Event event) {
                return event instanceof Event.Replied(long call, Message.Known it)
                        ? new Event.Replied(
                                call,
                                new Message.Known(
                                        it.record(),
                                        it.incarnation(),
                                        it.allowOverwrite(),
                                        it.sameDisk(),
                                        it.diverged(),
                                        new Message.Details(
                                                it.details().mode(),
                                                it.details().heartbeatTimeoutNanos(),
                                                it.details().owner(),
                                                /* wantsRole= */ false,
                                                /* upToDate= */ false,
                                                /* stamp= */ 0,
                                                it.content()),
                                        Optional.empty()))
                        : event;
            }
        },
        TRUSTS_THE_PAGE_CACHE(
                SingleFault.FAILED_WRITE_BACK_ALONE, "a pair that runs has equal drives, not only equal caches") {
            @Override
            public boolean evictsPages() {
                return false;
            }
        },
        HAS_NO_LOCAL_TIMEOUT(SingleFault.HANG, "a node serves while a drive is faulty") {
            @Override
            public boolean timesOutLocalIo() {
                return false;
            }
        },
        RESIGNS_WITHOUT_A_SUCCESSOR(SingleFault.BOTH_FULL, "a node serves while a drive is faulty") {
            @Override
            public boolean checksSuccessor() {
                return false;
            }

            @Override
            public Event before(NodeState node, Event event) {
                return event instanceof Event.PeerRequest(long call, Message.TakeOver it)
                                && node.diskFailure.isPresent()
                        ? new Event.PeerRequest(call, Message.TakeOver.withoutRejoin(it.generation(), -1))
                        : event;
            }
        },
        LEAVES_AN_UNUSED_GRANT(
                SingleFault.LOST_ARBITER_REPLY, "either node of a running pair can continue without the other") {
            @Override
            public Event before(NodeState node, Event event) {
                return event instanceof Event.GrantRead ? new Event.Filling() : event;
            }
        };

        final SingleFault fault;
        final String rule;

        Defect(SingleFault fault, String rule) {
            this.fault = fault;
            this.rule = rule;
        }
    }

    @ParameterizedTest
    @EnumSource
    void a_node_serves_and_no_acknowledged_write_is_lost(SingleFault fault) {
        for (int history = 0; history < HISTORIES; history++) {
            long seed = Seeds.get() + history;
            assertDoesNotThrow(() -> world(seed, Mutation.NONE).survive(fault), () -> "-Dlockstep.seed=" + seed);
        }
    }

    @ParameterizedTest
    @EnumSource
    void a_defect_is_detected(Defect defect) {
        Violation violation = assertThrows(Violation.class, () -> {
            for (int history = 0; history < DETECTION_LIMIT; history++) {
                world(Seeds.get() + history, defect).survive(defect.fault);
            }
        });
        assertEquals(defect.rule, violation.getMessage());
    }

    @Test
    void a_primary_that_gives_up_the_copy_back_warns_once() {
        int surrenders = 0;
        for (int history = 0; history < DETECTION_LIMIT; history++) {
            List<String> trace = new ArrayList<>();
            PairWorld world =
                    new PairWorld(Seeds.get() + history, Mutation.NONE, new EnumMap<>(Probe.class), trace::add);
            world.survive(SingleFault.COPY_BACK_FROM_DEAD_DRIVE);

            boolean hasCopied = trace.stream().anyMatch(it -> it.contains("-> CopyBack"));
            long warnings =
                    trace.stream().filter(it -> it.contains("may be lost")).count();
            assertEquals(hasCopied ? 1 : 0, warnings);
            surrenders += hasCopied ? 1 : 0;
        }
        assertNotEquals(0, surrenders);
    }

    @Test
    void a_secondary_that_flaps_more_often_than_there_are_ancestors_keeps_its_snapshot_and_needs_no_full_resync() {
        Map<Probe, Integer> probes = new EnumMap<>(Probe.class);
        new PairWorld(Seeds.get(), Mutation.NONE, probes, null).flap(Identity.ANCESTORS_MAX);
        assertEquals(Identity.ANCESTORS_MAX + 1, probes.get(Probe.PARTIAL_RESYNC));
    }

    private static PairWorld world(long seed, Mutation mutation) {
        return new PairWorld(seed, mutation, new EnumMap<>(Probe.class), HISTORIES == 1 ? System.out::println : null);
    }
}
