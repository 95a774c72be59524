package dev.lockstep.cluster.simulation.libvirt;

import static dev.lockstep.cluster.simulation.libvirt.GuestSite.VM;
import static dev.lockstep.cluster.simulation.libvirt.GuestSite.assertHolds;
import static dev.lockstep.cluster.simulation.libvirt.GuestSite.assertRejected;
import static dev.lockstep.cluster.simulation.libvirt.GuestSite.await;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.Slow;
import dev.lockstep.cluster.ClusterClient;
import dev.lockstep.cluster.guest.GuestCalls;
import dev.lockstep.cluster.guest.GuestStatus;
import dev.lockstep.cluster.simulation.Site;
import dev.lockstep.cluster.volume.VolumeCalls;
import dev.lockstep.runtime.Task;
import dev.lockstep.runtime.Time;
import java.io.IOException;
import java.time.Duration;
import java.util.List;
import java.util.Optional;
import java.util.Set;
import java.util.function.UnaryOperator;
import org.junit.jupiter.api.Test;

/// How a guest's definition, firmware state and memory follow it from host to host.
@Slow
class GuestStateTest {
    /// Does what `virsh snapshot-create-as --disk-only` does to `vdb`.
    private static String addOverlay(String xml) {
        return xml.replaceFirst(
                "<disk [^>]*>(<driver [^>]*>)(<source [^>]*name=.vm1-vdb.*?</source>)",
                "<disk type='file' device='disk'><driver type='qcow2'/><source file='/overlay.qcow2'/>"
                        + "<backingStore type='network'>$2</backingStore>");
    }

    @Test
    void the_firmware_state_follows_a_migration_and_then_a_failover() throws IOException {
        GuestSite.run(site -> {
            site.write(VM, "migrated");
            site.migrate(VM, "bravo");
            assertEquals(site.bravo, site.hostOf(VM));
            site.awaitBoot(VM, 1).assertHas("migrated");

            site.guest(VM).write("later");
            site.bravo.powerOff();
            site.awaitBoot(VM, 2).assertHas("later");
            site.bravo.start();
        });
    }

    @Test
    void the_file_of_uefi_variables_is_copied_while_qemu_cannot_switch_to_their_volume() throws IOException {
        GuestSite.runEmpty(site -> {
            Domains imported = site.prepare(VM);
            site.alpha.libvirt().define(imported.withLocalUefi().xml());
            FakeInstance _ = site.alpha.libvirt().start(VM);
            site.alpha.libvirt().define(imported.xml());
            site.alpha.libvirt().setFailsNvramSwitch(true);
            assertRejected("QEMU cannot switch its UEFI variables", () -> site.admit(VM));
            site.awaitNote(VM, "QEMU cannot switch its UEFI variables");

            assertHolds(
                    Duration.ofSeconds(20),
                    () -> site.ask(ClusterClient::status).needsAttention());
            // The copy does not wait for the next attempt to switch.
            site.write(VM, "file");
            site.alpha.powerOff();
            site.awaitBoot(VM, 2).assertHas("file");
            site.alpha.start();
        });
    }

    @Test
    void a_failover_keeps_a_changed_definition_and_avoids_a_host_that_lacks_a_file() throws IOException {
        GuestSite.run(site -> {
            String disk = Domains.disk("vdc", "data", Site.SOCKET);
            site.createVolume("data");
            site.bravo.libvirt().setLacking("file /opt/local.iso", true);
            site.alpha
                    .libvirt()
                    .edit(VM, xml -> xml.replace("</devices>", disk + Domains.cdrom("/opt/local.iso") + "</devices>"));
            site.awaitNote(VM, "bravo cannot start it, because it lacks the file /opt/local.iso");
            assertRejected("lacks the file", () -> site.migrate(VM, "bravo"));
            await(() -> !site.mayWrite(site.charlie, "data"));

            site.alpha.powerOff();
            FakeInstance heir = site.awaitBoot(VM, 2).instance();
            assertEquals("charlie", heir.machine());
            assertTrue(heir.disks().containsKey("data"));
            site.alpha.start();

            site.bravo.libvirt().setLacking("file /opt/local.iso", false);
            UnaryOperator<String> detach =
                    xml -> xml.replaceFirst("<disk [^>]*><driver [^>]*><source [^>]*name=.data.*?</disk>", "");
            heir.editLive(detach);
            site.charlie.libvirt().edit(VM, detach);
            await(() -> site.mayWrite(site.bravo, "data"));
        });
    }

