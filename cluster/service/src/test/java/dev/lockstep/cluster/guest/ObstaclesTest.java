package dev.lockstep.cluster.guest;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.cluster.advice.Action;
import dev.lockstep.cluster.advice.Advice;
import dev.lockstep.cluster.catalog.Catalog;
import dev.lockstep.cluster.catalog.CatalogEdit;
import dev.lockstep.cluster.catalog.ClusterView;
import dev.lockstep.cluster.catalog.HostRecord;
import dev.lockstep.cluster.catalog.Presence;
import dev.lockstep.cluster.catalog.RecordJson;
import dev.lockstep.cluster.guest.domain.Definition;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Set;
import org.junit.jupiter.api.Test;

/// A guest that runs on the host `a`, beside `b` and `c`.
class ObstaclesTest {
    private static final Set<String> HOSTS = Set.of("a", "b", "c");

    private final Guest guest = Guest.added(new Definition("vm", "", "", 0, Set.of("v"), 30, Set.of()), "a")
            .running();
    private final CatalogEdit records = new CatalogEdit();

    private Obstacles obstacles(Set<String> online) {
        Map<String, Presence> presences = new HashMap<>();
        online.forEach(name -> presences.put(name, new Presence(0, null, Set.of(), 0)));
        HOSTS.forEach(
                name -> records.put(new HostRecord(name, "", name + ":1", name + ":2", 0, HostRecord.Mode.ACTIVE)));
        return Obstacles.of(new ClusterView(Catalog.EMPTY.with(records), presences, Map.of(), Map.of(), null), guest);
    }

    @Test
    void a_host_without_a_report_or_with_an_invalid_one_may_take_the_guest() {
        records.put("guest-hosts/b", "{").put("guest-state/vm", "[]");
        assertEquals(new Obstacles(Map.of(), false, List.of()), obstacles(HOSTS));
    }

    @Test
    void a_host_without_libvirt_needs_attention_only_if_no_other_remains() {
        records.put("guest-hosts/b", new Readiness(false, Map.of(), Map.of(), Map.of(), List.of()));
        assertEquals(new Obstacles(Map.of("b", "b has no working libvirt"), false, List.of()), obstacles(HOSTS));
        assertEquals("", obstacles(HOSTS).against(null, HOSTS));

        records.put(
                "guest-hosts/c",
                new Readiness(true, Map.of("vm", List.of("the network lan")), Map.of(), Map.of(), List.of()));
        String lack = "c cannot start it, because it lacks the network lan";
        assertEquals(
                Advice.to(Action.PREPARE_HOST).onGuest("vm").onHost("c").note(lack),
                obstacles(HOSTS).notes().getFirst());
        assertTrue(obstacles(HOSTS).notes().getLast().text().startsWith("no other host can start it"));
        assertEquals("b has no working libvirt; " + lack, obstacles(HOSTS).against(null, HOSTS));
    }

    @Test
    void a_limit_outlasts_its_hosts_and_then_needs_attention() {
        records.put(new HostRecord("d", "", "d:1", "d:2", 0, HostRecord.Mode.REMOVED));
        for (List<String> hosts : List.of(List.of("a", "d"), List.of("d"))) {
            records.put("guest-policies/vm", new GuestPolicy(0, 0, List.of(), hosts));
            Obstacles found = obstacles(HOSTS);
            assertEquals(!hosts.contains("a"), found.misplaced());
            assertTrue(found.against(null, HOSTS).contains("d (removed)"));
            assertTrue(found.notes().stream().anyMatch(it -> it.advises(Action.SET_GUEST_HOSTS) && !it.isNotice()));
        }
    }

    @Test
    void the_report_and_the_policy_of_an_earlier_release_apply() {
        records.put("guest-hosts/b", "{\"libvirt\":false,\"lacks\":{},\"errors\":{}}");
        records.put("guest-policies/vm", "{\"startOrder\":1,\"startDelaySeconds\":0,\"apartFrom\":[]}");
        assertEquals(Set.of("b"), obstacles(HOSTS).hosts().keySet());
    }

    @Test
    void an_unprotected_guest_stays_on_its_host_even_if_that_is_lost() {
        records.put(
                "guest-state/vm",
                new LocalState("a", true, true, List.of("vdb"), List.of(), "", false, false, List.of(), List.of()));
        assertTrue(obstacles(HOSTS).notes().getFirst().text().endsWith("Run `lockstep guest import` there"));
        Obstacles lost = obstacles(Set.of("b", "c"));
        assertEquals(Set.of("b", "c"), lost.hosts().keySet());
        assertTrue(lost.notes().getFirst().text().endsWith("--discard-local`"));
        assertEquals(
                List.of(Advice.to(Action.DISCARD_LOCAL).onGuest("vm").withLoss(true)),
                lost.notes().getFirst().advice());
    }

    @Test
    void a_stored_note_has_its_remedy_unless_an_earlier_release_has_stored_it() {
        String stored = RecordJson.text(new LocalState(
                "a",
                true,
                true,
                List.of(),
                List.of(),
                "",
                false,
                false,
                List.of("a note"),
                List.of(Action.RESTART_GUEST)));
        records.put("guest-state/vm", stored);
        assertEquals(
                List.of(Advice.to(Action.RESTART_GUEST)
                        .onGuest("vm")
                        .onHost("a")
                        .note("a note")),
                obstacles(HOSTS).notes());

        records.put("guest-state/vm", stored.replace("remedies", "unknown"));
        assertEquals(
                List.of(Advice.OTHER.onGuest("vm").onHost("a").note("a note")),
                obstacles(HOSTS).notes());
    }

    @Test
    void the_sets_of_a_stored_guest_are_sorted() {
        Guest moved = guest.startingOn("e")
                .startingOn("c")
                .startingOn("d")
                .startingOn("b")
                .startingOn("f");
        assertEquals(List.of("a", "b", "c", "d", "e"), List.copyOf(moved.deposed()));
    }
}
