package dev.lockstep.it.guest;

import dev.lockstep.block.NeedsRoot;
import java.io.IOException;
import java.time.Duration;
import org.junit.jupiter.api.Nested;
import org.junit.jupiter.api.Order;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.parallel.Isolated;

/// Carries out the guides to clusters and guests on three [Hosts] under systemd and libvirt.
///
/// It has only what needs a real libvirt, QEMU and systemd. The other scenarios of guests run in the simulation, whose
/// fake libvirt passes the same [Contract].
@NeedsRoot
@Isolated("boots an emulated guest")
class ClusterSystemIT extends ClusterGuestStages {
    /// Until the failover, the guest is the instance that was imported while it ran.
    @Test
    @Order(2)
    void the_guest_sees_a_resize_and_rides_out_a_stop_of_its_service() {
        operations().assertImportedSettings();
        operations().resize();
        operations().stopLocalService("running", Duration.ofSeconds(8));
    }

    @Test
    @Order(3)
    void the_firmware_state_follows_a_migration() {
        state().migrate();
        operations().assertImportedSettings();
    }

    @Test
    @Order(4)
    void a_failover_keeps_changes_of_the_definition_and_the_firmware_state() throws IOException {
        state().failOverAfterChanges();
    }

    @Test
    @Order(5)
    void a_reboot_of_its_host_migrates_the_guest() {
        state().rebootHost();
    }

    @Test
    @Order(6)
    void a_quiesced_snapshot_restores_the_disks_the_firmware_state_and_the_definition() {
        new GuestSnapshotScenarios(all(), uefi).revert();
    }

    @Test
    @Order(7)
    void a_poweroff_of_all_hosts_loses_no_write() {
        operations().powerOffAllHosts();
    }

    @Test
    @Order(8)
    void a_backup_brings_the_guest_back_on_a_new_cluster() {
        GuestBackupScenarios backups = new GuestBackupScenarios(all(), uefi);
        backups.schedule();
        backups.backUp();
        backups.restoreOnNewCluster();
    }

    @Test
    @Order(9)
    void a_stopped_domain_is_imported_for_vhost_user() throws IOException {
        state().importStoppedCounter();
    }

    @Nested
    class Contract extends RealLibvirtContract {
        Contract() {
            super(hosts.get("alpha"), hosts.get("bravo"));
        }
    }
}
