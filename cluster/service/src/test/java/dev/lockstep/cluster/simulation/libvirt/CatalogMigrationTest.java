package dev.lockstep.cluster.simulation.libvirt;

import static dev.lockstep.cluster.simulation.libvirt.GuestSite.VM;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.cluster.catalog.Catalog;
import dev.lockstep.cluster.catalog.CatalogEdit;
import dev.lockstep.cluster.catalog.CatalogStore;
import dev.lockstep.cluster.catalog.ClusterView;
import dev.lockstep.cluster.catalog.HostVersion;
import dev.lockstep.cluster.guest.GuestCatalog;
import dev.lockstep.cluster.guest.LocalState;
import dev.lockstep.cluster.simulation.SimulatedHost;
import dev.lockstep.qmp.Json;
import java.io.IOException;
import java.time.Duration;
import java.util.List;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.stream.IntStream;
import org.junit.jupiter.api.Test;
import tools.jackson.databind.JsonNode;

class CatalogMigrationTest {
    private static final String SCHEDULE = "schedules/backup/guest/" + VM;
    private static final String STATE = "guest-state/" + VM;

    @Test
    void the_first_host_raises_the_format_and_completes_the_records_in_one_transaction() throws IOException {
        GuestSite.run(site -> {
            GuestCopiesTest.schedule(site, 86_400);
            site.stop(VM);
            for (SimulatedHost host : site.site.hosts()) {
                host.stop();
            }
            try (CatalogStore store = new CatalogStore(site.site.etcd().client("operator"), "operator")) {
                String bound = store.refresh().catalog().get(SCHEDULE).orElseThrow();
                JsonNode unbound = Json.parse(bound);
                unbound.withObject("/settings").remove("uuid");
                var _ = store.update(_ -> new CatalogEdit()
                        .delete("format")
                        .delete("versions/alpha")
                        .delete("versions/bravo")
                        .delete("versions/charlie")
                        .delete(STATE)
                        .put(SCHEDULE, Json.text(unbound)));
                List<Catalog> seen = new CopyOnWriteArrayList<>();
                store.onEachChange(() -> seen.add(store.view().catalog()));

                site.bravo.start();
                assertTrue(store.await(it -> it.catalog().format() > 1, Duration.ofMinutes(1)));
                Catalog raised =
                        seen.stream().filter(it -> it.format() > 1).findFirst().orElseGet(store.view()::catalog);
                assertEquals(HostVersion.OLDEST_FORMAT, raised.format());
                assertEquals(Json.parse(bound), Json.parse(raised.get(SCHEDULE).orElseThrow()));
                JsonNode state = Json.parse(raised.get(STATE).orElseThrow());
                assertEquals(
                        "alpha true false",
                        "%s %s %s"
                                .formatted(
                                        state.path("host").asString(), state.path("applied"), state.path("replaced")));
            }
            site.alpha.start();
            site.charlie.start();
            site.awaitHealthy();
            site.start(VM);
            CountingGuest _ = site.awaitBoot(VM, 2);
        });
    }

    @Test
    void a_catalog_that_exceeds_one_transaction_is_completed_in_several() throws IOException {
        GuestSite.run(site -> {
            GuestCopiesTest.schedule(site, 86_400);
            site.stop(VM);
            for (SimulatedHost host : site.site.hosts()) {
                host.stop();
            }
            List<String> guests =
                    IntStream.range(0, 100).mapToObj(it -> "old" + it).toList();
            try (CatalogStore store = new CatalogStore(site.site.etcd().client("operator"), "operator")) {
                Catalog recent = store.refresh().catalog();
                String record = recent.get(GuestCatalog.GUESTS + VM).orElseThrow();
                JsonNode unbound = Json.parse(recent.get(SCHEDULE).orElseThrow());
                unbound.withObject("/settings").remove("uuid");
                for (String guest : guests) {
                    var _ = store.update(_ -> new CatalogEdit()
                            .put(GuestCatalog.GUESTS + guest, record.replace(VM, guest))
                            .put(SCHEDULE.replace(VM, guest), Json.text(unbound).replace(VM, guest)));
                }

                site.bravo.start();
                assertTrue(store.await(
                        view -> guests.stream().allMatch(it -> isComplete(view, it)), Duration.ofSeconds(10)));

                for (String guest : guests) {
                    var _ = store.update(_ -> new CatalogEdit()
                            .delete(GuestCatalog.GUESTS + guest)
                            .delete(STATE.replace(VM, guest))
                            .delete(SCHEDULE.replace(VM, guest)));
                }
            }
            site.alpha.start();
            site.charlie.start();
        });
    }

    private static boolean isComplete(ClusterView view, String guest) {
        return LocalState.find(view, guest).isPresent()
                && view.catalog().get(SCHEDULE.replace(VM, guest)).orElseThrow().contains("uuid");
    }
}
