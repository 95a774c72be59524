package dev.lockstep.cluster.simulation.scenario;

import static dev.lockstep.cluster.simulation.scenario.VolumeSite.VOLUME;
import static dev.lockstep.cluster.simulation.scenario.VolumeSite.VOLUME_BYTES;
import static dev.lockstep.cluster.simulation.scenario.VolumeSite.assertRejected;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.Seeds;
import dev.lockstep.block.Slow;
import dev.lockstep.cluster.ClusterStatus;
import dev.lockstep.cluster.report.VolumeStatus;
import dev.lockstep.cluster.simulation.Site;
import dev.lockstep.cluster.volume.VolumeCalls;
import dev.lockstep.runtime.Task;
import dev.lockstep.runtime.Time;
import java.io.IOException;
import java.time.Duration;
import java.util.List;
import java.util.Set;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;

/// Two storage hosts and the witness `charlie`, which are the three members of etcd.
@Slow
class WitnessTest {
    private static final String WITNESS = "charlie";
    private static final Set<String> STORAGE = Set.of("alpha", "bravo");

    private static void run(VolumeSite.Scenario scenario) throws IOException {
        Site.run(Seeds.get(), 3, true, site -> {
            VolumeSite cluster = new VolumeSite(site);
            site.setWitness(WITNESS, true);
            assertEquals(2, awaitHealthy(cluster).storageHosts().size());
            scenario.run(cluster);
            var _ = awaitHealthy(cluster);
        });
    }

    private static ClusterStatus awaitHealthy(VolumeSite cluster) throws IOException, InterruptedException {
        return VolumeSite.await(
                cluster.on("alpha")::status,
                it -> !it.needsAttention() && it.unsettled().isEmpty());
    }

    @ParameterizedTest
    @ValueSource(strings = {"alpha", "bravo", WITNESS})
    void writes_continue_without_any_one_host(String lost) throws IOException {
        run(cluster -> {
            assertEquals(STORAGE, Set.copyOf(cluster.create(0)));
            cluster.setReplaceAfter(10);
            String survivor = lost.equals("alpha") ? "bravo" : "alpha";
            try (BlockDevice disk = cluster.open(survivor)) {
                cluster.site().host(lost).powerOff();
                VolumeSite.write(disk, 2);
                Time.sleep(Duration.ofMinutes(1));
                VolumeSite.assertWritten(disk, 1, 2);
            }
            assertEquals(STORAGE, VolumeSite.members(cluster.on(survivor).volume(VOLUME)));
            assertEquals(
                    2, cluster.on(survivor).create("later", VOLUME_BYTES, 0).replicas());
            cluster.start(lost);
        });
    }

    @Test
    void one_storage_host_continues_when_their_link_is_cut() throws IOException {
        run(cluster -> {
            var _ = cluster.create(0);
            try (BlockDevice disk = cluster.open(WITNESS);
                    BlockDevice onAlpha = cluster.open("alpha");
                    BlockDevice onBravo = cluster.open("bravo")) {
                cluster.site().topology().setCut("alpha", "bravo", true);
                VolumeSite.write(disk, 2);
                VolumeStatus cut = cluster.on(WITNESS).volume(VOLUME);
                assertEquals(1, cut.inSync());
                Task<?> waiting =
                        Task.run("write", () -> VolumeSite.write("alpha".equals(cut.primary()) ? onBravo : onAlpha, 3));
                assertFalse(waiting.join(Duration.ofSeconds(15)));
                cluster.site().topology().repairLinks();
                var _ = waiting.await();
            }
            var _ = awaitHealthy(cluster);
            for (String host : STORAGE) {
                try (BlockDevice disk = cluster.open(host)) {
                    VolumeSite.assertWritten(disk, 1, 2, 3);
                }
            }
        });
    }

    @Test
    void a_host_that_becomes_the_witness_loses_its_replica_once_two_are_requested() throws IOException {
        VolumeSite.run(3, cluster -> {
            List<String> hosts = cluster.create(3);
            cluster.site().setWitness(hosts.getFirst(), true);
            cluster.awaitAttention("alpha", "must leave the witness " + hosts.getFirst());
            var _ = cluster.on("alpha").call(VolumeCalls.SET, new VolumeCalls.Settings(VOLUME, 2L, null, null));
            cluster.awaitStored(cluster.on("alpha").volume(VOLUME).id(), Set.copyOf(hosts.subList(1, 3)));
            var _ = awaitHealthy(cluster);
        });
    }

    @Test
    void a_witness_takes_no_replica_and_gives_up_those_that_it_had() throws IOException {
        run(cluster -> {
            assertRejected("charlie is a witness", () -> cluster.create(3));
            var _ = cluster.create(0);
            assertRejected("charlie is a witness", () -> cluster.on("alpha").drain("bravo", true, false));

            cluster.site().setWitness(WITNESS, false);
            var _ = awaitHealthy(cluster);
            assertEquals(3, cluster.on("alpha").create("later", VOLUME_BYTES, 0).inSync());

            cluster.site().setWitness(WITNESS, true);
            cluster.awaitAttention("alpha", "no host can take a new replica");
            Time.sleep(Duration.ofSeconds(30));
            assertEquals(3, cluster.on("alpha").volume("later").inSync());
            cluster.join("delta");
            cluster.awaitStored(cluster.on("alpha").volume("later").id(), Set.of("alpha", "bravo", "delta"));
        });
    }
}
