package dev.lockstep.cluster.guest;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertInstanceOf;

import dev.lockstep.cluster.guest.Guest.Condition;
import dev.lockstep.cluster.guest.Guest.Phase;
import dev.lockstep.cluster.guest.Guest.Request;
import dev.lockstep.cluster.guest.GuestContext.Shutdown;
import dev.lockstep.cluster.guest.GuestContext.Storage;
import dev.lockstep.cluster.guest.GuestRules.Action;
import dev.lockstep.cluster.guest.GuestRules.Command;
import dev.lockstep.cluster.guest.domain.Definition;
import dev.lockstep.cluster.guest.libvirt.Instance;
import java.time.Duration;
import java.util.HashMap;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import java.util.TreeSet;
import org.junit.jupiter.api.Test;

/// The decisions of three hosts about a guest with two volumes, which runs on `h0` at first.
class GuestRulesTest {
    private static final int RESTART_AFTER_SECONDS = 10;
    private static final long MEMORY_BYTES = 1 << 30;

    private final Set<String> up = new TreeSet<>(List.of("h0", "h1", "h2"));
    private final Set<String> drained = new HashSet<>();
    private final Set<String> withoutMemory = new HashSet<>();
    private final Set<String> rivalHosts = new HashSet<>();
    private final Map<String, Integer> missingReplicas = new HashMap<>();
    private Storage storage = Storage.SERVING;
    private Shutdown shutdown = Shutdown.NONE;
    private Guest guest = Guest.added(
                    new Definition(
                            "vm", "", "", MEMORY_BYTES, Set.of("system", "data"), RESTART_AFTER_SECONDS, Set.of()),
                    "h0")
            .running();

    private Optional<Action> decide(String host, Instance instance, int vacantSeconds) {
        return GuestRules.decide(
                guest,
                new GuestRules.Hosts(host, up, drained),
                new GuestContext(
                        storage,
                        shutdown,
                        false,
                        Set.of(),
                        rivalHosts,
                        rivalHosts.contains(guest.host()),
                        missingReplicas),
                instance,
                Duration.ofSeconds(vacantSeconds),
                withoutMemory.contains(host) ? 0 : MEMORY_BYTES);
    }

    /// Stores the record that the guest's host decides on.
    private void store(Instance instance, int vacantSeconds) {
        guest = assertInstanceOf(
                        GuestRules.Store.class,
                        decide(guest.host(), instance, vacantSeconds).orElseThrow())
                .next();
    }

    private void assertCommand(Command expected, Instance instance) {
        assertEquals(Optional.of(expected), decide(guest.host(), instance, 0));
    }

    private void assertWaits(Instance instance) {
        assertEquals(Optional.empty(), decide(guest.host(), instance, 0));
    }

    /// Stores the record of the first other host that takes the guest within some time, and returns that host.
    private Optional<String> offer(int seconds) {
        for (int vacant = 0; vacant <= seconds; vacant++) {
            for (String host : up) {
                if (!host.equals(guest.host())
                        && decide(host, Instance.OFF, vacant).orElse(null) instanceof GuestRules.Store(Guest next)) {
                    guest = next;
                    return Optional.of(host);
                }
            }
        }
        return Optional.empty();
    }

    private String taker() {
        return offer(60).orElseThrow();
    }

    private void fence() {
        guest = guest.fenceConfirmed("system").fenceConfirmed("data");
    }

    @Test
    void a_guest_is_restarted_elsewhere_only_after_its_delay_and_after_every_volume_is_fenced() {
        up.remove("h0");
        assertEquals(Optional.empty(), offer(RESTART_AFTER_SECONDS - 1));
        assertEquals(Set.of(offer(RESTART_AFTER_SECONDS).orElseThrow()), guest.writers());
        guest = guest.fenceConfirmed("system");
        assertWaits(Instance.OFF);
        guest = guest.fenceConfirmed("data");
        assertCommand(Command.START, Instance.OFF);
    }

    @Test
    void a_deposed_host_discards_its_instance_even_if_a_resume_was_requested() {
        guest = guest.resumeRequested();
        up.remove("h0");
        String _ = taker();
        assertEquals(Set.of("h0"), guest.deposed());
        up.add("h0");
        assertEquals(Optional.of(Command.DISCARD), decide("h0", Instance.IO_ERROR, 0));
        assertEquals(Set.of(), guest.discardedOn("h0").deposed());
    }

