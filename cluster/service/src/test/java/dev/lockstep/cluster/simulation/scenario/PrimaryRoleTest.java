package dev.lockstep.cluster.simulation.scenario;

import static dev.lockstep.cluster.simulation.scenario.VolumeSite.VOLUME;
import static dev.lockstep.cluster.simulation.scenario.VolumeSite.assertWritten;
import static dev.lockstep.cluster.simulation.scenario.VolumeSite.members;
import static dev.lockstep.cluster.simulation.scenario.VolumeSite.write;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertNotEquals;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.cluster.ClusterCalls;
import dev.lockstep.cluster.report.VolumeStatus;
import dev.lockstep.cluster.simulation.SimulatedHost;
import dev.lockstep.cluster.simulation.Site;
import dev.lockstep.cluster.simulation.etcd.SimulatedEtcd;
import dev.lockstep.runtime.Deadline;
import dev.lockstep.runtime.Time;
import java.io.IOException;
import java.time.Duration;
import java.util.List;
import java.util.Set;
import org.junit.jupiter.api.Test;
import tools.jackson.databind.node.ObjectNode;

/// Where the primary role goes when a client writes, and when links break.
class PrimaryRoleTest {
    /// Writes once a second for a minute, and returns the primary.
    private static String primaryAfterWrites(VolumeSite cluster, String writer)
            throws IOException, InterruptedException {
        try (BlockDevice disk = cluster.open(writer)) {
            for (int second = 0; second < 60; second++) {
                write(disk, 2);
                Time.sleep(Duration.ofSeconds(1));
            }
            assertWritten(disk, 1, 2);
            return String.valueOf(cluster.on(writer).volume(VOLUME).primary());
        }
    }

    @Test
    void the_role_leaves_a_drained_writer_and_returns_after_a_resume_or_a_crash() throws IOException {
        VolumeSite.run(3, cluster -> {
            List<String> hosts = cluster.create(3);
            String writer = hosts.getLast();
            assertEquals(writer, primaryAfterWrites(cluster, writer));
            cluster.on(writer).drain(writer, false, false);
            assertNotEquals(writer, primaryAfterWrites(cluster, writer));
            var _ = cluster.on(writer).call(ClusterCalls.RESUME, new ClusterCalls.Named(writer));
            assertEquals(writer, primaryAfterWrites(cluster, writer));
            cluster.kill(writer);
            VolumeStatus _ =
                    cluster.awaitVolume(hosts.getFirst(), it -> it.primary() != null && !writer.equals(it.primary()));
            cluster.start(writer);
            assertEquals(writer, primaryAfterWrites(cluster, writer));
        });
    }

    @Test
    void the_pauses_of_a_planned_move_need_no_attention() throws IOException {
        VolumeSite.run(3, cluster -> {
            List<String> hosts = cluster.create(2);
            var client = cluster.on("alpha");
            String free = cluster.site().hosts().stream()
                    .map(SimulatedHost::name)
                    .filter(it -> !hosts.contains(it))
                    .findFirst()
                    .orElseThrow();
            for (String leaving : hosts.reversed()) {
                VolumeStatus volume = client.move(VOLUME, leaving, free, null);
                while (members(volume).contains(leaving) || !volume.settled()) {
                    Time.sleep(Duration.ofMillis(2));
                    assertEquals(List.of(), client.status().attention());
                    volume = client.volume(VOLUME);
                    assertEquals(VolumeStatus.Health.HEALTHY, volume.health());
                }
                free = leaving;
            }
        });
    }

    @Test
    void a_switchover_is_not_an_outage_while_the_status_waits_for_an_offline_host() throws IOException {
        VolumeSite.run(4, cluster -> {
            cluster.site().host("delta").powerOff();
            Time.sleep(Duration.ofSeconds(30));
            assertHealthyAcrossSwitchover(cluster);
        });
    }

    @Test
    void a_switchover_is_not_an_outage_while_the_status_waits_for_etcd() throws IOException {
        VolumeSite.run(3, cluster -> {
            cluster.site().etcd().setInterceptor(new SimulatedEtcd.Interceptor() {
                @Override
                public void before(String machine, String method, ObjectNode request) throws IOException {
                    try {
                        if (method.equals("cluster/member/list")) {
                            Time.sleep(Duration.ofSeconds(2));
                        }
                    } catch (InterruptedException e) {
                        throw new IOException(e);
                    }
                }
            });
            assertHealthyAcrossSwitchover(cluster);
        });
    }

    /// Moves the primary while each status takes 2 s, and checks that none incurs this delay twice.
    private static void assertHealthyAcrossSwitchover(VolumeSite cluster) throws IOException, InterruptedException {
        List<String> hosts = cluster.create(2);
        String free = Site.NAMES.stream()
                .filter(it -> !hosts.contains(it))
                .findFirst()
                .orElseThrow();
        var client = cluster.on("alpha");
        VolumeStatus volume = client.move(VOLUME, hosts.getFirst(), free, null);
        while (members(volume).contains(hosts.getFirst())) {
            Deadline deadline = Deadline.after(Duration.ofSeconds(4));
            volume = client.status().volumes().getFirst();
            assertEquals(VolumeStatus.Health.HEALTHY, volume.health());
            assertFalse(deadline.hasPassed());
        }
    }

    @Test
    void the_role_moves_to_where_its_writer_reaches_it_and_stays_there() throws IOException {
        VolumeSite.run(3, cluster -> {
            List<String> hosts = cluster.create(3);
            cluster.site().topology().setCut(hosts.get(0), hosts.get(1), true);
            for (int minute = 0; minute < 3; minute++) {
                assertEquals(hosts.get(2), primaryAfterWrites(cluster, hosts.get(1)));
            }
        });
    }

    @Test
    void an_isolated_host_is_replaced_and_one_broken_link_replaces_none() throws IOException {
        VolumeSite.run(4, cluster -> {
            List<String> hosts = cluster.create(3);
            String isolated = hosts.getFirst();
            String other = hosts.getLast();
            cluster.setReplaceAfter(20);
            cluster.site().topology().setCut(isolated, other, true);
            Time.sleep(Duration.ofMinutes(2));
            assertEquals(Set.copyOf(hosts), members(cluster.awaitVolume(hosts.get(1), VolumeStatus::settled)));

            Site.NAMES.stream()
                    .filter(it -> !it.equals(isolated))
                    .forEach(it -> cluster.site().topology().setCut(isolated, it, true));
            assertEquals(
                    3,
                    cluster.awaitVolume(
                                    other, it -> it.settled() && !members(it).contains(isolated))
                            .inSync());
        });
    }
}
