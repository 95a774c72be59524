package dev.lockstep.cluster.simulation.libvirt;

import static dev.lockstep.cluster.simulation.libvirt.GuestSite.VM;
import static dev.lockstep.cluster.simulation.libvirt.GuestSite.assertRejected;
import static dev.lockstep.cluster.simulation.libvirt.GuestSite.await;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertNotEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.Slow;
import dev.lockstep.cluster.ClusterCalls;
import dev.lockstep.cluster.guest.GuestStatus;
import dev.lockstep.cluster.guest.GuestStatus.State;
import dev.lockstep.cluster.procedure.DrainProcedure;
import dev.lockstep.cluster.simulation.SimulatedHost;
import dev.lockstep.cluster.simulation.Site;
import dev.lockstep.runtime.Task;
import dev.lockstep.runtime.Time;
import java.io.IOException;
import java.time.Duration;
import java.util.List;
import org.junit.jupiter.api.Test;

/// Guests on a host that is drained or rebooted.
@Slow
class GuestEvacuationTest {
    private static final Duration MIGRATION_TIMEOUT = Duration.ofMinutes(5);

    /// In virtual time. It is shorter than the time-outs that must not be what ends a wait.
    private static final Duration PROMPTLY = Duration.ofMinutes(1);

    private static final String ISO = "/boot/cloudinit.iso";

    private static void drain(GuestSite site, boolean restarts) throws IOException, InterruptedException {
        drain(site, restarts, PROMPTLY);
    }

    private static void drain(GuestSite site, boolean restarts, Duration limit)
            throws IOException, InterruptedException {
        boolean _ = Task.start(
                        "drain",
                        () -> site.ask(client -> {
                            new DrainProcedure(client, "alpha", restarts, _ -> {}).drain(false, false, true);
                            return true;
                        }))
                .await(limit, "the drain does not end");
    }

    private static void resume(GuestSite site) throws IOException, InterruptedException {
        site.call(ClusterCalls.RESUME, new ClusterCalls.Named("alpha"));
    }

    private static Task<?> shutDown(SimulatedHost host, Duration timeout) {
        return Task.run("shutdown", () -> host.shutDown(timeout));
    }

    @Test
    void a_drain_names_a_libvirt_snapshot_and_restarts_only_that_guest_on_request() throws IOException {
        GuestSite.run(site -> {
            site.add("vm2");
            site.write(VM, "kept");
            site.guest(VM).instance().setHasSnapshots(true);
            assertRejected("virsh snapshot-delete vm1 --metadata", () -> drain(site, false));
            assertEquals("alpha", site.awaitBoot(VM, 1).instance().machine());
            assertNotEquals(site.alpha, site.hostOf("vm2"));

            resume(site);
            site.awaitHealthy();
            site.awaitNote(VM, "it cannot migrate while libvirt has snapshots");
            site.migrate("vm2", "alpha");
            drain(site, true);
            assertEquals(State.RUNNING, site.status(VM).state());
            assertEquals(
                    "it could not migrate off the drained host alpha",
                    site.status(VM).restartCause());
            assertEquals(1, site.awaitBoot(VM, 2).shutdowns());
            site.guest(VM).assertHas("kept");
            assertNotEquals("alpha", site.awaitBoot("vm2", 1).instance().machine());
            resume(site);
        });
    }

    @Test
    void a_guest_that_ignores_the_power_button_ends_the_drain_and_can_be_kept_running() throws IOException {
        GuestSite.run(site -> {
            FakeInstance instance = site.guest(VM).instance();
            instance.setHasSnapshots(true);
            instance.setIgnoresPowerButton(true);
            assertRejected("If it ignores the power button", () -> drain(site, true, PROMPTLY.plusMinutes(5)));
            resume(site);
            site.start(VM);
            instance.setIgnoresPowerButton(false);
            Time.sleep(PROMPTLY);
            assertEquals("alpha", site.awaitBoot(VM, 1).instance().machine());
        });
    }

