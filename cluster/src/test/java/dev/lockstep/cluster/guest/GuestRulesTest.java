package dev.lockstep.cluster.guest;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertNotEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.Rounds;
import dev.lockstep.block.Seeds;
import dev.lockstep.cluster.guest.Guest.Condition;
import dev.lockstep.cluster.guest.Guest.Phase;
import dev.lockstep.cluster.guest.Guest.Request;
import dev.lockstep.cluster.guest.GuestContext.Shutdown;
import dev.lockstep.cluster.guest.SimulatedGuest.Host;
import java.util.List;
import java.util.Map;
import java.util.Random;
import java.util.Set;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;

class GuestRulesTest {
    private static final int SETTLE_SECONDS = 60;

    private final SimulatedGuest guest = new SimulatedGuest(3, new Random(Seeds.get()));
    private final Host first = guest.host("h0");

    @BeforeEach
    void start() {
        assertEquals(first, settled(1));
    }

    /// Lets the cluster settle, and returns the only host that runs the guest.
    private Host settled(int boots) {
        guest.run(SETTLE_SECONDS);
        assertEquals(boots, guest.boots);
        assertEquals(List.of(guest.host(guest.record.host())), guest.active());
        assertEquals(Instance.RUNNING, guest.active().getFirst().instance);
        return guest.active().getFirst();
    }

    @Test
    void a_guest_is_restarted_elsewhere_only_after_every_volume_is_fenced() {
        guest.unavailable.add("data");
        first.cutPower();
        guest.run(SETTLE_SECONDS);
        assertEquals(List.of(), guest.active());
        guest.unavailable.clear();
        assertNotEquals(first, settled(2));
    }

    @Test
    void a_restart_of_the_service_leaves_the_guest_alone() {
        first.killService();
        guest.run(SimulatedGuest.RESTART_AFTER_SECONDS - 1);
        first.recover();
        assertEquals(first, settled(1));
    }

    @Test
    void a_deposed_host_destroys_its_instance_when_it_returns() {
        first.connected = false;
        guest.run(SETTLE_SECONDS);
        assertEquals(2, guest.active().size());
        assertEquals(Set.of("h0"), guest.record.deposed());
        first.recover();
        assertNotEquals(first, settled(2));
        assertEquals(Set.of(), guest.record.deposed());
    }

    @Test
    void a_guest_that_was_shut_down_stays_off_even_if_its_host_is_lost() {
        first.instance = Instance.SHUT_DOWN;
        guest.run(SETTLE_SECONDS);
        first.cutPower();
        guest.run(SETTLE_SECONDS);
        assertEquals(List.of(), guest.active());
        guest.change(it -> it.requested(Request.RUNNING));
        assertNotEquals(first, settled(2));
    }

    @Test
    void a_guest_is_restarted_in_place_after_a_crash_of_qemu_and_after_a_full_outage() {
        first.instance = Instance.OFF;
        assertEquals(first, settled(2));
        guest.hosts.forEach(Host::cutPower);
        guest.run(SETTLE_SECONDS);
        guest.hosts.forEach(Host::recover);
        assertEquals(first, settled(3));
    }

    @Test
    void a_drained_host_migrates_its_guest_to_a_host_with_free_memory() {
        guest.host("h1").freeBytes = 0;
        guest.drained.add("h0");
        assertEquals("h2", settled(1).name);
        guest.change(it -> it.migrationRequested("h1"));
        assertEquals("h1", settled(1).name);
    }

    @Test
    void a_host_that_cannot_start_the_guest_gives_it_up() {
        first.startFails = true;
        guest.host("h1").startFails = true;
        first.instance = Instance.OFF;
        assertEquals("h2", settled(2).name);
        assertEquals("", guest.record.error());
    }

    @Test
    void a_failed_migration_leaves_the_guest_running_and_is_reported() {
        guest.host("h1").startFails = true;
        guest.change(it -> it.migrationRequested("h1"));
        assertEquals(first, settled(1));
        assertEquals("cannot migrate to h1: libvirt has failed", guest.record.error());
    }

