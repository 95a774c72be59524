package dev.lockstep.cluster.guest;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.cluster.advice.Advice;
import dev.lockstep.cluster.advice.Note;
import dev.lockstep.cluster.catalog.Catalog;
import dev.lockstep.cluster.catalog.CatalogEdit;
import dev.lockstep.cluster.catalog.ClusterView;
import dev.lockstep.cluster.catalog.Presence;
import dev.lockstep.cluster.catalog.RecordJson;
import dev.lockstep.cluster.catalog.VolumeRecord;
import dev.lockstep.cluster.guest.GuestCalls.Change;
import dev.lockstep.cluster.guest.GuestContext.Shutdown;
import dev.lockstep.cluster.guest.GuestContext.Storage;
import dev.lockstep.cluster.guest.domain.Definition;
import dev.lockstep.cluster.host.ShutdownRecord;
import dev.lockstep.colo.machine.Member;
import dev.lockstep.colo.machine.Membership;
import dev.lockstep.qmp.Json;
import java.io.IOException;
import java.time.Duration;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Set;
import java.util.stream.Stream;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import tools.jackson.databind.node.ObjectNode;

/// The guests `db`, `app` and `web`, which start in that order and run on the host `a`.
class GuestRosterTest {
    private final Map<String, Guest> guests = new HashMap<>();
    private final Map<String, Membership> memberships = new HashMap<>();
    private final ObjectNode uptimes = Json.object();
    private Catalog catalog = Catalog.EMPTY;
    private Duration now = Duration.ZERO;
    private final StartOrder order = new StartOrder(_ -> uptimes, () -> now.toNanos());

    @BeforeEach
    void addGuests() throws IOException {
        for (String name : List.of("db", "app", "web")) {
            guests.put(
                    name,
                    Guest.added(new Definition(name, name, "", 0, Set.of(name), 30, Set.of()), "a")
                            .running());
        }
        set(new Change("db", 1L, 20L, null, null));
        set(new Change("app", 2L, null, null, null));
    }

    private GuestRoster roster() {
        Presence presence = new Presence(0, null, Set.of(), 0);
        Map<String, Presence> online = Map.of("a", presence, "b", presence, "c", presence, "d", presence);
        return new GuestRoster(
                new ClusterView(catalog, online, memberships, Map.of(), null), List.copyOf(guests.values()));
    }

    private void set(Change change) throws IOException {
        catalog = catalog.with(PolicyChange.edit(roster(), change));
    }

    private Guest guest(String name) {
        return Objects.requireNonNull(guests.get(name));
    }

    private GuestContext context(String name) {
        return roster().context(guest(name), Storage.SERVING, false);
    }

    private List<String> startable() throws InterruptedException {
        Stream.Builder<String> names = Stream.builder();
        for (String name : List.of("db", "app", "web")) {
            if (order.mayStart(guest(name), roster())) {
                names.add(name);
            }
        }
        return names.build().toList();
    }

    @Test
    void after_a_power_failure_the_records_do_not_count_as_running() throws InterruptedException {
        assertEquals(List.of("db"), startable());
        uptimes.put("db", 19);
        assertEquals(List.of("db"), startable());
        uptimes.put("db", 20);
        assertEquals(List.of("db", "app"), startable());
        uptimes.put("app", 0);
        assertEquals(List.of("db", "app", "web"), startable());
    }

    @Test
    void a_guest_that_is_stopped_or_has_failed_holds_nothing_up() throws InterruptedException {
        guests.put("db", guest("db").stopped());
        guests.put("app", guest("app").startingOn("a").startFailed("no network"));
        assertEquals(List.of("db", "app", "web"), startable());
    }

    @Test
    void a_guest_that_does_not_start_holds_the_next_up_for_a_limited_time() throws InterruptedException {
        List.of("db", "app").forEach(name -> guests.put(name, guest(name).startingOn("a")));
        assertTrue(roster().status(guest("app"))
                .notes()
                .contains(Advice.WAIT.note("it waits for the guest db, which starts first")));
        for (; now.compareTo(StartOrder.WAIT_MAX) < 0; now = now.plusSeconds(10)) {
            assertEquals(List.of("db"), startable());
        }
        assertEquals(List.of("db", "app"), startable());
    }

    @Test
    void guests_shut_down_in_reverse() {
        catalog = catalog.with(new CatalogEdit().put(ShutdownRecord.KEY, new ShutdownRecord(Set.of("a"), false)));
        for (String next : List.of("web", "app", "db")) {
            assertEquals(
                    List.of(next),
                    guests.keySet().stream()
                            .filter(name ->
                                    guest(name).hasInstance() && context(name).shutdown() == Shutdown.SHUT_DOWN)
                            .toList());
            guests.put(next, guest(next).startingOn("a"));
            GuestStatus status = roster().status(guest(next));
            assertEquals(GuestStatus.State.STOPPED, status.state());
            assertFalse(status.isStopped(), "it starts again with the cluster");
        }
    }

    @Test
    void a_rule_applies_in_both_directions_and_moves_one_guest() throws IOException {
        set(new Change("web", null, null, List.of("db"), null));
        assertEquals(new GuestPolicy(1, 20, List.of("web"), List.of()), roster().policy("db"));
        assertTrue(context("web").yields());
        assertFalse(context("db").yields());
        List<Note> notes = roster().status(guest("db")).notes();
        assertTrue(
                notes.stream().anyMatch(it -> it.text().startsWith("it shares a with the guest web")), notes::toString);

        set(new Change("db", null, null, List.of(), null));
        assertEquals(Set.of(), context("web").rivalHosts());
    }

    @Test
    void invalid_policies_are_rejected() {
        for (Change change : List.of(
                new Change("none", 1L, null, null, null),
                new Change("db", -1L, null, null, null),
                new Change("web", null, 5L, null, null),
                new Change("db", null, null, List.of("db"), null),
                new Change("db", null, null, List.of("none"), null))) {
            assertThrows(IOException.class, () -> set(change), change::toString);
        }
    }

    @Test
    void only_the_own_host_counts_a_replica_that_is_out_of_sync() {
        List<String> hosts = List.of("a", "b", "c");
        catalog = catalog.with(new CatalogEdit().put(new VolumeRecord("db", "01", 512, 3, hosts, Set.of(), null, "m")));
        List<Member> members =
                hosts.stream().map(it -> new Member(it, it + ":1", it + ":2")).toList();
        memberships.put("m", Membership.first("b", members, 0));
        assertEquals(Map.of("c", 1, "d", 1), context("db").missingReplicas());
    }

    @Test
    void a_record_that_an_earlier_release_has_rewritten_is_valid() throws IOException {
        ObjectNode stored = RecordJson.tree(guest("db")).remove(List.of("condition", "restartCause", "histories"));
        assertEquals(guest("db"), RecordJson.read(stored, Guest.class));
    }
}
