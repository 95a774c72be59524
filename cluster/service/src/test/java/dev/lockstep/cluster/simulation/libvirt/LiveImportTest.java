package dev.lockstep.cluster.simulation.libvirt;

import static dev.lockstep.cluster.simulation.libvirt.GuestSite.VM;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.Slow;
import dev.lockstep.cluster.ClusterClient;
import dev.lockstep.cluster.guest.GuestCalls;
import dev.lockstep.cluster.guest.GuestStatus;
import dev.lockstep.cluster.guest.GuestStatus.PauseReason;
import dev.lockstep.cluster.guest.domain.DomainXml;
import dev.lockstep.cluster.simulation.SimulatedHost;
import dev.lockstep.cluster.simulation.SimulatedPool.Condition;
import dev.lockstep.cluster.simulation.Site;
import dev.lockstep.cluster.snapshot.SnapshotCalls;
import dev.lockstep.runtime.Task;
import dev.lockstep.runtime.Time;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.time.Duration;
import java.util.List;
import java.util.Optional;
import java.util.Set;
import org.junit.jupiter.api.Test;

/// A guest that was imported while it ran: its disks have no error policy, and its XML has a file of UEFI variables.
@Slow
class LiveImportTest {
    /// Starts the instance that the pivots of an import leave, completes the import, and returns the new definition.
    private static String importRunning(GuestSite site, boolean vhostUser) throws IOException, InterruptedException {
        DomainXml next = DomainXml.parse(site.prepare(VM).xml(), Site.SOCKET);
        if (vhostUser) {
            next.useVhostUser();
        }
        Domains live = Domains.of(VM, Site.SOCKET, List.of()).withLocalUefi().withLocalTpm();
        for (String target : List.of("vda", "vdb")) {
            String mirror = DomainXml.parse(
                            live.withDevice(Domains.localDisk(target, "/image")).xml(), Site.SOCKET)
                    .disk(target)
                    .orElseThrow()
                    .mirrorXml(VM + "-" + target);
            live = live.withDevice(mirror.replaceFirst("<driver [^>]*>", "<driver name='qemu' type='raw'/>"));
        }
        site.alpha.libvirt().define(live.xml());
        FakeInstance _ = site.alpha.libvirt().start(VM);
        add(site, next.text());
        assertFalse(site.mayWrite(site.bravo, "vm1-vdb"));
        site.awaitNote(VM, "the new settings of vda, vdb take effect");
        site.awaitHealthy();
        return next.text();
    }

    private static void add(GuestSite site, String xml) throws IOException, InterruptedException {
        try (ClusterClient client = site.alpha.client()) {
            var _ = client.call(
                    GuestCalls.ADD,
                    new GuestCalls.Add(VM, GuestSite.RESTART_AFTER_SECONDS, xml, false, GuestSite.WAIT_SECONDS));
        }
    }

    /// Fills all pools until the status shows the guest as paused, and checks that it continues afterwards.
    private static void fillPools(GuestSite site, int boots) throws IOException, InterruptedException {
        site.site.hosts().forEach(it -> it.setDisk(Condition.FULL));
        FakeInstance instance = site.guest(VM).instance();
        Task<Boolean> allocation = Task.start(
                "allocation",
                () -> instance.execute(() -> {
                    instance.disk("vm1-vdb")
                            .write(16384, ByteBuffer.allocate(512).put(0, (byte) 1), Set.of());
                    return true;
                }));
        site.awaitStatus(VM, it -> it.pauseReason() == PauseReason.NO_SPACE);
        site.site.hosts().forEach(it -> it.setDisk(Condition.WORKING));
        assertTrue(allocation.await(Duration.ofMinutes(1), "the write still waits"));
        CountingGuest _ = site.awaitBoot(VM, boots);
        site.awaitHealthy();
    }

    @Test
    void it_rides_out_a_long_outage_full_pools_and_failing_drives() throws IOException {
        GuestSite.runEmpty(site -> {
            importRunning(site, false);
            site.alpha.stop();
            site.awaitStatus(VM, it -> it.pauseReason() == PauseReason.SERVICE_STOPPED);
            Time.sleep(Duration.ofSeconds(150));
            site.alpha.start();
            CountingGuest _ = site.awaitBoot(VM, 1);
            site.awaitHealthy();

            fillPools(site, 1);
            site.site.hosts().forEach(it -> site.site.nodes().setDiskFailing(it.name(), true));
            // No replica can be the primary, for longer than the request of another client would wait.
            Time.sleep(Duration.ofSeconds(150));
            site.site.hosts().forEach(it -> site.site.nodes().setDiskFailing(it.name(), false));
            CountingGuest _ = site.awaitBoot(VM, 1);
        });
    }

