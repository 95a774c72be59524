package dev.lockstep.colo.machine;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.Rounds;
import dev.lockstep.block.Seeds;
import dev.lockstep.block.Slow;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.Collections;
import java.util.EnumSet;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import java.util.TreeMap;
import java.util.function.Consumer;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;
import org.junit.jupiter.params.provider.EnumSource;
import org.junit.jupiter.params.provider.ValueSource;

/// Simulates volumes of two, three and five members under random faults. [MemberInvariants] has the safety rules,
/// and [SimulatedSnapshots] and [SimulatedReverts] those for snapshots. [SimulatedCorruption] has those for damaged
/// blocks.
///
/// `-Dlockstep.seed=N -Dlockstep.histories=1` replays one history of a test and prints it.
class MemberSimulationTest {
    private static final int MOVES = 1_000;
    private static final long SEED = Seeds.get();
    private static final int PAIR_HISTORIES = Rounds.of("lockstep.histories", Rounds.isSoak() ? 100_000 : 25_000);

    /// A history has about 1,500 steps of the state machine. The pair's tests take about 100 for each of its histories.
    private static final int HISTORIES = Math.ceilDiv(PAIR_HISTORIES, 15);

    /// The number of histories for each kind of single fault.
    private static final int FAULT_HISTORIES = Math.ceilDiv(PAIR_HISTORIES, 5_000);

    /// A mutant must be detected within this many histories.
    private static final int MUTANT_HISTORIES = 2_000;

    /// The block that clients do not write to around a single fault.
    private static final int IDLE_BLOCK = Host.BLOCKS - 1;

    @Test
    void members_keep_every_safety_rule_and_converge_once_faults_end() {
        Set<MemberProbe> missed = EnumSet.complementOf(corruptionProbes());

        forEachHistory(HISTORIES, world -> {
            runHistory(world);
            missed.removeAll(world.reached);
        });

        assertTrue(PAIR_HISTORIES < 25_000 || missed.isEmpty(), "never reached: " + missed);
    }

    /// In this history, the arbiter has stored the first record after the conversion was given up.
    @Test
    void a_primary_that_finds_a_membership_record_during_a_resync_is_demoted() {
        MemberWorld world = new MemberWorld(20275953, Mutation.NONE, null);
        runHistory(world);
        assertTrue(world.reached.contains(MemberProbe.PAIR_CONVERTED));
    }

    private static EnumSet<MemberProbe> corruptionProbes() {
        return EnumSet.range(MemberProbe.DAMAGE_REPAIRED_BY_A_READ, MemberProbe.BLOCK_MARKED_AS_LOST);
    }

    @Test
    void corruption_reaches_no_client_and_loses_no_block_that_has_a_good_copy() {
        Set<MemberProbe> missed = corruptionProbes();

        forEachHistory(Math.ceilDiv(HISTORIES, 8), world -> {
            runHistoryWithCorruption(world);
            missed.removeAll(world.reached);
        });

        assertTrue(PAIR_HISTORIES < 25_000 || missed.isEmpty(), "never reached: " + missed);
    }

    private static void runHistoryWithCorruption(MemberWorld world) {
        world.corruption.enabled = true;
        world.found(world.any(List.of(2, 2, 3, 3, 3, 5)), world.chance(25) ? 1 : 0);
        // Zeroes are a special case for checksums, which some blocks keep.
        for (int block = world.random.nextInt(Host.BLOCKS); block < Host.BLOCKS; block++) {
            world.awaitWrite(block, 0, MemberInvariants.SERVES);
        }
        new MemberScheduler(world).run(MOVES);
    }

