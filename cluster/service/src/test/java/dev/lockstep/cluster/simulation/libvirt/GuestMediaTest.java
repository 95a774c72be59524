package dev.lockstep.cluster.simulation.libvirt;

import static dev.lockstep.cluster.simulation.libvirt.GuestSite.VM;
import static dev.lockstep.cluster.simulation.libvirt.GuestSite.assertRejected;
import static dev.lockstep.cluster.simulation.libvirt.GuestSite.await;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;

import dev.lockstep.backup.Manifest;
import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.Slow;
import dev.lockstep.block.memory.MemoryDevice;
import dev.lockstep.cluster.ClusterCalls;
import dev.lockstep.cluster.ClusterClient;
import dev.lockstep.cluster.guest.GuestCalls;
import dev.lockstep.cluster.procedure.DrainProcedure;
import dev.lockstep.cluster.procedure.MediaVolumes;
import dev.lockstep.cluster.schedule.ScheduleRequest;
import dev.lockstep.cluster.simulation.Site;
import dev.lockstep.cluster.snapshot.SnapshotCalls;
import dev.lockstep.cluster.volume.VolumeCalls;
import dev.lockstep.nbd.client.RemoteOptions;
import dev.lockstep.runtime.Task;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.Set;
import org.junit.jupiter.api.Test;

/// The ISO images of guests.
@Slow
class GuestMediaTest {
    private static final int IMAGE_BYTES = 6144;

    private static void fill(BlockDevice device) throws IOException {
        device.write(2048, ByteBuffer.allocate(2048).putLong(0, 9660), Set.of());
        device.flush();
    }

    static String digest() throws IOException {
        BlockDevice image = new MemoryDevice(IMAGE_BYTES);
        fill(image);
        return MediaVolumes.digest(image);
    }

    static String obtain(GuestSite site, String file, String sha256) throws IOException, InterruptedException {
        return site.ask(client -> new MediaVolumes(client, site.charlie.network(), _ -> {})
                .obtain(file, sha256, IMAGE_BYTES, 0, export -> {
                    try (BlockDevice volume = site.charlie.network().open(RemoteOptions.of(export))) {
                        fill(volume);
                    }
                }));
    }

    /// Adds the guest with an image, and returns the image's volume.
    private static String add(GuestSite site) throws IOException, InterruptedException {
        String volume = obtain(site, "tools.iso", digest());
        site.alpha
                .libvirt()
                .define(site.prepare(VM)
                        .withDevice(Domains.cdrom(volume, Site.SOCKET))
                        .xml());
        var _ = site.admit(VM);
        assertReads(site.awaitBoot(VM, 1), volume);
        return volume;
    }

    private static void assertReads(CountingGuest guest, String volume) throws IOException {
        assertEquals(digest(), MediaVolumes.digest(guest.instance().disk(volume)));
    }

    private static String xml(GuestSite site) throws IOException, InterruptedException {
        return site.ask(it -> it.call(GuestCalls.DESCRIBE, new GuestCalls.Describe(VM)))
                .xml();
    }

    private static void eject(GuestSite site) throws IOException, InterruptedException {
        site.site.host(site.status(VM).host()).libvirt().edit(VM, xml -> Domains.withCdrom(xml, ""));
        await(() -> !xml(site).contains("cdrom"));
    }

    @Test
    void equal_images_get_one_volume_and_a_changed_one_gets_none() throws IOException {
        GuestSite.runEmpty(site -> {
            assertRejected("has changed", () -> obtain(site, "a.iso", "0".repeat(64)));
            String name = "cd-my-tools-%s.iso".formatted(digest().substring(0, 8));
            assertEquals(
                    List.of(name, name),
                    Task.map(List.of("#my tools.ISO", "#my tools"), it -> obtain(site, it, digest())));
            assertEquals(name, obtain(site, "other.iso", digest()));
            assertEquals(Set.of(name), site.volumes());

            String writer = Domains.of(VM, Site.SOCKET, List.of(name)).xml();
            assertRejected(
                    "is read-only",
                    () -> site.call(GuestCalls.CREATE, new GuestCalls.Create(VM, writer, false, 30, false, 0)));
        });
    }

