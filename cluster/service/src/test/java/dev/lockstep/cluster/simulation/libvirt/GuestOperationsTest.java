package dev.lockstep.cluster.simulation.libvirt;

import static dev.lockstep.cluster.simulation.libvirt.GuestSite.VM;
import static dev.lockstep.cluster.simulation.libvirt.GuestSite.assertHolds;
import static dev.lockstep.cluster.simulation.libvirt.GuestSite.assertRejected;
import static dev.lockstep.cluster.simulation.libvirt.GuestSite.await;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertNotEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.Slow;
import dev.lockstep.cluster.ClusterCalls;
import dev.lockstep.cluster.ClusterClient;
import dev.lockstep.cluster.call.Call;
import dev.lockstep.cluster.guest.GuestCalls;
import dev.lockstep.cluster.guest.GuestStatus.PauseReason;
import dev.lockstep.cluster.guest.GuestStatus.State;
import dev.lockstep.cluster.guest.libvirt.Instance;
import dev.lockstep.cluster.procedure.DrainProcedure;
import dev.lockstep.cluster.procedure.ShutdownProcedure;
import dev.lockstep.cluster.simulation.SimulatedHost;
import dev.lockstep.cluster.simulation.Site;
import dev.lockstep.cluster.volume.VolumeCalls;
import dev.lockstep.runtime.Time;
import java.io.IOException;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import org.junit.jupiter.api.Test;

/// The commands and policies of `docs/guests.md`.
@Slow
class GuestOperationsTest {
    /// Its name sorts after the other guest's, so it is the one that moves away.
    private static final String VPN = "vpn";

    private static final long START_DELAY_SECONDS = 30;

    /// Adds a guest that starts first, and that moves to another host.
    private static void addRival(GuestSite site) throws IOException, InterruptedException {
        site.add(VPN);
        GuestCalls.Change policy = new GuestCalls.Change(VPN, 1L, START_DELAY_SECONDS, List.of(VM), null);
        String notes =
                site.ask(client -> client.call(GuestCalls.SET, policy)).notes().toString();
        assertTrue(notes.contains("it shares alpha with the guest vm1"), notes);
        site.awaitHealthy();
        assertNotEquals("alpha", site.awaitBoot(VPN, 1).instance().machine());
    }

    private static void assertStartedInOrder(GuestSite site, int boots) throws InterruptedException {
        long delay = site.awaitBoot(VM, boots).bootNanos()
                - site.awaitBoot(VPN, boots).bootNanos();
        // The delay counts from the start of QEMU, which precedes the boot.
        assertTrue(Duration.ofNanos(delay).toSeconds() >= START_DELAY_SECONDS - 1, delay + " ns");
        site.awaitHealthy();
        assertNotEquals(site.hostOf(VM), site.hostOf(VPN));
    }

    @Test
    void rivals_keep_apart_through_a_migration_and_a_failover() throws IOException {
        GuestSite.run(site -> {
            addRival(site);
            assertRejected("it is kept apart from vm1", () -> site.migrate(VPN, "alpha"));

            SimulatedHost rivalHost = site.hostOf(VPN);
            site.alpha.powerOff();
            assertNotEquals(rivalHost.name(), site.awaitBoot(VM, 2).instance().machine());
            assertEquals(rivalHost, site.hostOf(VPN));
            site.alpha.start();
        });
    }

    @Test
    void guests_stop_and_start_in_order_with_the_cluster_and_after_a_power_failure() throws IOException {
        GuestSite.run(site -> {
            addRival(site);
            site.write(VM, "shutdown");
            List<String> stopped = new ArrayList<>();
            site.guest(VPN).onShutdown(() -> stopped.add(VPN));
            site.guest(VM).onShutdown(() -> {
                Time.sleep(Duration.ofSeconds(10));
                stopped.add(VM);
            });
            var _ = site.ask(client -> new ShutdownProcedure(client, false, _ -> {}).run(Duration.ofMinutes(1)));
            assertEquals(List.of(VM, VPN), stopped);
            assertEquals(List.of(), site.site.hypervisors().instances());
            await(() -> site.site.hosts().stream().noneMatch(SimulatedHost::isServing));

            site.site.hosts().forEach(SimulatedHost::start);
            assertStartedInOrder(site, 2);
            site.guest(VM).assertHas("shutdown");

            site.site.hosts().forEach(SimulatedHost::powerOff);
            site.site.hosts().forEach(SimulatedHost::start);
            assertStartedInOrder(site, 3);
        });
    }