    @Test
    void it_is_migrated_and_reverted_and_then_rides_out_full_pools_on_vhost_user() throws IOException {
        GuestSite.runEmpty(site -> {
            importRunning(site, true);
            site.migrate(VM, "bravo");
            site.write(VM, "good");
            site.call(SnapshotCalls.CREATE, new SnapshotCalls.Create(List.of("vm1@good"), true, true, false));
            site.write(VM, "mistake");
            GuestCalls.Stop stop = new GuestCalls.Stop(VM, false, GuestSite.WAIT_SECONDS);
            assertEquals(
                    List.of(), site.ask(it -> it.call(GuestCalls.STOP, stop)).notes());
            site.call(SnapshotCalls.REVERT, new SnapshotCalls.Revert("vm1@good", true, false, null));
            site.start(VM);
            site.awaitBoot(VM, 2).assertHas("good");
            site.awaitStatus(VM, it -> it.notes().isEmpty());
            fillPools(site, 2);
        });
    }

    @Test
    void its_uefi_variables_survive_the_loss_of_a_host_on_which_it_has_arrived_paused() throws IOException {
        GuestSite.runEmpty(site -> {
            String xml = importRunning(site, false);
            site.write(VM, "kept");
            site.guest(VM).instance().suspend();
            site.awaitStatus(VM, it -> it.pauseReason() == PauseReason.OPERATOR);
            // A repeated import does not wait for the end of the pause.
            add(site, xml);
            site.migrate(VM, "bravo");
            Time.sleep(Duration.ofSeconds(5));
            site.bravo.powerOff();
            site.awaitBoot(VM, 2).assertHas("kept");
            site.bravo.start();
        });
    }

    /// Cuts the power of the guest's host directly after the write of a UEFI variable, which must survive.
    private static void loseHostAfterWrite(GuestSite site) throws IOException, InterruptedException {
        SimulatedHost host = site.hostOf(VM);
        site.guest(VM).instance().setVariable("last");
        host.powerOff();
        assertEquals("last", site.awaitBoot(VM, 2).instance().variable());
        host.start();
    }

    @Test
    void a_uefi_variable_is_replicated_when_its_write_completes() throws IOException {
        GuestSite.runEmpty(site -> {
            importRunning(site, false);
            loseHostAfterWrite(site);
        });
    }

    @Test
    void a_uefi_variable_is_replicated_directly_after_a_migration() throws IOException {
        GuestSite.runEmpty(site -> {
            importRunning(site, false);
            site.migrate(VM, "bravo");
            loseHostAfterWrite(site);
        });
    }

    @Test
    void a_uefi_variable_is_replicated_directly_after_saved_memory_is_resumed() throws IOException {
        GuestSite.runEmpty(site -> {
            importRunning(site, false);
            site.guest(VM).instance().save();
            site.awaitStatus(VM, GuestStatus::isStopped);
            site.start(VM);
            assertEquals(
                    Optional.empty(), site.guest(VM).instance().definition().nvramFile());
            site.awaitHealthy();
            loseHostAfterWrite(site);
        });
    }

    @Test
    void a_paused_instance_is_switched_to_the_volume_by_its_import() throws IOException {
        GuestSite.runEmpty(site -> {
            Domains imported = site.prepare(VM);
            site.alpha.libvirt().define(imported.withLocalUefi().xml());
            FakeInstance instance = site.alpha.libvirt().start(VM);
            instance.suspend();
            add(site, imported.xml());
            instance.resume();
            loseHostAfterWrite(site);
        });
    }

    @Test
    void the_replaced_file_does_not_overwrite_later_uefi_variables() throws IOException {
        GuestSite.runEmpty(site -> {
            importRunning(site, false);
            site.write(VM, "later");
            site.guest(VM).instance().crash();
            site.awaitBoot(VM, 2).assertHas("later");
        });
    }

    @Test
    void an_instance_that_an_outage_would_damage_needs_attention_until_it_is_restarted() throws IOException {
        GuestSite.runEmpty(site -> {
            site.alpha.libvirt().define(site.prepare(VM).xml().replace(" error_policy='stop'", ""));
            FakeInstance _ = site.alpha.libvirt().start(VM);
            GuestStatus _ = site.admit(VM);
            site.awaitNote(VM, "it gets I/O errors on vda, vdb");
            assertTrue(site.ask(ClusterClient::status).attention().toString().contains("I/O errors"));
            site.stop(VM);
            site.start(VM);
            CountingGuest _ = site.awaitBoot(VM, 2);
        });
    }
}