    @Test
    void a_guest_that_an_io_error_has_paused_is_resumed_when_its_volumes_serve() {
        guest.unavailable.add("data");
        first.instance = Instance.IO_ERROR;
        guest.run(SETTLE_SECONDS);
        assertEquals(Instance.IO_ERROR, first.instance);
        assertEquals(Condition.IO_ERROR, guest.record.condition());
        guest.unavailable.clear();
        guest.full = true;
        guest.run(SETTLE_SECONDS);
        assertEquals(Condition.NO_SPACE, guest.record.condition());
        guest.full = false;
        assertEquals(first, settled(1));
        assertEquals(Condition.NORMAL, guest.record.condition());
    }

    @Test
    void a_guest_that_an_operator_has_paused_stays_paused_until_it_is_started() {
        first.instance = Instance.SUSPENDED;
        guest.drained.add("h0");
        guest.run(SETTLE_SECONDS);
        assertEquals(1, guest.migrations);
        assertTrue(guest.active().getFirst().instance.isPaused());
        assertEquals(Condition.SUSPENDED, guest.record.condition());
        guest.change(Guest::resumeRequested);
        assertNotEquals(first, settled(1));
    }

    @Test
    void a_paused_guest_is_resumed_for_its_shutdown() {
        first.instance = Instance.SUSPENDED;
        guest.change(it -> it.requested(Request.STOPPED));
        guest.run(SETTLE_SECONDS);
        assertEquals(Phase.OFF, guest.record.phase());
    }

    @Test
    void a_guest_that_has_lost_writes_or_was_terminated_is_restarted_with_a_notice() {
        first.lostWrites = true;
        assertEquals(first, settled(2));
        assertEquals("a volume had lost some of its writes", guest.record.restartCause());
        first.instance = Instance.TERMINATED;
        assertEquals(first, settled(3));
        assertTrue(guest.record.restartCause().startsWith("QEMU was terminated by a signal"));
    }

    @Test
    void a_guest_waits_for_a_stopped_service_while_its_host_has_power() {
        first.stopService();
        guest.run(10 * SETTLE_SECONDS);
        first.recover();
        assertEquals(first, settled(1));
        first.stopService();
        guest.run(SETTLE_SECONDS);
        first.cutPower();
        assertNotEquals(first, settled(2));
    }

    @Test
    void a_paused_instance_that_was_deposed_is_not_resumed() {
        first.stopService();
        guest.change(Guest::resumeRequested);
        guest.run(SETTLE_SECONDS);
        assertEquals(Instance.IO_ERROR, first.instance);
        first.recover();
        assertNotEquals(first, settled(2));
    }

    @Test
    void a_shutdown_of_the_cluster_keeps_the_guest_off_only_while_it_lasts() {
        guest.shutdown = Shutdown.WAIT;
        assertEquals(first, settled(1));
        guest.shutdown = Shutdown.SHUT_DOWN;
        guest.run(SETTLE_SECONDS);
        first.cutPower();
        guest.run(SETTLE_SECONDS);
        assertEquals(List.of(), guest.active());
        first.recover();
        guest.shutdown = Shutdown.NONE;
        assertEquals(first, settled(2));
        assertEquals("", guest.record.restartCause());
    }

    @Test
    void a_restart_prefers_a_host_with_replicas() {
        guest.missingReplicas.putAll(Map.of("h0", 2, "h1", 1));
        assertEquals(first, settled(1));
        first.instance = Instance.OFF;
        assertEquals("h2", settled(2).name);
        guest.host("h2").cutPower();
        assertEquals("h1", settled(3).name);
    }

    @Test
    void a_guest_starts_in_place_if_the_better_hosts_do_not_take_it() {
        guest.missingReplicas.put("h0", 2);
        guest.hosts.forEach(host -> host.freeBytes = 0);
        first.instance = Instance.OFF;
        assertEquals(first, settled(2));
    }

