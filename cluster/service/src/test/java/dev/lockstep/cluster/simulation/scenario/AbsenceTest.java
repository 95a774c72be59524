package dev.lockstep.cluster.simulation.scenario;

import static dev.lockstep.cluster.simulation.scenario.VolumeSite.VOLUME;
import static dev.lockstep.cluster.simulation.scenario.VolumeSite.await;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.cluster.ClusterStatus.Absence;
import dev.lockstep.cluster.simulation.etcd.SimulatedEtcd;
import dev.lockstep.runtime.Time;
import java.io.IOException;
import java.time.Duration;
import java.util.Objects;
import java.util.Optional;
import java.util.function.Predicate;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.EnumSource;

/// Compares what bravo reports on the absence of charlie with what the planner alpha does, in simulated time.
class AbsenceTest {
    enum Disturbance {
        NONE,
        PLANNER_RESTARTS,
        REPORTER_RESTARTS,
        ETCD_FAILS
    }

    @ParameterizedTest
    @EnumSource
    void the_rebuild_begins_at_the_announced_time(Disturbance disturbance) throws IOException {
        VolumeSite.run(3, cluster -> {
            var _ = cluster.create(3);
            cluster.setReplaceAfter(80);
            cluster.kill("charlie");
            Absence first = awaitAbsence(cluster, _ -> true);
            long began = Time.nanos();
            assertEquals(new Absence(first.seconds(), true, null, 0, 1, "the cluster has no further host"), first);
            cluster.join("delta");
            Time.sleep(Duration.ofSeconds(15));
            disturb(cluster, disturbance);
            Time.sleep(Duration.ofSeconds(15));

            Absence announced = awaitAbsence(cluster, it -> it.rebuildInSeconds() != null);
            assertTrue(announced.exact());
            assertEquals((double) first.seconds() + Time.since(began).toSeconds(), (double) announced.seconds(), 2);
            Time.sleep(Duration.ofSeconds(Objects.requireNonNull(announced.rebuildInSeconds()) - 2));
            assertFalse(isReplaced(cluster));
            Time.sleep(Duration.ofSeconds(4));
            assertTrue(isReplaced(cluster));
            assertNull(awaitAbsence(cluster, it -> it.rebuildableReplicas() + it.blockedReplicas() == 0)
                    .rebuildInSeconds());
        });
    }

    @Test
    void the_duration_is_a_lower_bound_after_all_hosts_have_restarted_and_ends_with_the_return() throws IOException {
        VolumeSite.run(3, cluster -> {
            cluster.kill("alpha", "bravo", "charlie");
            Time.sleep(Duration.ofSeconds(30));
            cluster.start("alpha", "bravo");
            assertFalse(awaitAbsence(cluster, _ -> true).exact());
            cluster.start("charlie");
            var _ = await(() -> absence(cluster), Optional::isEmpty);
        });
    }

    @Test
    void a_host_that_alone_lacks_etcd_does_not_report_the_rebuild_as_blocked() throws IOException {
        VolumeSite.run(3, cluster -> {
            var _ = cluster.create(3);
            cluster.kill("charlie");
            var _ = awaitAbsence(cluster, _ -> true);
            cluster.site().topology().setCut("bravo", SimulatedEtcd.EXTERNAL, true);
            var _ = await(() -> cluster.on("bravo").status(), it -> it.planner() == null);
            assertEquals(Optional.empty(), absence(cluster));
        });
    }

    private static void disturb(VolumeSite cluster, Disturbance disturbance) throws IOException, InterruptedException {
        switch (disturbance) {
            case NONE -> {}
            case PLANNER_RESTARTS, REPORTER_RESTARTS -> {
                String host = disturbance == Disturbance.PLANNER_RESTARTS ? "alpha" : "bravo";
                cluster.kill(host);
                cluster.start(host);
            }
            case ETCD_FAILS -> {
                cluster.site().etcd().setAvailable(false);
                Time.sleep(Duration.ofSeconds(15));
                assertEquals(
                        "etcd accepts no changes",
                        awaitAbsence(cluster, it -> it.rebuildInSeconds() == null)
                                .obstacle());
                cluster.site().etcd().setAvailable(true);
            }
        }
    }

    private static boolean isReplaced(VolumeSite cluster) {
        return Objects.requireNonNull(
                        cluster.site().host("alpha").catalog().volumes().get(VOLUME))
                .involves("delta");
    }

    private static Optional<Absence> absence(VolumeSite cluster) throws IOException, InterruptedException {
        return Optional.ofNullable(cluster.on("bravo").status().hosts().get(2).absence());
    }

    private static Absence awaitAbsence(VolumeSite cluster, Predicate<Absence> condition)
            throws IOException, InterruptedException {
        return await(() -> absence(cluster), it -> it.filter(condition).isPresent())
                .orElseThrow();
    }
}