    @Test
    void a_tpm_command_waits_for_the_service_until_the_guest_is_removed() throws IOException {
        GuestSite.run(site -> {
            FakeInstance instance = site.guest(VM).instance();
            site.alpha.stop();
            instance.sendToTpm("sealed");
            assertHolds(Duration.ofSeconds(5), instance::awaitsTpm);
            site.alpha.start();
            await(() -> !instance.awaitsTpm());
            site.alpha.powerOff();
            FakeInstance heir = site.awaitBoot(VM, 2).instance();
            assertEquals("sealed", heir.tpm());
            site.alpha.start();
            site.awaitHealthy();

            site.hostOf(VM).stop();
            heir.sendToTpm("unmanaged");
            site.call(GuestCalls.REMOVE, new GuestCalls.Remove(VM, false, GuestSite.WAIT_SECONDS));
            site.hostOf(VM).start();
            await(() -> !heir.awaitsTpm());
        });
    }

    @Test
    void a_clean_status_means_that_a_changed_definition_is_stored() throws IOException {
        GuestSite.run(site -> {
            site.alpha.libvirt().setAvailable(false);
            site.awaitNote(VM, "the commands of its TPM may not wait");
            site.alpha.libvirt().setAvailable(true);
            site.awaitHealthy();

            site.alpha.libvirt().edit(VM, xml -> xml.replace("<acpi/>", "<acpi/><apic/>"));
            assertEquals(List.of(), site.status(VM).notes());
            site.alpha.powerOff();
            assertTrue(site.awaitBoot(VM, 2).instance().definition().xml().contains("<apic/>"));
            site.alpha.start();
        });
    }

    @Test
    void the_status_is_not_clean_while_a_change_of_a_stopped_guest_cannot_be_noticed() throws IOException {
        GuestSite.run(site -> {
            site.stop(VM);
            site.awaitHealthy();
            site.alpha.libvirt().setAvailable(false);
            site.alpha.libvirt().edit(VM, xml -> xml.replace("<acpi/>", "<acpi/><apic/>"));
            assertTrue(site.status(VM).notes().toString().contains("has not yet confirmed"));
            site.alpha.libvirt().setAvailable(true);
        });
    }

    @Test
    void the_status_does_not_wait_for_a_helper_that_refuses_connections() throws IOException {
        GuestSite.runEmpty(site -> {
            site.createVolume("vm1-vda");
            site.alpha
                    .libvirt()
                    .define(Domains.of(VM, Site.SOCKET, List.of("vm1-vda")).xml());
            GuestStatus _ = site.admit(VM);
            site.awaitHealthy();
            site.alpha.libvirt().setAvailable(false);
            site.awaitNote(VM, "has not yet confirmed");
            GuestSite.await(() -> {
                long began = Time.nanos();
                assertTrue(site.ask(ClusterClient::status).needsAttention());
                return Time.since(began).toSeconds() < 1;
            });
            site.alpha.libvirt().setAvailable(true);
        });
    }

    @Test
    void a_repeated_import_returns_when_a_changed_definition_is_stored() throws IOException {
        GuestSite.run(site -> {
            site.alpha.libvirt().edit(VM, xml -> xml.replace("<acpi/>", "<acpi/><apic/>"));
            String xml = site.alpha.libvirt().definition(VM).orElseThrow();
            GuestCalls.ImportCheck check = new GuestCalls.ImportCheck(VM, null, false);
            try (ClusterClient own = site.alpha.client();
                    ClusterClient other = site.bravo.client()) {
                assertRejected("it belongs to alpha", () -> other.call(GuestCalls.IMPORT_CHECK, check));
                var _ = own.call(GuestCalls.ADD, new GuestCalls.Add(VM, null, xml, false, 0));
            }
            site.alpha.powerOff();
            assertTrue(site.awaitBoot(VM, 2).instance().definition().xml().contains("<apic/>"));
            site.alpha.start();
        });
    }

    @Test
    void a_volume_that_an_import_removes_stays_fenced_while_the_instance_has_it() throws IOException {
        GuestSite.run(site -> {
            String xml = site.alpha
                    .libvirt()
                    .definition(VM)
                    .orElseThrow()
                    .replaceFirst("<disk [^>]*><driver [^>]*><source [^>]*name=.vm1-vdb.*?</disk>", "");
            Task<?> adding = Task.run("import", () -> {
                try (ClusterClient client = site.alpha.client()) {
                    var _ = client.call(GuestCalls.ADD, new GuestCalls.Add(VM, null, xml, false, 0));
                }
            });
            while (!adding.join(Duration.ofMillis(1))) {
                assertEquals(Optional.of(VM), site.alpha.catalog().guestOf("vm1-vdb"));
            }
            assertEquals(Optional.of(xml), site.alpha.libvirt().definition(VM));
        });
    }

    @Test
    void a_guest_fails_over_to_a_host_that_cannot_record_its_revision() throws IOException {
        GuestSite.run(site -> {
            site.bravo.libvirt().hasFullDisk = true;
            site.charlie.libvirt().hasFullDisk = true;
            site.alpha.powerOff();
            CountingGuest _ = site.awaitBoot(VM, 2);
            site.alpha.start();
        });
    }