    @Test
    void a_guest_shares_a_host_with_a_rival_only_while_there_is_no_other() {
        guest.missingReplicas.put("h2", 2);
        guest.rivalHosts.add("h1");
        guest.drained.add("h0");
        assertEquals("h2", settled(1).name);
        guest.host("h2").cutPower();
        assertEquals("h1", settled(2).name);
        guest.drained.clear();
        assertEquals(first, settled(2));
    }

    @Test
    void no_history_lets_two_instances_write_and_each_one_converges() {
        int migrations = 0;
        for (int round = 0; round < Rounds.of(15); round++) {
            long seed = Seeds.get() + round;
            try {
                migrations += simulate(new Random(seed));
            } catch (AssertionError e) {
                throw new AssertionError("round %d, seed %d".formatted(round, seed), e);
            }
        }
        assertTrue(migrations > 0);
    }

    /// Returns the number of migrations.
    private static int simulate(Random random) {
        SimulatedGuest guest = new SimulatedGuest(2 + random.nextInt(4), random);
        guest.unreliable = true;
        boolean mayStop = false;
        for (int fault = 0; fault < 60; fault++) {
            Host any = guest.hosts.get(random.nextInt(guest.hosts.size()));
            Host host = random.nextBoolean() ? any : guest.host(guest.record.host());
            switch (random.nextInt(27)) {
                case 0 -> host.cutPower();
                case 1 -> host.killService();
                case 2 -> host.connected = false;
                case 3 -> host.frozen = true;
                case 4 -> host.instance = Instance.OFF;
                case 5 -> host.startFails = !host.startFails;
                case 6 -> guest.drained.add(host.name);
                case 7 -> guest.unavailable.add(random.nextBoolean() ? "data" : "system");
                case 8, 9 -> guest.unavailable.clear();
                case 10 -> guest.drained.clear();
                case 11 -> guest.change(it -> it.phase() == Phase.RUNNING ? it.migrationRequested(any.name) : it);
                case 12 -> {
                    mayStop = true;
                    host.instance = host.instance == Instance.RUNNING ? Instance.SHUT_DOWN : host.instance;
                }
                case 13 -> {
                    mayStop = true;
                    guest.change(it -> it.requested(Request.STOPPED));
                }
                case 14, 15, 16 -> {
                    mayStop = guest.hosts.stream().anyMatch(each -> each.instance == Instance.SHUT_DOWN)
                            || (mayStop && guest.record.phase() != Phase.OFF);
                    guest.change(it -> it.requested(Request.RUNNING));
                }
                case 17 -> host.stopService();
                case 18 -> host.lostWrites = host.instance.isActive();
                case 19 -> guest.shutdown = List.of(Shutdown.values()).get(random.nextInt(Shutdown.values().length));
                case 20 -> guest.shutdown = Shutdown.NONE;
                case 21 -> guest.missingReplicas.put(host.name, random.nextInt(3));
                case 22 -> {
                    guest.rivalHosts.clear();
                    guest.rivalHosts.add(host.name);
                }
                default ->
                    guest.hosts.stream().filter(_ -> random.nextBoolean()).forEach(Host::recover);
            }
            for (int ticks = random.nextInt(random.nextBoolean() ? 4 : 40); ticks > 0; ticks--) {
                guest.tick();
            }
            assertTrue(mayStop || guest.record.request() == Request.RUNNING, "a fault has stopped the guest for good");
        }

        guest.unreliable = false;
        guest.shutdown = Shutdown.NONE;
        guest.unavailable.clear();
        guest.drained.remove("h0");
        for (Host host : guest.hosts) {
            host.recover();
            host.startFails = false;
        }
        guest.run(SETTLE_SECONDS);
        Guest last = guest.record;
        boolean wanted = last.request() == Request.RUNNING;
        assertEquals(wanted ? Phase.RUNNING : Phase.OFF, last.phase(), last::toString);
        assertEquals(wanted ? List.of(guest.host(last.host())) : List.of(), guest.active());
        assertTrue(!wanted || guest.host(last.host()).instance == Instance.RUNNING, last::toString);
        assertTrue(!wanted || !guest.drained.contains(last.host()), last::toString);
        assertEquals(Set.of(), last.deposed());
        return guest.migrations;
    }
}