    @Test
    void corruption_in_a_marked_region_is_repaired_after_a_crash_by_a_member_that_matches_its_checksum() {
        forEachHistory(4 * FAULT_HISTORIES, world -> {
            world.corruption.enabled = true;
            world.corruption.hasWitness = true;
            world.found(world.any(List.of(2, 3, 5)), 0);
            world.awaitWrite(1, 0, MemberInvariants.SERVES);
            world.sweep();
            MemberHost victim = world.chance(60) ? world.primary().orElseThrow() : world.any(world.members());
            victim.checked.damage(1, /* silently= */ true);
            for (MemberHost member : world.members()) {
                if (member.equals(victim) || world.chance(80)) {
                    world.crash(member, world.chance(50));
                }
            }
            // Clients read as early as they can, and the resyncs are slow.
            world.workload.resyncs = false;
            for (int tick = world.random.nextInt(20); tick > 0; tick--) {
                world.tick();
                world.hosts.forEach(host -> world.workload.read(host, 1));
            }
            world.workload.resyncs = true;
            world.recover();
            assertTrue(world.members().stream().allMatch(it -> it.checked.isGood(1)));
        });
    }

    @Test
    void a_crashed_member_compares_its_disk_with_a_predecessor_whose_answer_expires_during_the_promotion() {
        forEachHistory(FAULT_HISTORIES, world -> {
            world.corruption.enabled = true;
            world.corruption.hasWitness = true;
            world.found(2, 0);
            world.awaitWrite(1, 0, MemberInvariants.SERVES);
            world.sweep();
            MemberHost predecessor = world.host("A");
            MemberHost successor = world.host("B");
            successor.checked.damage(1, /* silently= */ true);
            world.members().forEach(member -> world.crash(member, /* power= */ true));
            world.arbiter.unreachableFrom.add(predecessor);
            world.tick();
            for (int step = 0; world.arbiter.stored().orElseThrow().primary().equals("A"); step++) {
                assertTrue(step < 1_000, "B claims the role");
                if (!world.network.deliverOldest() && world.hosts.stream().noneMatch(world.runtime::finishOldest)) {
                    world.passTime(MemberWorld.TICK_MILLIS);
                }
            }

            predecessor.paused = true;
            world.advanceClock(1_200);
            world.runUntil(() -> successor.is(Role.PRIMARY), 1_000, "B is promoted");
            world.workload.read(successor, 1);
            world.tick();

            assertEquals(Set.of("A", "B"), world.arbiter.stored().orElseThrow().inSync());
            world.recover();
            assertTrue(world.members().stream().allMatch(it -> it.checked.isGood(1)));
        });
    }

    @ParameterizedTest
    @EnumSource
    void the_members_survive(MemberScenario scenario) {
        forEachHistory(FAULT_HISTORIES, scenario::run);
    }

    @ParameterizedTest
    @ValueSource(booleans = {false, true})
    void a_long_transfer_of_snapshots_waits_for_the_restart_of_its_holder(boolean returns) {
        forEachHistory(4, world -> {
            SimulatedSnapshots snapshots = world.snapshots;
            world.found(3, 0);
            MemberHost late = world.any(world.members());
            late.keptDown = true;
            world.crash(late, /* power= */ false);
            for (int round = 0; round < 100 && snapshots.ready.isEmpty(); round++) {
                world.primary().ifPresent(snapshots::take);
                world.runFor(2_000);
            }
            snapshots.stallsTransfers = true;
            late.keptDown = false;
            world.runUntil(() -> !snapshots.stalled.isEmpty(), 60_000, "a transfer begins");
            world.runFor(20_000);

            Action.CopySnapshots first = snapshots.stalled.removeFirst();
            MemberHost holder = world.host(first.holder());
            holder.keptDown = true;
            world.crash(holder, /* power= */ false);
            late.step(new Event.Failed(first.ticket(), Event.FailureSource.LOCAL, "the connection is closed"));
            world.runFor(30_000);
            holder.keptDown = !returns;
            world.runUntil(() -> !snapshots.stalled.isEmpty(), 120_000, "the transfer continues");
            assertEquals(returns, snapshots.stalled.getFirst().holder().equals(first.holder()));
        });
    }