    @Test
    void an_image_follows_its_guests_and_stays_until_the_last_use_has_ended() throws IOException {
        GuestSite.runEmpty(site -> {
            String volume = add(site);
            site.call(SnapshotCalls.CREATE, new SnapshotCalls.Create(List.of("vm1@good"), true, false, false));
            site.call(GuestCalls.CLONE, new GuestCalls.CloneGuest("vm2", "vm1@good"));
            site.start("vm2");
            assertReads(site.awaitBoot("vm2", 1), volume);
            site.alpha.powerOff();
            assertReads(site.awaitBoot(VM, 2), volume);
            site.alpha.start();
            site.awaitHealthy();

            site.stop("vm2");
            assertEquals(
                    Map.of(volume, "the guest 'vm1' uses it"),
                    site.inventory("vm2").kept());
            site.delete("vm2");
            site.stop(VM);
            VolumeCalls.Delete delete = new VolumeCalls.Delete(volume, true);
            assertRejected("a drive of the guest 'vm1'", () -> site.call(VolumeCalls.DELETE, delete));
            eject(site);
            assertRejected("a drive of the snapshot vm1@good", () -> site.call(VolumeCalls.DELETE, delete));
            site.delete(VM);
            assertEquals(Set.of(), site.volumes());
        });
    }

    @Test
    void a_missing_image_is_reported_until_it_is_ejected() throws IOException {
        GuestSite.run(site -> {
            site.alpha.libvirt().edit(VM, xml -> Domains.withCdrom(xml, Domains.cdrom("gone.iso", Site.SOCKET)));
            site.awaitNote(VM, "'gone.iso', which does not exist");
            eject(site);
        });
    }

    @Test
    void a_backup_brings_the_image_back_and_outlasts_its_ejection_no_longer_than_others() throws IOException {
        GuestSite.runEmpty(site -> {
            String volume = add(site);
            GuestCopiesTest.schedule(site, new ScheduleRequest(null, null, 86_400, 1, 0, 0, 0, 0, "UTC", null));
            GuestCopiesTest.backUp(site);
            GuestCopiesTest.backUp(site);
            assertFalse(Files.exists(site.site.shared().resolve("volumes/" + volume)));
            site.stop(VM);
            site.delete(VM);
            assertEquals(Set.of(), site.volumes());

            site.createVolume(volume);
            GuestCopiesTest.restore(site, false);
            site.start(VM);
            assertReads(site.awaitBoot(VM, 2), volume.replace(".iso", "-2.iso"));
            GuestCopiesTest.backUp(site);
            site.stop(VM);
            eject(site);
            int count = GuestCopiesTest.backups(site).size();
            GuestCopiesTest.backUp(site);
            assertEquals(count, GuestCopiesTest.backups(site).size());
        });
    }

    @Test
    void a_guest_keeps_its_image_and_its_hosts_through_a_drain_a_reboot_and_a_restore() throws IOException {
        GuestSite.runEmpty(site -> {
            String volume = add(site);
            site.call(GuestCalls.SET, new GuestCalls.Change(VM, null, null, null, List.of("alpha", "bravo")));
            site.guest(VM).instance().setHasSnapshots(true);
            try (ClusterClient client = site.charlie.client()) {
                new DrainProcedure(client, "alpha", true, _ -> {}).drain(false, false, true);
            }
            assertEquals("bravo", site.awaitBoot(VM, 2).instance().machine());
            site.call(ClusterCalls.RESUME, new ClusterCalls.Named("alpha"));
            site.bravo.shutDown(Duration.ofMinutes(5));
            assertEquals("alpha", site.awaitBoot(VM, 2).instance().machine());
            site.write(VM, "backup");
            GuestCopiesTest.schedule(site, 86_400);
            site.stop(VM);
            site.delete(VM);

            GuestCopiesTest.restore(site, false);
            site.start(VM);
            assertReads(site.awaitBoot(VM, 3), volume);
            assertEquals(site.alpha, site.hostOf(VM));
            site.guest(VM).assertHas("backup");
            site.bravo.start();
        });
    }

