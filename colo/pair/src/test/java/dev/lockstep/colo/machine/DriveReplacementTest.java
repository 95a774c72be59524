package dev.lockstep.colo.machine;

import static org.junit.jupiter.api.Assertions.assertDoesNotThrow;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.Rounds;
import dev.lockstep.block.Seeds;
import dev.lockstep.colo.machine.core.NodeState;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.EnumMap;
import java.util.List;
import java.util.Optional;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.EnumSource;

/// Simulates a volume in which one node gets another drive, with or without its state file.
class DriveReplacementTest {
    private static final int HISTORIES = Math.ceilDiv(Rounds.of("lockstep.histories", 100_000), 1_600);
    private static final int FOREIGN_DATA = 1_000_000;
    private static final long ABSENCE_MILLIS = 60_000;
    private static final int TICKS_MAX = 100;
    private static final String IS_KEPT = "a drive is not overwritten until it is known to be blank";
    private static final String IS_FILLED = "the pair is in sync again once faults end";

    /// Nodes whose check of the new drive has a fixed result, with the rule that each breaks.
    enum Defect implements Mutation {
        TAKES_DATA_FOR_BLANK(DiskContent.BLANK, IS_KEPT),
        TAKES_BLANK_FOR_DATA(DiskContent.DATA, IS_FILLED);

        final DiskContent result;
        final String rule;

        Defect(DiskContent result, String rule) {
            this.result = result;
            this.rule = rule;
        }

        @Override
        public Event before(NodeState node, Event event) {
            return event instanceof Event.Checked ? new Event.Checked(result) : event;
        }
    }

    @Test
    void a_blank_drive_is_filled_without_a_command_and_a_foreign_one_only_by_force() {
        for (int history = 0; history < HISTORIES; history++) {
            long seed = Seeds.get() + history;
            assertDoesNotThrow(() -> replaceDrive(seed, Mutation.NONE), () -> "-Dlockstep.seed=" + seed);
        }
    }

    @Test
    void a_forced_resync_does_not_cover_a_member_that_returns_much_later() {
        List<Message.Join> joins = new ArrayList<>();
        Mutation observer = new Mutation() {
            @Override
            public Event before(NodeState node, Event event) {
                if (event instanceof Event.PeerRequest(long _, Message.Join join)) {
                    joins.add(join);
                }
                return event;
            }
        };
        MemberWorld world = new MemberWorld(Seeds.get(), observer, null);
        world.found(3, 0);
        MemberHost primary = world.primary().orElseThrow();
        MemberHost absent = world.members().stream()
                .filter(it -> !it.equals(primary))
                .findFirst()
                .orElseThrow();

        absent.keptDown = true;
        world.crash(absent, /* power= */ false);
        world.runFor(ABSENCE_MILLIS);
        world.command(primary, new Order.Resync(true));
        world.runFor(ABSENCE_MILLIS);
        joins.clear();
        absent.keptDown = false;
        world.recover();

        assertEquals(
                List.of(false),
                joins.stream().map(Message.Join::force).distinct().toList());
    }

    @ParameterizedTest
    @EnumSource
    void a_defect_is_detected(Defect defect) {
        Violation violation = assertThrows(Violation.class, () -> {
            for (int history = 0; history < 100; history++) {
                replaceDrive(Seeds.get() + history, defect);
            }
        });
        assertEquals(defect.rule, violation.getMessage());
    }

    @Test
    void held_writes_continue_as_soon_as_the_peer_returns_with_a_blank_drive() {
        for (int history = 0; history < HISTORIES; history++) {
            long seed = Seeds.get() + history;
            PairWorld world = new PairWorld(seed, Mutation.NONE, new EnumMap<>(Probe.class), null);
            UnattendedPair pair = world.unattendedPair();
            pair.startPair();
            world.faultFree = true;
            world.crash(world.b, /* power= */ true);
            world.a.step(new Event.LinkLost(Optional.empty(), "the secondary has crashed"));
            world.b.replaceDrive(0, /* keepsState= */ false);
            world.b.content = DiskContent.BLANK;
            long returned = world.nanos();
            while (world.a.up().holdsWrites() && world.a.up().onPeerLoss() == OnPeerLoss.WAIT) {
                assertTrue(world.nanos() - returned < Timing.REJOIN_NANOS, () -> "-Dlockstep.seed=" + seed);
                pair.tick();
            }
        }
    }

    private static void replaceDrive(long seed, Mutation mutation) {
        PairWorld world =
                new PairWorld(seed, mutation, new EnumMap<>(Probe.class), HISTORIES == 1 ? System.out::println : null);
        UnattendedPair pair = world.unattendedPair();
        writeAndStop(pair);
        PairHost victim = world.chance(50) ? world.a : world.b;
        PairHost other = world.peer(victim);
        int[] data = other.contents();
        boolean isBlank = world.chance(50);
        victim.replaceDrive(isBlank ? 0 : FOREIGN_DATA, /* keepsState= */ world.chance(50));
        int[] found = victim.contents();

        requireUnchanged(pair, victim, found);
        victim.step(new Event.Checked(isBlank ? DiskContent.BLANK : DiskContent.DATA));
        if (!isBlank) {
            requireUnchanged(pair, victim, found);
            pair.scheduler().operator.command(other, new Order.Resync(true));
        }
        pair.recover();
        Invariants.require(Arrays.equals(victim.contents(), data), "the new drive has the data of the only copy");
    }

    private static void writeAndStop(UnattendedPair pair) {
        PairWorld world = pair.world();
        pair.startPair();
        world.faultFree = true;
        while (Arrays.stream(world.a.disk).allMatch(it -> it == 0) || !world.a.writes.isEmpty()) {
            pair.scheduler().workload.issueWrite(world.a);
            pair.scheduler().runWithoutFaults();
        }
        for (PairHost host : world.hosts) {
            pair.scheduler().operator.stop(host);
            while (host.isUp()) {
                pair.scheduler().runWithoutFaults();
            }
        }
    }

    private static void requireUnchanged(UnattendedPair pair, PairHost host, int[] content) {
        for (int tick = 0; tick < TICKS_MAX; tick++) {
            pair.tick();
            Invariants.require(Arrays.equals(host.disk, content), IS_KEPT);
        }
    }
}