    private static void runHistory(MemberWorld world) {
        world.variesTimeouts = world.chance(15);
        int members = world.any(List.of(0, 2, 3, 3, 3, 5));
        if (members == 0) {
            world.foundPair();
        } else {
            world.found(members, world.chance(25) ? 1 : 0);
        }
        new MemberScheduler(world).run(MOVES);
    }

    @ParameterizedTest
    @EnumSource
    void the_volume_serves_after_one_fault_and_compares_only_marked_regions(MemberFault fault) {
        forEachHistory(FAULT_HISTORIES, world -> {
            begin(world, world.any(List.of(2, 3, 3, 3, 5)), 0);
            MemberHost victim = survive(world, fault);
            world.recover();
            world.invariants.compared.forEach((member, blocks) -> assertFalse(
                    blocks.get(IDLE_BLOCK) && !(fault.losesBitmap() && member.equals(victim.name)),
                    "a block without a mark is compared"));
        });
    }

    @ParameterizedTest
    @EnumSource(names = {"KILL", "STOP", "POWER_CUT", "ISOLATION", "PARTITION", "PAUSE", "FULL_DISK", "HUNG_DISK"})
    void with_a_minimum_of_one_the_volume_serves_after_a_second_fault(MemberFault second) {
        forEachHistory(FAULT_HISTORIES, world -> {
            begin(world, 3, 1);
            survive(world, world.any(List.of(MemberFault.KILL, MemberFault.STOP, MemberFault.POWER_CUT)));
            survive(world, second);
            world.recover();
            world.invariants.compared.forEach(
                    (_, blocks) -> assertFalse(blocks.get(IDLE_BLOCK), "a block without a mark is compared"));
        });
    }

    @ParameterizedTest
    @EnumSource(names = {"KILL", "POWER_CUT", "ISOLATION", "PAUSE"})
    void a_longer_time_out_delays_a_failover_by_no_more_than_the_difference(MemberFault fault) {
        forEachHistory(FAULT_HISTORIES, world -> {
            long extraMillis = 2_000;
            world.heartbeatTimeoutNanos += extraMillis * World.MILLI;
            begin(world, world.any(List.of(3, 5)), 0);
            serveContinuously(world);
            fault.inject(world, world.any(world.members()));
            world.awaitWrite(0, fault.outageMillis() + extraMillis, "the volume serves again in time");
            world.recover();
        });
    }

    /// The isolated primary keeps reading. Without `isStored`, the state files are those of an earlier release.
    @ParameterizedTest
    @CsvSource({"20,true,false", "20,true,true", "9,false,false", "9,false,true"})
    void members_that_restart_with_a_lower_time_out_wait_out_the_old_read_lease(
            int seconds, boolean isStored, boolean byOperator) {
        forEachHistory(FAULT_HISTORIES, world -> {
            world.heartbeatTimeoutNanos = seconds * 1_000L * World.MILLI;
            begin(world, world.any(List.of(2, 3)), 1);
            MemberHost primary = world.primary().orElseThrow();
            List<MemberHost> others =
                    world.members().stream().filter(it -> !it.equals(primary)).toList();
            MemberFault.ISOLATION.inject(world, primary);
            world.heartbeatTimeoutNanos = Timing.HEARTBEAT_TIMEOUT_NANOS;
            // A process that stores its record before any session must keep the old time-out in it.
            for (int restart = world.random.nextInt(2); restart >= 0; restart--) {
                for (MemberHost member : others) {
                    world.stop(member, 0);
                    world.settle();
                    world.crash(member, /* power= */ false);
                    member.storedLeaseNanos = isStored ? member.storedLeaseNanos : 0;
                }
                world.tick();
            }
            assertTrue(primary.up().mayRead(world.nanos()));
            if (byOperator) {
                world.command(others.getFirst(), new Order.Failover(FailoverTo.LATEST, false));
            }
            world.awaitWrite(0, (seconds + 3) * 1_000L, "the volume serves once the lease has ended");
            world.recover();
            others.forEach(
                    it -> assertEquals(Timing.HEARTBEAT_TIMEOUT_NANOS, it.up().leaseNanos()));
        });
    }

