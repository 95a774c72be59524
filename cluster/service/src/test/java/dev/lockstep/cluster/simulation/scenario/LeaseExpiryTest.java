package dev.lockstep.cluster.simulation.scenario;

import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.cluster.catalog.CatalogStore;
import dev.lockstep.runtime.Time;
import java.io.IOException;
import java.time.Duration;
import java.util.List;
import org.junit.jupiter.api.Test;

/// Measures the lease of a silent host in simulated time, where the heartbeat time-out is 4 s.
class LeaseExpiryTest {
    @Test
    void a_silent_host_loses_its_lease_after_three_time_outs_and_gets_no_new_replica() throws IOException {
        VolumeSite.run(4, cluster -> {
            try (CatalogStore observer = new CatalogStore(cluster.site().etcd().client("alpha"), "alpha")) {
                assertTrue(observer.await(view -> view.isOnline("bravo"), Duration.ofMinutes(1)));
                cluster.site().host("bravo").powerOff();

                // The 12 s count from the last renewal, which was up to 5 s ago.
                Time.sleep(Duration.ofSeconds(6));
                assertTrue(observer.view().isOnline("bravo"));
                Time.sleep(Duration.ofSeconds(8));
                assertFalse(observer.view().isOnline("bravo"));
            }
            List<String> hosts = cluster.create(3);
            assertFalse(hosts.contains("bravo"), hosts::toString);
        });
    }
}
