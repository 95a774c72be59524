package dev.lockstep.cluster.simulation.libvirt;

import static dev.lockstep.cluster.simulation.libvirt.GuestSite.VM;
import static dev.lockstep.cluster.simulation.libvirt.GuestSite.assertRejected;
import static dev.lockstep.cluster.simulation.libvirt.GuestSite.await;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.Slow;
import dev.lockstep.cluster.ClusterClient;
import dev.lockstep.cluster.guest.GuestCalls;
import dev.lockstep.cluster.service.GuestDeletion;
import dev.lockstep.cluster.simulation.Site;
import dev.lockstep.cluster.snapshot.SnapshotCalls;
import dev.lockstep.nbd.NbdUri;
import dev.lockstep.nbd.client.RemoteOptions;
import dev.lockstep.runtime.Time;
import java.io.IOException;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import org.junit.jupiter.api.Test;

/// `guest delete`.
@Slow
class GuestDeletionTest {
    private static final List<String> VOLUMES = List.of("vm1-nvram", "vm1-tpm", "vm1-vda", "vm1-vdb");

    private static void snapshot(GuestSite site) throws IOException, InterruptedException {
        site.call(SnapshotCalls.CREATE, new SnapshotCalls.Create(List.of("vm1@good"), true, false, false));
    }

    private static void awaitGone(GuestSite site) throws InterruptedException {
        await(() -> site.alpha.libvirt().definition(VM).isEmpty()
                && !site.charlie.catalog().entries("").toString().contains(VM));
    }

    @Test
    void it_deletes_nothing_while_anything_objects_and_then_all_but_the_backups() throws IOException {
        GuestSite.run(site -> {
            snapshot(site);
            GuestCopiesTest.schedule(site, 86_400);
            GuestDeletion.Inventory listed = site.inventory(VM);
            assertEquals(
                    new GuestDeletion.Inventory(
                            VM,
                            listed.uuid(),
                            VOLUMES,
                            List.of("vm1@good"),
                            List.of("backup of the guest 'vm1'"),
                            Map.of()),
                    listed);
            assertRejected("lockstep guest stop", () -> site.delete(VM));
            site.stop(VM);
            SnapshotCalls.Delete pin = new SnapshotCalls.Delete("vm1@good", true);
            site.call(SnapshotCalls.PIN, pin);
            assertRejected("is pinned", () -> site.delete(VM));
            site.call(SnapshotCalls.UNPIN, pin);
            try (BlockDevice _ = site.bravo.network().open(RemoteOptions.of(new NbdUri(Site.EXPORT, "vm1-vdb")))) {
                assertRejected("vm1-vdb: it has clients on bravo", () -> site.delete(VM));
            }
            assertRejected(
                    "has changed",
                    () -> site.call(
                            GuestDeletion.DELETE,
                            new GuestDeletion.Request(VM, listed.uuid(), VOLUMES.subList(0, 3), false)));
            assertEquals(listed, site.inventory(VM));

            site.delete(VM);
            assertEquals(Optional.empty(), site.alpha.libvirt().definition(VM));
            awaitGone(site);
            assertEquals(1, GuestCopiesTest.backups(site).size());
        });
    }

    @Test
    void a_crash_leaves_all_or_nothing_and_the_host_undefines_the_domain_when_it_returns() throws IOException {
        GuestSite.run(site -> {
            site.stop(VM);
            for (Site.Point fatal : List.of(Site.Point.WRITE, Site.Point.WRITTEN)) {
                site.awaitHealthy();
                GuestDeletion.Request request = site.inventory(VM).confirm(false);
                assertEquals(VOLUMES, request.volumes());
                Time.sleep(Duration.ofSeconds(5));
                site.site.setInterceptor((host, point, _) -> {
                    if (host.equals(site.alpha) && point == fatal) {
                        site.site.setInterceptor((_, _, _) -> {});
                        host.kill();
                    }
                });
                try (ClusterClient client = site.alpha.client()) {
                    assertThrows(IOException.class, () -> client.call(GuestDeletion.DELETE, request));
                }
                assertTrue(site.alpha.libvirt().definition(VM).isPresent());
                site.alpha.start();
                site.alpha.awaitStart();
            }
            awaitGone(site);
        });
    }

    @Test
    void a_volume_that_another_guest_reads_stays_and_is_no_longer_fenced() throws IOException {
        GuestSite.run(site -> {
            snapshot(site);
            String reader = site.prepare("vm2")
                    .withDevice(Domains.cdrom("vm1-vdb", Site.SOCKET))
                    .xml();
            site.call(GuestCalls.CREATE, new GuestCalls.Create("vm2", reader, false, 30, false, 0));
            site.stop(VM);
            site.delete(VM);
            site.delete("vm2");
            assertEquals(Set.of("vm1-vdb"), site.volumes());
            assertEquals(List.of(), GuestCopiesTest.snapshots(site));
            await(() -> site.mayWrite(site.bravo, "vm1-vdb"));
        });
    }

    @Test
    void an_old_instance_needs_force_and_is_destroyed_when_its_host_returns() throws IOException {
        GuestSite.run(site -> {
            site.setConnected(site.alpha, false);
            CountingGuest _ = site.awaitBoot(VM, 2);
            site.stop(VM);
            assertRejected("may still run on alpha", () -> site.delete(VM));
            GuestDeletion.Request forced = site.inventory(VM).confirm(true);
            assertEquals(
                    List.of("alpha"),
                    site.ask(it -> it.call(GuestDeletion.DELETE, forced)).pendingHosts());
            site.setConnected(site.alpha, true);
            awaitGone(site);
            assertEquals(List.of(), site.site.hypervisors().instances());
        });
    }
}