    @Test
    void a_lower_time_out_applies_at_once_if_all_members_have_restarted() {
        forEachHistory(FAULT_HISTORIES, world -> {
            world.heartbeatTimeoutNanos = 20_000 * World.MILLI;
            begin(world, 3, 0);
            world.heartbeatTimeoutNanos = Timing.HEARTBEAT_TIMEOUT_NANOS;
            // The primary cannot keep its role.
            MemberFault.REPLACED_DISK.inject(world, world.primary().orElseThrow());
            world.members().forEach(it -> world.crash(it, /* power= */ false));
            world.awaitWrite(0, 5_000, "the volume serves again in time");
        });
    }

    @Test
    void the_volume_serves_while_two_members_cannot_reach_each_other() {
        forEachHistory(FAULT_HISTORIES, world -> {
            begin(world, 3, world.chance(50) ? 1 : 0);
            int term = world.primary().orElseThrow().term;
            world.network.link(world.host(world.chance(70) ? "A" : "B"), world.host("C")).up = false;
            world.awaitWrite(0, MemberFault.PARTITION.outageMillis(), "the volume serves again");
            serveContinuously(world);
            assertEquals(term, world.primary().orElseThrow().term, "the primary keeps its role");
            world.recover();
        });
    }

    @Test
    void a_member_that_is_restored_from_a_snapshot_gets_the_writes_whose_marks_are_cleared() {
        forEachHistory(FAULT_HISTORIES, world -> {
            begin(world, 3, 0);
            MemberHost victim = world.any(world.members());
            Runnable restore = victim.snapshot();
            world.awaitWrite(IDLE_BLOCK, 0, "the volume serves");
            for (int sweep = world.random.nextInt(6); sweep > 0; sweep--) {
                world.sweep();
            }
            world.crash(victim, /* power= */ true);
            restore.run();
            world.recover();
        });
    }

    @Test
    void a_secondary_is_resynchronised_after_a_failed_flush_that_the_primary_has_not_seen() {
        forEachHistory(FAULT_HISTORIES, world -> {
            begin(world, 3, 0);
            MemberHost secondary = world.host("C");
            secondary.step(new Event.DiskFailed("a write-back failed", /* flush= */ true));
            assertTrue(secondary.up().lostUnflushedWrites);
            world.runUntil(() -> !secondary.up().lostUnflushedWrites, 60_000, "the secondary is resynchronised");
            world.recover();
        });
    }

    @Test
    void a_healthy_volume_serves_without_the_arbiter() {
        forEachHistory(1, world -> {
            begin(world, 3, 0);
            world.arbiter.unreachableFrom.addAll(world.hosts);
            serveContinuously(world);
        });
    }

    @Test
    void a_pair_gains_a_member_and_a_replica_moves_without_a_pause_or_a_resync_of_the_others() {
        forEachHistory(FAULT_HISTORIES, world -> {
            world.foundPair();
            world.invariants.compared.clear();
            world.host("C").keptDown = false;
            for (Order order : List.of(
                    new Order.AddMember(world.host("C").member),
                    new Order.Switchover(Optional.of("C")),
                    new Order.RemoveMember("A", false))) {
                world.command(world.primary().orElseThrow(), order);
                world.settle();
                serveContinuously(world);
                assertTrue(world.isInSync(), order + " leaves the members in sync");
            }
            assertEquals(List.of(world.host("B"), world.host("C")), world.members());
            assertEquals(Set.of("C"), world.invariants.compared.keySet());
        });
    }

    @Test
    void a_crash_of_all_members_costs_one_change_of_the_record() {
        forEachHistory(FAULT_HISTORIES, world -> {
            world.found(3, 0);
            world.awaitWrite(1, 0, MemberInvariants.SERVES);
            long version = world.arbiter.stored().orElseThrow().version();
            world.members().forEach(member -> world.crash(member, false));
            world.runUntil(world::isInSync, 30_000, MemberInvariants.SERVES);
            assertEquals(version + 1, world.arbiter.stored().orElseThrow().version());
        });
    }