    @Test
    void a_guest_that_was_shut_down_stays_off_even_if_its_host_is_lost() {
        store(Instance.SHUT_DOWN, 0);
        assertEquals(Phase.OFF, guest.phase());
        up.remove("h0");
        assertEquals(Optional.empty(), offer(600));
        guest = guest.requested(Request.RUNNING);
        assertEquals(taker(), guest.host());
    }

    @Test
    void a_drained_host_migrates_its_guest_to_a_host_with_free_memory() {
        withoutMemory.add("h1");
        missingReplicas.put("h2", 1);
        drained.add("h0");
        assertEquals("h2", taker());
        assertWaits(Instance.RUNNING);
        fence();
        assertCommand(Command.MIGRATE, Instance.RUNNING);
    }

    @Test
    void a_host_that_cannot_start_the_guest_gives_it_up() {
        missingReplicas.put("h2", 1);
        store(Instance.OFF, 0);
        guest = guest.startFailed("libvirt has failed");
        assertEquals("h1", taker());
        guest = guest.startFailed("libvirt has failed");
        assertEquals("h2", taker());
        assertEquals("", guest.running().error());
    }

    @Test
    void a_guest_that_an_io_error_has_paused_is_resumed_when_its_volumes_serve() {
        storage = Storage.UNAVAILABLE;
        store(Instance.IO_ERROR, 0);
        assertEquals(Condition.IO_ERROR, guest.condition());
        assertWaits(Instance.IO_ERROR);
        storage = Storage.SERVING;
        assertCommand(Command.RESUME, Instance.IO_ERROR);
        store(Instance.NO_SPACE, 0);
        assertEquals(Condition.NO_SPACE, guest.condition());
        assertCommand(Command.RESUME, Instance.NO_SPACE);
        store(Instance.RUNNING, 0);
        assertEquals(Condition.NORMAL, guest.condition());
    }

    @Test
    void a_guest_that_an_operator_has_paused_stays_paused_through_a_migration() {
        store(Instance.SUSPENDED, 0);
        drained.add("h0");
        String destination = taker();
        store(Instance.MIGRATED, 0);
        store(Instance.PAUSED, 0);
        assertEquals(destination, guest.host());
        assertEquals(Condition.SUSPENDED, guest.condition());
        assertWaits(Instance.PAUSED);
        guest = guest.resumeRequested();
        assertCommand(Command.RESUME, Instance.PAUSED);
    }

    @Test
    void a_paused_guest_is_resumed_for_its_shutdown() {
        guest = guest.requested(Request.STOPPED);
        assertCommand(Command.RESUME, Instance.SUSPENDED);
        assertCommand(Command.SHUT_DOWN, Instance.RUNNING);
    }

    @Test
    void a_shutdown_of_the_cluster_keeps_the_guest_off_only_while_it_lasts() {
        shutdown = Shutdown.WAIT;
        assertWaits(Instance.RUNNING);
        shutdown = Shutdown.SHUT_DOWN;
        store(Instance.RUNNING, 0);
        assertCommand(Command.SHUT_DOWN, Instance.RUNNING);
        store(Instance.SHUT_DOWN, 0);
        fence();
        assertWaits(Instance.OFF);
        up.remove("h0");
        assertEquals(Optional.empty(), offer(600));
        up.add("h0");
        shutdown = Shutdown.NONE;
        assertCommand(Command.START, Instance.OFF);
        assertEquals("", guest.restartCause());
    }

    @Test
    void a_restart_prefers_a_host_with_replicas() {
        missingReplicas.putAll(Map.of("h0", 2, "h1", 1));
        assertEquals(Optional.empty(), offer(600));
        store(Instance.OFF, 0);
        store(Instance.OFF, 0);
        assertEquals("h2", taker());
        guest = guest.running().discardedOn("h0");
        up.remove("h2");
        assertEquals("h1", taker());
    }

    @Test
    void a_guest_starts_in_place_if_the_better_hosts_do_not_take_it() {
        missingReplicas.put("h0", 2);
        withoutMemory.addAll(up);
        store(Instance.OFF, 0);
        store(Instance.OFF, 0);
        assertEquals(Optional.empty(), offer(600));
        store(Instance.OFF, 60);
        fence();
        assertCommand(Command.START, Instance.OFF);
        assertEquals("h0", guest.host());
    }

    @Test
    void a_guest_shares_a_host_with_a_rival_only_while_there_is_no_other() {
        missingReplicas.put("h2", 2);
        rivalHosts.add("h1");
        drained.add("h0");
        assertEquals("h2", taker());
        guest = guest.migrated().running().discardedOn("h0");
        up.remove("h2");
        assertEquals("h1", taker());
        guest = guest.running();
        drained.clear();
        assertEquals("h0", taker());
    }
}