    @Test
    void a_change_that_only_a_lost_host_has_is_kept_and_reported_until_its_file_is_deleted() throws IOException {
        GuestSite.run(site -> {
            FakeLibvirt lost = site.alpha.libvirt();
            lost.edit(VM, xml -> xml.replace("<acpi/>", "<acpi/><apic/>"));
            site.alpha.powerOff();
            CountingGuest _ = site.awaitBoot(VM, 2);
            site.alpha.start();
            site.awaitNote(VM, "it left alpha before a change of its definition was replicated");
            assertHolds(
                    Duration.ofSeconds(30),
                    () -> site.ask(ClusterClient::status).needsAttention());

            assertTrue(lost.deleteKeptDefinition(lost.keptDefinitions().getFirst())
                    .orElseThrow()
                    .contains("<apic/>"));
            site.awaitHealthy();
        });
    }

    @Test
    void a_definition_that_is_only_outdated_is_not_kept() throws IOException {
        GuestSite.run(site -> {
            site.alpha.powerOff();
            CountingGuest _ = site.awaitBoot(VM, 2);
            site.hostOf(VM).libvirt().edit(VM, xml -> xml.replace("<acpi/>", "<acpi/><apic/>"));
            site.alpha.start();
            await(() -> site.alpha.libvirt().definition(VM).isEmpty());
            assertEquals(List.of(), site.alpha.libvirt().keptDefinitions());
        });
    }

    @Test
    void a_firmware_volume_is_not_resized_limited_or_used_as_a_disk() throws IOException {
        GuestSite.run(site -> {
            String original = site.alpha.libvirt().definition(VM).orElseThrow();
            for (String volume : List.of("vm1-nvram", "vm1-tpm")) {
                assertRejected(
                        "must keep its size", () -> site.ask(it -> it.resize(volume, 2 * GuestSite.VOLUME_BYTES)));
                assertRejected(
                        "limit the guest's disks",
                        () -> site.call(VolumeCalls.SET, new VolumeCalls.Settings(volume, null, 100L, null)));
                site.call(VolumeCalls.SET, new VolumeCalls.Settings(volume, 3L, 0L, null));

                site.alpha.libvirt().edit(VM, xml -> xml.replace("vm1-vdb", volume));
                site.awaitNote(VM, "its disk vdb is the volume that holds");
                site.alpha.libvirt().edit(VM, _ -> original);
                site.awaitHealthy();
            }
        });
    }

    @Test
    void saved_memory_is_resumed_on_its_host() throws IOException {
        GuestSite.run(site -> {
            site.write(VM, "saved");
            site.guest(VM).instance().save();
            site.awaitNote(VM, "its memory is saved on alpha");
            site.awaitStatus(VM, GuestStatus::isStopped);

            site.start(VM);
            site.awaitBoot(VM, 1).assertHas("saved");
            assertEquals(site.alpha, site.hostOf(VM));
        });
    }

    @Test
    void an_external_snapshot_is_reported_until_it_is_merged() throws IOException {
        GuestSite.run(site -> {
            String merged = site.alpha.libvirt().definition(VM).orElseThrow();
            change(site, GuestStateTest::addOverlay);
            site.awaitNote(VM, "it is unprotected, and runs only on alpha, because it writes vdb");
            assertRejected("it is unprotected", () -> site.migrate(VM, "bravo"));

            change(site, _ -> merged);
            site.awaitStatus(VM, status -> status.notes().isEmpty());
            site.migrate(VM, "bravo");
        });
    }

    @Test
    void an_unprotected_guest_starts_on_older_data_only_on_request() throws IOException {
        GuestSite.run(site -> {
            site.write(VM, "replicated");
            // The service misses both the snapshot and the crash.
            site.alpha.libvirt().setAvailable(false);
            change(site, GuestStateTest::addOverlay);
            site.guest(VM).instance().crash();
            site.alpha.libvirt().setAvailable(true);
            assertEquals(
                    Set.of("vm1-vda"), site.awaitBoot(VM, 2).instance().disks().keySet());
            assertEquals(site.alpha, site.hostOf(VM));

            site.alpha.powerOff();
            site.awaitNote(VM, "start it on its volumes alone");
            assertHolds(
                    Duration.ofSeconds(60),
                    () -> site.site.hypervisors().instances().isEmpty());
            site.call(GuestCalls.START, new GuestCalls.Start(VM, true, GuestSite.WAIT_SECONDS));
            CountingGuest heir = site.awaitBoot(VM, 3);
            assertEquals(Set.of("vm1-vda", "vm1-vdb"), heir.instance().disks().keySet());
            heir.assertHas("replicated");
            site.alpha.start();
        });
    }

    /// Changes the guest on `alpha`, both now and for its next start.
    private static void change(GuestSite site, UnaryOperator<String> edit) throws IOException {
        site.alpha.libvirt().edit(VM, edit);
        site.guest(VM).instance().editLive(edit);
    }
}