    @Test
    void restarted_members_wait_for_their_last_primary_when_it_has_claimed_the_role_again() {
        forEachHistory(1, world -> {
            world.found(3, 0);
            MemberFault.KILL.inject(world, world.host("A"));
            List<MemberHost> others = List.of(world.host("B"), world.host("C"));
            others.forEach(member -> world.crash(member, false));
            world.runUntil(() -> others.stream().allMatch(Host::isUp), 30_000, "the members restart");
            world.runFor(4_000);
            Optional<Membership> claimed = world.arbiter.stored().map(it -> it.next("A", it.inSync()));
            world.arbiter.restore(claimed);
            world.runFor(5_000);
            assertEquals(claimed, world.arbiter.stored());
        });
    }

    @Test
    void a_former_primary_ignores_the_late_failure_of_one_of_its_sessions() {
        forEachHistory(1, world -> {
            begin(world, 3, 0);
            Optional<Nonce> old = Optional.of(world.host("A").sessions.getFirst().id);
            world.command(world.host("A"), new Order.Switchover(Optional.of("B")));
            serveContinuously(world);
            world.post(world.host("A"), new Event.RemoteFailed(old, "the connection broke"));
            world.recover();
        });
    }

    @Test
    void a_switchover_to_a_member_that_is_restarting_is_rejected() {
        forEachHistory(1, world -> {
            begin(world, 2, 0);
            Optional<Membership> before = world.arbiter.stored();
            world.command(world.host("A"), new Order.AwaitRestart("B"));
            world.command(world.host("A"), new Order.Switchover(Optional.of("B")));
            serveContinuously(world);
            assertEquals(before, world.arbiter.stored());
        });
    }

    @Test
    void a_resize_keeps_the_primary_and_the_in_sync_set() {
        forEachHistory(FAULT_HISTORIES, world -> {
            begin(world, world.any(List.of(2, 3, 5)), 0);
            Optional<Membership> before = world.arbiter.stored();
            world.command(world.host("A"), new Order.Resize("", 1));
            world.settle();
            world.awaitWrite(0, 1_000, "the volume serves again in time");
            world.recover();
            assertEquals(before, world.arbiter.stored());
        });
    }

    @Test
    void a_primary_writes_its_record_again_when_the_arbiter_is_restored_from_a_backup() {
        forEachHistory(1, world -> {
            begin(world, 3, 0);
            Optional<Membership> backup = world.arbiter.stored();
            MemberFault.KILL.inject(world, world.host("C"));
            serveContinuously(world);
            world.arbiter.restore(backup);
            serveContinuously(world);
            assertEquals(world.host("A").up().membership(), world.arbiter.stored());
            world.recover();
        });
    }

    @Test
    void the_successor_does_not_wait_for_a_stopped_primary_that_has_answered_a_query() {
        forEachHistory(1, world -> {
            begin(world, 3, 0);
            MemberHost stopped = world.host("A");
            MemberFault.STOP.inject(world, stopped);
            while (!stopped.pending.isEmpty()) {
                assertTrue(world.runtime.finishOldest(stopped));
            }
            // The promotion waits for its long actions, while the successor queries the other members.
            for (int round = 0; round < 2; round++) {
                world.hosts.forEach(host -> host.step(new Event.Clock()));
                while (world.network.deliverOldest()) {
                    world.invariants.check();
                }
            }
            world.awaitWrite(0, MemberFault.STOP.outageMillis(), "the volume serves again in time");
        });
    }

