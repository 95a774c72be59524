package dev.lockstep.cluster.simulation.etcd;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.cluster.catalog.CatalogEdit;
import dev.lockstep.cluster.catalog.CatalogStore;
import dev.lockstep.cluster.catalog.ClusterSettings;
import dev.lockstep.cluster.catalog.ClusterView;
import dev.lockstep.cluster.simulation.Simulator;
import dev.lockstep.cluster.simulation.Topology;
import dev.lockstep.colo.arbiter.EtcdClient;
import dev.lockstep.runtime.Time;
import java.io.IOException;
import java.time.Duration;
import java.util.List;
import java.util.Optional;
import org.junit.jupiter.api.Test;
import tools.jackson.databind.node.ObjectNode;

/// The contract, and the faults that only the simulated etcd offers.
class SimulatedEtcdTest extends EtcdContract {
    private static final Duration TIMEOUT = Duration.ofSeconds(20);

    private record SimulatedServer(SimulatedEtcd etcd) implements Server {
        @Override
        public void stop() {
            etcd.setAvailable(false);
        }

        @Override
        public void start() {
            etcd.setAvailable(true);
        }

        @Override
        public Runnable snapshot() {
            SimulatedStore.Snapshot snapshot = etcd.snapshot();
            return () -> etcd.restore(snapshot);
        }

        @Override
        public void wipe() {
            etcd.wipe();
        }

        @Override
        public void fill() {
            etcd.setAlarm(true);
        }
    }

    @Override
    protected void run(Scenario scenario) {
        Simulator.run(1, _ -> {}, () -> {
            SimulatedEtcd etcd = new SimulatedEtcd(new Topology(), List.of(SimulatedEtcd.EXTERNAL));
            scenario.run(etcd.client("a"), new SimulatedServer(etcd));
        });
    }

    @Test
    void a_client_needs_a_member_that_reaches_a_majority() {
        Simulator.run(1, _ -> {}, () -> {
            Topology topology = new Topology();
            SimulatedEtcd etcd = new SimulatedEtcd(topology, List.of("a", "b", "c"));
            EtcdClient client = etcd.client("b");
            CatalogStore store = new CatalogStore(etcd.client("a"), "a");
            assertTrue(store.await(_ -> store.isConnected(), TIMEOUT));

            topology.setCut("a", "b", true);
            topology.setCut("a", "c", true);
            assertTrue(store.await(_ -> !store.isConnected(), TIMEOUT));
            ObjectNode _ = lease(client, "leased", 10);

            topology.setOn("c", false);
            long began = Time.nanos();
            assertThrows(IOException.class, () -> get(client, "leased"));
            assertEquals(9, Time.since(began).toSeconds());
            assertFalse(client.status(client.members().get(1)).has("leader"));
            Time.sleep(TIMEOUT);

            topology.repairLinks();
            assertEquals("x", get(client, "leased"));
            assertTrue(store.await(_ -> store.isConnected(), TIMEOUT));
            Time.sleep(TIMEOUT);
            assertEquals("", get(client, "leased"));
        });
    }

    @Test
    void a_change_of_the_catalog_survives_a_lost_reply() {
        Simulator.run(1, _ -> {}, () -> {
            SimulatedEtcd etcd = new SimulatedEtcd(new Topology(), List.of(SimulatedEtcd.EXTERNAL));
            CatalogStore store = new CatalogStore(etcd.client("a"), "a");
            assertTrue(store.create(new CatalogEdit().put(new ClusterSettings("test", 600, 2))));
            etcd.setInterceptor(new SimulatedEtcd.Interceptor() {
                @Override
                public void after(String machine, String method, ObjectNode request) throws IOException {
                    if (method.equals("kv/txn")) {
                        etcd.setInterceptor(new SimulatedEtcd.Interceptor() {});
                        throw new IOException("the reply was lost");
                    }
                }
            });
            ClusterView view = store.update(it ->
                    new CatalogEdit().put("marks", it.catalog().get("marks").orElse("") + "x"));
            assertEquals(Optional.of("x"), view.catalog().get("marks"));
        });
    }
}
