package dev.lockstep.cluster.simulation.scenario;

import static dev.lockstep.cluster.simulation.scenario.VolumeSite.VOLUME;
import static dev.lockstep.cluster.simulation.scenario.VolumeSite.VOLUME_BYTES;
import static dev.lockstep.cluster.simulation.scenario.VolumeSite.assertRejected;
import static dev.lockstep.cluster.simulation.scenario.VolumeSite.await;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.cluster.ClusterCalls;
import dev.lockstep.cluster.access.KeyRecord;
import dev.lockstep.cluster.procedure.RotationProcedure;
import dev.lockstep.cluster.simulation.SimulatedHost;
import dev.lockstep.cluster.simulation.Site;
import dev.lockstep.cluster.simulation.etcd.SimulatedStore;
import dev.lockstep.runtime.Time;
import java.io.IOException;
import java.time.Duration;
import java.util.List;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;
import org.junit.jupiter.params.provider.EnumSource;

/// Recovers the catalog and the key after outages, in most of which the host that starts first has lost its pool.
class CatalogRecoveryTest {
    private static void crashAllAndEmptyAlpha(VolumeSite cluster) throws IOException, InterruptedException {
        Time.sleep(Duration.ofSeconds(5));
        cluster.kill("alpha", "bravo", "charlie");
        cluster.site().host("alpha").replaceDisk();
    }

    private static void awaitClean(VolumeSite cluster) throws IOException, InterruptedException {
        for (SimulatedHost host : cluster.site().hosts()) {
            var _ = await(() -> host.client().status().attention(), List::isEmpty);
        }
    }

    /// Rotates the key on alpha, whose service is killed and restarted when it has carried out a phase.
    private static void interruptRotation(VolumeSite cluster, KeyRecord.Phase phase) throws InterruptedException {
        SimulatedHost alpha = cluster.site().host("alpha");
        cluster.site().setInterceptor((host, point, _) -> {
            if (host.equals(alpha)
                    && point == Site.Point.WRITE
                    && KeyRecord.of(alpha.catalog())
                            .filter(it -> it.phase() == phase)
                            .isPresent()) {
                alpha.kill();
            }
        });
        assertRejected("run the command again", () -> RotationProcedure.rotate(alpha.client(), alpha::client, _ -> {}));
        cluster.site().setInterceptor((_, _, _) -> {});
        cluster.start("alpha");
    }

    @Test
    void a_restored_etcd_does_not_bring_back_a_deleted_volume() throws IOException {
        VolumeSite.run(3, cluster -> {
            var _ = cluster.create(3);
            SimulatedStore.Snapshot backup = cluster.site().etcd().snapshot();
            cluster.on("alpha").delete(VOLUME, false);
            crashAllAndEmptyAlpha(cluster);
            cluster.site().etcd().restore(backup);
            cluster.start("alpha");
            assertRejected("no other host confirms", () -> cluster.setReplaceAfter(20));
            cluster.awaitAttention("alpha", "bring back the service and the pool of bravo, charlie");
            cluster.start("bravo", "charlie");
            cluster.awaitAttention("alpha", "etcd has lost data");

            assertEquals(
                    new ClusterCalls.Recovery(true, 3, 0), cluster.on("alpha").recover(false));
            awaitClean(cluster);
        });
    }

    @Test
    void the_last_host_continues_the_catalog_in_etcd_on_request() throws IOException {
        VolumeSite.run(3, cluster -> {
            crashAllAndEmptyAlpha(cluster);
            cluster.start("alpha");
            cluster.awaitAttention("alpha", "cluster recover --force");
            assertRejected(
                    "no response from bravo, charlie", () -> cluster.on("alpha").recover(false));

            assertFalse(cluster.on("alpha").recover(true).restored());
            assertEquals(
                    "alpha", cluster.on("alpha").create(VOLUME, VOLUME_BYTES, 1).primary());
        });
    }

    @ParameterizedTest
    @CsvSource({"false, DONE", "true, DONE", "false, SWITCH"})
    void a_host_that_has_replaced_the_key_for_itself_alone_is_named_and_returns(
            boolean rotatedBefore, KeyRecord.Phase reached) throws IOException {
        VolumeSite.run(3, cluster -> {
            SimulatedHost alpha = cluster.site().host("alpha");
            if (rotatedBefore) {
                RotationProcedure.rotate(alpha.client(), alpha::client, _ -> {});
            }
            crashAllAndEmptyAlpha(cluster);
            cluster.site().etcd().wipe();
            cluster.start("alpha");
            var _ = await(() -> alpha.client().status(), it -> it.fault() == null);
            if (reached == KeyRecord.Phase.DONE) {
                RotationProcedure.rotate(alpha.client(), alpha::client, _ -> {});
            } else {
                interruptRotation(cluster, reached);
            }
            cluster.start("bravo", "charlie");
            cluster.awaitAttention("bravo", "cluster recover");
            assertTrue(cluster.on("bravo").recover(true).restored());

            cluster.awaitAttention("bravo", "the command that it prints on alpha.");
            cluster.awaitAttention("alpha", "the command that it prints on this host");
            cluster.site()
                    .keys()
                    .join("alpha", "bravo", cluster.site().host("bravo").accept("bravo"));
            awaitClean(cluster);
        });
    }

    @ParameterizedTest
    @EnumSource(names = {"ACCEPT", "SWITCH", "RETIRE"})
    void another_host_completes_a_rotation_whose_service_has_died(KeyRecord.Phase phase) throws IOException {
        VolumeSite.run(3, cluster -> {
            interruptRotation(cluster, phase);
            cluster.awaitAttention("bravo", "cluster rotate-key");
            SimulatedHost bravo = cluster.site().host("bravo");
            assertEquals(
                    List.of(),
                    RotationProcedure.rotate(bravo.client(), bravo::client, _ -> {})
                            .leftOut());
            awaitClean(cluster);
        });
    }
}
