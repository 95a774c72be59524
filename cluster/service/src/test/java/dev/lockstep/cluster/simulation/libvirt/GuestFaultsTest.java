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
import dev.lockstep.cluster.guest.GuestCalls;
import dev.lockstep.cluster.guest.GuestStatus;
import dev.lockstep.cluster.guest.GuestStatus.PauseReason;
import dev.lockstep.cluster.guest.libvirt.Instance;
import dev.lockstep.cluster.simulation.SimulatedHost;
import dev.lockstep.cluster.volume.VolumeCalls;
import dev.lockstep.colo.volume.ServedVolume;
import dev.lockstep.runtime.Deadline;
import java.io.IOException;
import java.time.Duration;
import java.util.List;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;

/// What happens to a guest when QEMU, a service, a host or the network fails.
@Slow
class GuestFaultsTest {
    @Test
    void a_guest_is_restarted_after_a_crash_and_stays_off_after_a_shutdown() throws IOException {
        GuestSite.run(site -> {
            site.guest(VM).instance().crash();
            site.awaitBoot(VM, 2).instance().terminate();
            CountingGuest third = site.awaitBoot(VM, 3);
            String cause = "QEMU was terminated by a signal";
            assertTrue(String.valueOf(site.status(VM).restartCause()).contains(cause));
            ClusterCalls.EventQuery query = new ClusterCalls.EventQuery(null, null, null, null, null, VM, 100);
            await(() -> site.ask(client -> client.call(ClusterCalls.EVENTS, query)).events().stream()
                    .anyMatch(it -> it.message().contains(cause)));

            third.instance().shutDown();
            site.awaitStatus(VM, GuestStatus::isStopped);
            assertHolds(
                    Duration.ofSeconds(30),
                    () -> site.site.hypervisors().instances().isEmpty());
            site.start(VM);
            assertEquals(1, site.awaitBoot(VM, 4).shutdowns());
        });
    }

    @Test
    void a_dead_hosts_guest_is_restarted_and_its_replica_is_rebuilt() throws IOException {
        GuestSite.run(site -> {
            if (site.ask(client -> client.create("data", GuestSite.VOLUME_BYTES, 2)).members().stream()
                    .noneMatch(it -> it.host().equals("alpha"))) {
                var _ = site.ask(client -> client.move("data", "bravo", "alpha", null));
            }
            site.awaitHealthy();
            site.call(ClusterCalls.SET, new ClusterCalls.Settings(5L, null, null, null, null, null));
            site.write(VM, "last");

            site.alpha.powerOff();
            site.awaitBoot(VM, 2).assertHas("last");
            await(() -> {
                var data = site.ask(client -> client.volume("data"));
                return data.inSync() == 2
                        && data.members().stream().noneMatch(it -> it.host().equals("alpha"));
            });

            site.alpha.start();
            site.awaitHealthy();
            assertNotEquals("alpha", site.awaitBoot(VM, 2).instance().machine());
        });
    }

    @Test
    void a_partitioned_instance_cannot_write_and_is_not_resumed() throws IOException {
        GuestSite.run(site -> {
            CountingGuest deposed = site.guest(VM);
            // Without its helper, the host cannot destroy the instance, which therefore reaches the storage again.
            site.alpha.libvirt().setAvailable(false);
            site.setConnected(site.alpha, false);
            CountingGuest _ = site.awaitBoot(VM, 2);
            int steps = deposed.steps();
            assertEquals(Instance.RUNNING, deposed.instance().state());

            site.setConnected(site.alpha, true);
            await(() -> deposed.instance().state() == Instance.IO_ERROR);
            site.alpha.libvirt().setAvailable(true);
            await(() -> !deposed.instance().state().isActive());
            assertEquals(steps, deposed.steps());
            CountingGuest _ = site.awaitBoot(VM, 2);
            site.awaitHealthy();
            // A connected writer keeps other hosts away by itself. Without one, only the fence does.
            site.stop(VM);
            for (SimulatedHost host : site.site.hosts()) {
                assertEquals(host.equals(site.hostOf(VM)), site.mayWrite(host, "vm1-vda"), host.name());
            }
            assertEquals(
                    List.of(),
                    site.ask(client ->
                                    client.call(VolumeCalls.VERIFY, new VolumeCalls.Verify("vm1-vda", 0, false, null)))
                            .differing());
        });
    }

    @Test
    void a_deposed_instance_cannot_write_after_its_successor_has_stopped() throws IOException {
        GuestSite.run(site -> {
            CountingGuest deposed = site.guest(VM);
            site.alpha.libvirt().setAvailable(false);
            site.setConnected(site.alpha, false);
            CountingGuest _ = site.awaitBoot(VM, 2);
            site.stop(VM);
            int steps = deposed.steps();

            site.setConnected(site.alpha, true);
            assertHolds(Duration.ofSeconds(30), () -> deposed.steps() == steps);
            assertFalse(site.mayWrite(site.alpha, "vm1-vda"));
            site.alpha.libvirt().setAvailable(true);
        });
    }