    @Test
    void replaced_hosts_do_not_let_an_outdated_member_write_a_lost_record_again() {
        forEachHistory(1, world -> {
            begin(world, 3, 0);
            MemberFault.KILL.inject(world, world.host("C"));
            world.awaitWrite(0, MemberFault.KILL.outageMillis(), "the volume serves again in time");
            world.arbiter.loseData();
            MemberFault.REPLACED_HOST.inject(world, world.host("A"));
            MemberFault.REPLACED_HOST.inject(world, world.host("B"));
            world.host("C").keptDown = false;
            for (int tick = 0; tick < 100; tick++) {
                world.tick();
            }
            assertEquals(Optional.empty(), world.primary());
        });
    }

    /// Requires for six seconds that every write is acknowledged at once.
    private static void serveContinuously(MemberWorld world) {
        for (int tick = 0; tick < 30; tick++) {
            world.tick();
            world.awaitWrite(0, 0, "the volume continues to serve");
        }
    }

    private static void begin(MemberWorld world, int members, int minReplicas) {
        world.found(members, minReplicas);
        world.clearMarks();
        world.invariants.compared.clear();
        world.invariants.keepsEveryWrite = true;
    }

    /// Injects a fault into a member while writes are in flight, awaits the next write, and returns the member.
    private static MemberHost survive(MemberWorld world, MemberFault fault) {
        MemberHost primary = world.primary().orElseThrow();
        for (int move = world.random.nextInt(12); move > 0; move--) {
            world.workload.write(primary, world.random.nextInt(IDLE_BLOCK), /* durable= */ move % 4 == 0);
            world.workload.advance(primary);
            world.workload.transfer();
        }
        MemberHost victim = world.chance(60)
                ? primary
                : world.any(world.members().stream().filter(Host::isUp).toList());
        fault.inject(world, victim);
        world.workload.flush(primary);
        world.settle();
        world.awaitWrite(0, fault.outageMillis(), "the volume serves again in time");
        return victim;
    }

    @Slow
    @ParameterizedTest
    @EnumSource
    void a_mutant_is_detected(MemberMutant mutant) {
        Map<String, Long> violated = new TreeMap<>();
        for (long seed = SEED;
                seed < SEED + MUTANT_HISTORIES && Collections.disjoint(mutant.rules, violated.keySet());
                seed++) {
            try {
                if (mutant.needsChecksums()) {
                    runHistoryWithCorruption(new MemberWorld(seed, mutant, null));
                    continue;
                }
                runHistory(new MemberWorld(seed, mutant, null));
                MemberWorld world = new MemberWorld(seed, mutant, null);
                world.any(List.of(MemberScenario.values())).run(world);
            } catch (Violation violation) {
                violated.putIfAbsent(String.valueOf(violation.getMessage()), seed);
            }
        }
        System.out.printf("%s: %s%n", mutant, violated);
        assertFalse(Collections.disjoint(mutant.rules, violated.keySet()), "violated only: " + violated);
    }

    /// Runs histories, and fails with the first seed and the count of each kind of failure.
    private static void forEachHistory(int histories, Consumer<MemberWorld> history) {
        Map<String, List<Long>> failures = new TreeMap<>();
        for (long seed = SEED; seed < SEED + histories; seed++) {
            try {
                history.accept(new MemberWorld(seed, Mutation.NONE, PAIR_HISTORIES == 1 ? System.out::println : null));
            } catch (RuntimeException | AssertionError failure) {
                String cause = failure instanceof Violation || failure instanceof AssertionError
                        ? String.valueOf(failure.getMessage())
                        : failure + " at "
                                + Arrays.stream(failure.getStackTrace())
                                        .filter(it -> it.getClassName().startsWith("dev."))
                                        .limit(2)
                                        .toList();
                failures.computeIfAbsent(cause, _ -> new ArrayList<>()).add(seed);
            }
        }
        failures.forEach((cause, seeds) -> System.out.printf(
                "FAILED %d times: %s; seeds %s%n", seeds.size(), cause, seeds.subList(0, Math.min(6, seeds.size()))));
        assertEquals(Map.of(), failures, "the seeds for -Dlockstep.histories=1 -Dlockstep.seed=N");
    }
}