    @Test
    void a_guest_from_cloud_init_survives_a_reboot_and_migrates_without_its_iso() throws IOException {
        GuestSite.runEmpty(site -> {
            site.createVolume("disk");
            Domains domain = Domains.of(VM, Site.SOCKET, List.of("disk"));
            site.alpha
                    .libvirt()
                    .define(Domains.endingAtReboot(
                            domain.withDevice(Domains.cdrom(ISO)).xml()));
            FakeInstance instance = site.alpha.libvirt().start(VM);
            site.alpha.libvirt().define(domain.xml());
            site.site.hosts().forEach(it -> it.libvirt().setLacking("file " + ISO, true));
            GuestStatus _ = site.admit(VM);
            site.awaitHealthy();
            instance.reboot();
            assertTrue(instance.state().isActive());

            String remedy = "virsh change-media --eject --live vm1 sda";
            site.awaitNote(VM, remedy);
            assertRejected(remedy, () -> drain(site, false));
            instance.editLive(xml -> xml.replace(Domains.cdrom(ISO), ""));
            drain(site, false);
            assertNotEquals("alpha", site.awaitBoot(VM, 1).instance().machine());
            resume(site);
        });
    }

    @Test
    void a_drain_ends_for_any_cause_and_stops_no_guest_that_has_no_other_host() throws IOException {
        GuestSite.run(site -> {
            site.alpha.libvirt().setFailsMigrations(true);
            assertRejected("job 'migration out' has failed", () -> drain(site, false));

            site.guest(VM)
                    .instance()
                    .editLive(xml -> xml.replace("</devices>", Domains.localDisk("vdc", "/c.raw") + "</devices>"));
            site.awaitNote(VM, "it is unprotected");
            assertRejected("it is unprotected", () -> drain(site, true));
            site.awaitBoot(VM, 1).instance().editLive(xml -> xml.replace(Domains.localDisk("vdc", "/c.raw"), ""));
            resume(site);
        });
    }

    @Test
    void a_reboot_migrates_the_guest_and_a_restart_of_the_service_does_not() throws IOException {
        GuestSite.run(site -> {
            site.alpha.stop();
            site.alpha.start();
            site.awaitHealthy();
            assertEquals(site.alpha, site.hostOf(VM));

            assertTrue(shutDown(site.alpha, MIGRATION_TIMEOUT).join(PROMPTLY));
            assertNotEquals("alpha", site.awaitBoot(VM, 1).instance().machine());
            assertEquals(List.of(), site.status(VM).notes());
            site.alpha.start();
            site.awaitHealthy();
            site.migrate(VM, "alpha");
        });
    }

    @Test
    void a_guest_whose_migration_fails_or_is_too_slow_shuts_down_with_its_host() throws IOException {
        GuestSite.run(site -> {
            site.guest(VM).instance().setHasSnapshots(true);
            assertTrue(shutDown(site.alpha, MIGRATION_TIMEOUT).join(PROMPTLY));
            assertEquals(1, site.awaitBoot(VM, 2).shutdowns());
            site.alpha.start();
            site.awaitHealthy();

            SimulatedHost slow = site.hostOf(VM);
            slow.libvirt().setMigrationTime(Duration.ofMinutes(30));
            assertTrue(shutDown(slow, Duration.ofSeconds(15)).join(PROMPTLY));
            assertEquals(2, site.awaitBoot(VM, 3).shutdowns());
            slow.start();
        });
    }

    @Test
    void no_guest_migrates_when_all_hosts_stop_even_if_the_others_begin_later() throws IOException {
        GuestSite.run(site -> {
            for (int boot = 1; boot <= 2; boot++) {
                FakeInstance instance = site.guest(VM).instance();
                SimulatedHost home = site.hostOf(VM);
                home.libvirt().setMigrationTime(boot == 1 ? Duration.ZERO : Duration.ofMinutes(30));
                Task<?> first = shutDown(home, MIGRATION_TIMEOUT);
                Time.sleep(Duration.ofSeconds(boot == 1 ? 3 : 15));
                assertEquals(
                        boot == 1 ? State.RUNNING : State.MIGRATING,
                        site.status(VM).state());
                List<Task<?>> others = site.site.hosts().stream()
                        .filter(it -> !it.equals(home))
                        .<Task<?>>map(it -> shutDown(it, MIGRATION_TIMEOUT))
                        .toList();
                await(() -> first.isDone() && others.stream().allMatch(Task::isDone));
                assertEquals(home.name(), instance.machine());

                site.site.hosts().forEach(SimulatedHost::start);
                assertEquals(boot, site.awaitBoot(VM, boot + 1).shutdowns());
                site.awaitHealthy();
            }
        });
    }
}