    @Test
    void a_guest_rides_out_a_stop_of_its_service() throws IOException {
        GuestSite.run(site -> {
            site.alpha.stop();
            await(() -> site.guest(VM).instance().state() == Instance.IO_ERROR);
            assertHolds(Duration.ofSeconds(30), () -> site.status(VM).pauseReason() == PauseReason.SERVICE_STOPPED);
            site.alpha.start();
            CountingGuest _ = site.awaitBoot(VM, 1);
        });
    }

    @Test
    void a_guest_rides_out_a_long_outage_of_the_switch_without_a_failed_request() throws IOException {
        GuestSite.run(site -> {
            // The hosts do not return to etcd at the same instant.
            site.call(GuestCalls.ADD, new GuestCalls.Add(VM, 30L, null, true, 0));
            site.site.hosts().forEach(host -> site.setConnected(host, false));
            assertHolds(Duration.ofSeconds(140), () -> site.guest(VM).instance().state() == Instance.RUNNING);
            site.site.topology().repairLinks();
            CountingGuest _ = site.awaitBoot(VM, 1);
        });
    }

    @ParameterizedTest
    @CsvSource({"false, false", "true, false", "true, true"})
    void a_guest_is_restarted_if_writes_were_discarded_while_its_service_was_down(boolean killed, boolean migrating)
            throws IOException {
        GuestSite.run(site -> {
            // The guest is not restarted elsewhere during the outage.
            site.call(GuestCalls.ADD, new GuestCalls.Add(VM, 600L, null, true, 0));
            site.charlie.stop();
            CountingGuest _ = site.awaitBoot(VM, 1);
            if (migrating) {
                site.alpha.libvirt().setMigrationTime(Duration.ofSeconds(20));
                site.call(GuestCalls.MIGRATE, new GuestCalls.Migrate(VM, "bravo", 0));
                await(() -> site.bravo.libvirt().definition(VM).isPresent());
            }
            if (killed) {
                site.alpha.kill();
            } else {
                site.alpha.stop();
            }
            site.bravo.stop();
            site.charlie.start();
            await(() -> site.ask(client -> client.recover("vm1-vda", "charlie", true))
                            .primary()
                    != null);

            site.alpha.start();
            site.alpha.awaitStart();
            // QEMU may reconnect and write as soon as the volume has a route.
            Deadline deadline = Deadline.after(Duration.ofSeconds(5));
            while (site.alpha.served("vm1-vda").map(ServedVolume::history).isEmpty()) {
                assertTrue(deadline.pause(Duration.ofNanos(100_000)));
            }
            assertTrue(site.alpha.served("vm1-vda").orElseThrow().hasLostWrites());
            site.bravo.start();
            CountingGuest _ = site.awaitBoot(VM, 2);
            assertEquals("a volume had lost some of its writes", site.status(VM).restartCause());
        });
    }

    @Test
    void a_guest_starts_after_a_reboot_of_its_host_and_after_a_power_failure() throws IOException {
        GuestSite.run(site -> {
            GuestSite.reboot(site.alpha);
            assertEquals(1, site.awaitBoot(VM, 2).shutdowns());
            site.awaitHealthy();
            site.write(VM, "last");

            site.site.hosts().forEach(SimulatedHost::powerOff);
            site.site.hosts().forEach(SimulatedHost::start);
            site.awaitBoot(VM, 3).assertHas("last");
        });
    }

    @Test
    void firmware_changes_during_a_hosts_shutdown_reach_the_next_host() throws IOException {
        GuestSite.run(site -> {
            CountingGuest first = site.guest(VM);
            site.write(VM, "early");
            first.onShutdown(() -> first.write("late"));
            GuestSite.shutDown(site.alpha);
            site.awaitBoot(VM, 2).assertHas("late");
            site.alpha.start();
        });
    }

    @Test
    void a_failed_migration_leaves_the_guest_running_on_its_host() throws IOException {
        GuestSite.run(site -> {
            site.alpha.libvirt().setFailsMigrations(true);
            assertRejected("It has not left alpha", () -> site.migrate(VM, "bravo"));
            assertEquals("alpha", site.awaitBoot(VM, 1).instance().machine());

            site.alpha.libvirt().setFailsMigrations(false);
            site.migrate(VM, "bravo");
            assertEquals("bravo", site.awaitBoot(VM, 1).instance().machine());
        });
    }
}