    /// Leaves a volume with one replica, on a host.
    private static void confine(GuestSite site, String volume, String host) throws IOException, InterruptedException {
        site.call(VolumeCalls.SET, new VolumeCalls.Settings(volume, 1L, null, null));
        site.awaitHealthy();
        String holder = site.ask(it -> it.volume(volume)).members().getFirst().host();
        if (!holder.equals(host)) {
            var _ = site.ask(it -> it.move(volume, holder, host, null));
            site.awaitHealthy();
        }
    }

    @Test
    void a_guest_fails_over_with_an_image_that_was_first_imported_with_one_replica() throws IOException {
        GuestSite.runEmpty(site -> {
            confine(site, obtain(site, "tools.iso", digest()), "alpha");
            String volume = add(site);
            site.awaitHealthy();
            site.alpha.powerOff();
            assertReads(site.awaitBoot(VM, 2), volume);
            site.alpha.start();
        });
    }

    @Test
    void an_unavailable_image_neither_fails_a_backup_nor_loses_its_earlier_copy() throws IOException {
        GuestSite.runEmpty(site -> {
            String volume = add(site);
            confine(site, volume, "bravo");
            site.stop(VM);
            site.bravo.stop();
            GuestCopiesTest.schedule(site, new ScheduleRequest(null, VM, 86_400, 1, 0, 0, 0, 0, "UTC", null));
            await(() ->
                    site.ask(ClusterClient::status).attention().toString().contains("lacks the ISO image " + volume));
            assertEquals(4, GuestCopiesTest.backups(site).getLast().disks().size());
            site.bravo.start();
            await(() -> site.ask(ClusterClient::status).unsettled().isEmpty());
            GuestCopiesTest.backUp(site);
            site.awaitHealthy();

            site.bravo.stop();
            GuestCopiesTest.backUp(site);
            assertEquals(3, GuestCopiesTest.backups(site).getFirst().id());
            GuestCopiesTest.restore(site, true);
            site.start(VM);
            assertReads(site.awaitBoot(VM, 2), volume.replace(".iso", "-2.iso"));
            site.bravo.start();
        });
    }

    @Test
    void the_last_intact_copy_of_an_image_is_not_pruned() throws IOException {
        GuestSite.runEmpty(site -> {
            String volume = add(site);
            confine(site, volume, "bravo");
            site.stop(VM);
            GuestCopiesTest.schedule(site, new ScheduleRequest(null, VM, 86_400, 2, 0, 0, 0, 0, "UTC", null));
            GuestCopiesTest.backUp(site);
            Files.delete(site.site.shared().resolve("guests/vm1").resolve(Manifest.fileName(2, volume)));
            site.bravo.stop();
            GuestCopiesTest.backUp(site);
            GuestCopiesTest.backUp(site);
            assertEquals(1, GuestCopiesTest.backups(site).getFirst().id());
            await(() -> site.ask(ClusterClient::status).attention().toString().contains("no backup is pruned"));
            site.bravo.start();
            await(() -> site.ask(ClusterClient::status).unsettled().isEmpty());
            GuestCopiesTest.backUp(site);
        });
    }

    @Test
    void a_guest_is_restored_without_an_image_whose_backup_is_damaged() throws IOException {
        GuestSite.runEmpty(site -> {
            String volume = add(site);
            site.write(VM, "backup");
            GuestCopiesTest.schedule(site, 86_400);
            site.stop(VM);
            site.delete(VM);
            Files.delete(site.site.shared().resolve("guests/vm1").resolve(Manifest.fileName(1, volume)));
            GuestCopiesTest.restore(site, false);
            assertFalse(xml(site).contains(volume));
            site.start(VM);
            site.awaitBoot(VM, 2).assertHas("backup");
        });
    }
}