    @Test
    void an_incomplete_shutdown_of_the_cluster_is_reported_and_cancelled() throws IOException {
        GuestSite.run(site -> {
            site.alpha.libvirt().setAvailable(false);
            assertRejected(
                    "vm1 is still running",
                    () -> site.ask(client -> new ShutdownProcedure(client, false, _ -> {}).run(Duration.ofSeconds(5))));
            assertRejected("the cluster is shutting down", () -> site.start(VM));

            site.alpha.libvirt().setAvailable(true);
            site.awaitStatus(VM, status -> status.state() == State.STOPPED);
            site.call(ClusterCalls.CANCEL_SHUTDOWN, Call.NOTHING);
            assertEquals(1, site.awaitBoot(VM, 2).shutdowns());
        });
    }

    @Test
    void a_guest_keeps_running_through_a_rolling_reboot() throws IOException {
        GuestSite.run(site -> {
            for (SimulatedHost host : site.site.hosts()) {
                try (ClusterClient client = host.client()) {
                    new DrainProcedure(client, host.name(), _ -> {}).drain(false, false, true);
                }
                assertNotEquals(host, site.hostOf(VM));
                GuestSite.reboot(host);
                site.call(ClusterCalls.RESUME, new ClusterCalls.Named(host.name()));
                site.awaitHealthy();
            }
            CountingGuest _ = site.awaitBoot(VM, 1);
        });
    }

    @Test
    void a_suspended_guest_stays_paused_until_it_is_started() throws IOException {
        GuestSite.run(site -> {
            FakeInstance instance = site.guest(VM).instance();
            instance.suspend();
            site.awaitStatus(VM, status -> status.pauseReason() == PauseReason.OPERATOR);
            assertHolds(Duration.ofSeconds(30), () -> instance.state() == Instance.SUSPENDED);
            site.start(VM);
            assertEquals(Instance.RUNNING, instance.state());
        });
    }

    @Test
    void a_running_guest_sees_that_its_volume_has_grown() throws IOException {
        GuestSite.run(site -> {
            long bytes = 2 * GuestSite.VOLUME_BYTES;
            var _ = site.ask(client -> client.resize("vm1-vdb", bytes));
            site.call(GuestCalls.RESIZE, new GuestCalls.Resize("vm1-vdb", bytes));
            assertEquals(bytes, site.awaitBoot(VM, 1).instance().disk("vm1-vdb").size());
        });
    }

    @Test
    void bad_requests_are_rejected() throws IOException {
        GuestSite.run(site -> {
            assertRejected("failed to get domain 'missing'", () -> site.admit("missing"));
            assertRejected("there is no such guest", () -> site.start("missing"));
            assertRejected("there is no host 'delta'", () -> site.migrate(VM, "delta"));

            String name = "a <b&$(c)";
            Domains sharing = Domains.of(name, Site.SOCKET, List.of("vm1-vda"));
            site.alpha.libvirt().define(sharing.xml());
            assertRejected("the guest 'vm1' uses the volume vm1-vda", () -> site.admit(name));
            site.alpha
                    .libvirt()
                    .define(sharing.withDevice(Domains.localDisk("vdb", "/guest.raw"))
                            .xml());
            assertRejected("its writable disk vdb is not a volume", () -> site.admit(name));
            site.alpha
                    .libvirt()
                    .define(Domains.of(name, Site.SOCKET, List.of("none")).xml());
            assertRejected("there is no volume 'none'", () -> site.admit(name));
            assertEquals(1, site.ask(ClusterClient::status).guests().size());
        });
    }

    @Test
    void only_the_removal_of_a_guest_releases_its_volumes() throws IOException {
        GuestSite.run(site -> {
            site.stop(VM);
            assertFalse(site.mayWrite(site.bravo, "vm1-vda"));
            assertRejected("vm1", () -> site.call(VolumeCalls.DELETE, new VolumeCalls.Delete("vm1-vda", false)));

            GuestCalls.Remove remove = new GuestCalls.Remove(VM, false, GuestSite.WAIT_SECONDS);
            assertEquals(
                    State.REMOVED,
                    site.ask(client -> client.call(GuestCalls.REMOVE, remove)).state());
            assertTrue(site.mayWrite(site.bravo, "vm1-vda"));
        });
    }

    @Test
    void a_guest_survives_a_forced_change_of_its_hosts_address() throws IOException {
        GuestSite.run(site -> {
            assertRejected(
                    "the guest vm1 would wait", () -> site.alpha.addresses().change("alpha.2:10900", false));
            site.alpha.addresses().change("alpha.2:10900", true);
            CountingGuest _ = site.awaitBoot(VM, 1);
            site.migrate(VM, "bravo");
            site.migrate(VM, "alpha");
        });
    }
}
