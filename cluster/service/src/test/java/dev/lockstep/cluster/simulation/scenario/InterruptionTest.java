package dev.lockstep.cluster.simulation.scenario;

import static dev.lockstep.cluster.simulation.scenario.VolumeSite.VOLUME;
import static org.junit.jupiter.api.Assertions.assertEquals;

import dev.lockstep.block.Slow;
import dev.lockstep.cluster.ClusterClient;
import dev.lockstep.cluster.call.Call;
import dev.lockstep.cluster.guest.GuestCalls;
import dev.lockstep.cluster.report.VolumeStatus;
import dev.lockstep.cluster.service.GuestDeletion;
import dev.lockstep.cluster.simulation.Site;
import dev.lockstep.cluster.simulation.libvirt.Domains;
import dev.lockstep.cluster.snapshot.SnapshotCalls;
import dev.lockstep.cluster.volume.VolumeCalls;
import dev.lockstep.runtime.Time;
import java.io.IOException;
import java.time.Duration;
import java.util.List;
import java.util.concurrent.atomic.AtomicBoolean;
import org.junit.jupiter.api.Test;

/// Commands that discard data, and are interrupted while their checks wait for another host.
class InterruptionTest {
    /// Runs a command on a host that cannot reach `silent`, interrupts it, and waits until the host has ended it.
    private static <A extends Record> void interrupt(
            VolumeSite cluster, String host, String silent, Call<A, ?> call, A arguments)
            throws IOException, InterruptedException {
        AtomicBoolean ended = new AtomicBoolean();
        cluster.site().setInterceptor((_, point, name) -> {
            if (point == Site.Point.REPLY && name.equals(call.name())) {
                ended.set(true);
            }
        });
        cluster.site().topology().setCut(host, silent, true);
        try (ClusterClient client = cluster.on(host)) {
            VolumeSite.assertRejected("in time", () -> client.call(call.within(Duration.ofMillis(200)), arguments));
        }
        Time.sleep(Duration.ofMillis(200));
        cluster.site().topology().repairLinks();
        boolean _ = VolumeSite.await(ended::get, it -> it);
    }

    @Test
    void a_snapshot_and_its_volume_stay() throws IOException {
        VolumeSite.run(3, cluster -> {
            List<String> _ = cluster.create(3);
            ClusterClient client = cluster.on("alpha");
            var _ = client.call(
                    SnapshotCalls.CREATE, new SnapshotCalls.Create(List.of("vm1@old"), false, false, false));

            interrupt(cluster, "alpha", "bravo", SnapshotCalls.DELETE, new SnapshotCalls.Delete("vm1@old", false));
            assertEquals(1, client.call(SnapshotCalls.LIST, new SnapshotCalls.Listing(VOLUME, false)).length);

            interrupt(cluster, "alpha", "bravo", VolumeCalls.DELETE, new VolumeCalls.Delete(VOLUME, true));
            assertEquals(1, client.status().volumes().size());
        });
    }

    @Test
    @Slow
    void a_guest_stays() throws IOException {
        VolumeSite.run(3, cluster -> {
            List<String> _ = cluster.create(3);
            ClusterClient client = cluster.on("alpha");
            cluster.site()
                    .host("alpha")
                    .libvirt()
                    .define(Domains.of("guest", Site.SOCKET, List.of(VOLUME)).xml());
            var _ = client.call(GuestCalls.ADD, new GuestCalls.Add("guest", null, null, false, 60));
            GuestDeletion.Request request = client.call(GuestDeletion.LIST, new GuestCalls.Describe("guest"))
                    .confirm(false);

            interrupt(cluster, "alpha", "bravo", GuestDeletion.DELETE, request);
            assertEquals(1, client.status().guests().size());
        });
    }

    @Test
    void a_recovery_promotes_no_copy() throws IOException {
        VolumeSite.run(3, cluster -> {
            List<String> hosts = cluster.create(2);
            String left = hosts.getLast();
            String third = Site.NAMES.stream()
                    .filter(it -> !hosts.contains(it))
                    .findFirst()
                    .orElseThrow();
            cluster.kill(left);
            try (var disk = cluster.open(third)) {
                VolumeSite.write(disk, 2);
            }
            cluster.kill(hosts.getFirst());
            cluster.start(left);
            VolumeStatus _ =
                    cluster.awaitVolume(third, it -> it.notes().toString().contains("--force"));

            interrupt(cluster, third, left, VolumeCalls.RECOVER, new VolumeCalls.Recover(VOLUME, left, true));
            assertEquals(
                    VolumeStatus.Health.UNAVAILABLE,
                    cluster.on(third).volume(VOLUME).health());
        });
    }
}
