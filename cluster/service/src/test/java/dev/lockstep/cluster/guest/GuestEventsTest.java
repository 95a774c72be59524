package dev.lockstep.cluster.guest;

import static org.junit.jupiter.api.Assertions.assertEquals;

import dev.lockstep.cluster.catalog.Catalog;
import dev.lockstep.cluster.catalog.RecordJson;
import dev.lockstep.cluster.guest.Guest.Condition;
import dev.lockstep.cluster.guest.domain.Definition;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.stream.Stream;
import org.junit.jupiter.api.Test;

class GuestEventsTest {
    private Guest guest = Guest.added(new Definition("vm", "", "", 0, Set.of("v"), 30, Set.of()), "a");

    private static Catalog catalog(Guest guest) {
        return Catalog.of(Map.of("guests/vm", RecordJson.text(new GuestCatalog.Entry(1, guest))));
    }

    /// Asserts what the hosts record for a change, each as `HOST: MESSAGE`.
    private void change(Guest next, String... expected) {
        assertEquals(
                List.of(expected),
                Stream.of("a", "b")
                        .flatMap(host -> GuestEvents.between(catalog(guest), catalog(next), host).stream()
                                .filter(it -> "vm".equals(it.guest()))
                                .map(it -> host + ": " + it.message()))
                        .toList());
        guest = next;
    }

    @Test
    void the_host_of_a_guest_records_each_change_once() {
        change(guest.running(), "a: started on a");
        change(guest.restartingOn("b", "its host a was lost"), "b: restarting on b, because its host a was lost");
        change(guest.running(), "b: started on b");
        change(guest.in(Condition.NO_SPACE), "b: paused on b (no space)");
        change(guest.in(Condition.NORMAL), "b: running again on b");
        change(guest.migratingTo("a"));
        change(guest.migrationAborted("no memory"), "b: cannot migrate to a: no memory");
        change(guest.migratingTo("a"));
        change(guest.migrated(), "a: migrated from b to a");
        change(guest.running());
        change(guest.stopped(), "a: stopped on a");
    }
}
