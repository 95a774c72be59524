package dev.lockstep.cluster.catalog;

import static org.junit.jupiter.api.Assertions.assertEquals;

import dev.lockstep.block.Seeds;
import dev.lockstep.cluster.simulation.Simulator;
import dev.lockstep.runtime.Time;
import java.time.Duration;
import java.util.concurrent.atomic.AtomicInteger;
import org.junit.jupiter.api.Test;

class ViewListenersTest {
    @Test
    void the_changes_of_many_volumes_are_reported_together() {
        Simulator.run(Seeds.get(), _ -> {}, () -> {
            ViewListeners listeners = new ViewListeners();
            AtomicInteger reports = new AtomicInteger();
            listeners.add(reports::incrementAndGet);
            listeners.reportSoon(ViewListeners.VOLUMES_MIN - 1);
            assertEquals(1, reports.getAndSet(0));
            for (int burst = 1; burst <= 2; burst++) {
                for (int change = 0; change < 100; change++) {
                    listeners.reportSoon(10_000);
                }
                Time.sleep(Duration.ofSeconds(2));
                assertEquals(burst, reports.get());
            }
        });
    }
}
