package dev.lockstep.it.guest;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.NeedsRoot;
import dev.lockstep.block.SoakOnly;
import dev.lockstep.it.Host;
import java.io.IOException;
import java.nio.file.Files;
import java.time.Duration;
import java.util.List;
import org.junit.jupiter.api.Order;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.parallel.Isolated;

/// Further faults of a cluster's guest on real hosts. The package `cluster.simulation.libvirt` tests the
/// same promises in the simulation.
///
/// The guest is a [UefiGuest] first, and from order 100 on a [CounterGuest], which boots faster.
@SoakOnly
@NeedsRoot
@Isolated("under the load of other tests, a host would count as lost")
class ClusterGuestFaultsIT extends ClusterGuestStages {
    private static final String DISK =
            GUIDE.get("<disk").replace("'data'", "'vm1'").replace("vdc", "vda");
    private static final String REPLICA = "/var/lib/lockstep/pool/vm1@*/disk.raw";
    private static final String RUNS_GUEST = "test -e /run/libvirt/qemu/vm1.pid";

    @Test
    @Order(2)
    void the_imported_instance_rides_out_a_long_stop_of_its_service() {
        operations().stopLocalService("running", Duration.ofSeconds(75));
    }

    @Test
    @Order(3)
    void an_unprotected_guest_starts_on_older_data_only_on_request() {
        state().loseUnprotectedGuest();
    }

    @Test
    @Order(4)
    void an_external_snapshot_is_reported_until_it_is_merged() {
        state().reportExternalSnapshot();
    }

    @Test
    @Order(5)
    void firmware_changes_during_a_hosts_shutdown_reach_the_next_host() {
        // This stage restarts the guest, so the later ones have the short delay.
        operations().shortenReconnectDelay();
        state().powerOffHost();
    }

    @Test
    @Order(6)
    void a_stopped_domain_is_imported_with_its_firmware_state() {
        state().importStopped();
    }

    @Test
    @Order(6)
    void the_uefi_variables_survive_a_slow_import_and_a_resume_through_libvirt() {
        state().resumeAfterSlowImport();
    }

    @Test
    @Order(7)
    void the_key_is_replaced_under_a_guest_and_an_offline_host_returns() {
        state().rotateKey();
    }

    @Test
    @Order(8)
    void a_clone_has_the_disks_and_the_firmware_state_of_its_snapshot() {
        new GuestBackupScenarios(all(), uefi).startClone();
    }

    @Test
    @Order(9)
    void the_guest_rides_out_a_long_outage_of_the_switch() {
        operations().switchOutage();
    }

    @Test
    @Order(10)
    void a_restarted_guest_is_paused_during_a_stop_of_its_service_and_is_migrated() {
        operations().stopLocalService("paused (I/O error)", Duration.ofSeconds(8));
        state().migrate();
    }

    @Test
    @Order(100)
    void a_domain_on_a_new_volume_is_added_and_migrated() throws IOException {
        operations().removeGuests();
        Host alpha = hosts.get("alpha");
        alpha.run(GUIDE.get("lockstep volume create"));
        Files.writeString(alpha.file("root/vm1.xml"), CounterGuest.domain(DISK));
        alpha.run(GUIDE.get("virsh define"));
        assertEquals("vm1: running on alpha", alpha.run(GUIDE.get("lockstep guest add")));
        assertRunsOn(alpha, 1);

        assertEquals("vm1: running on bravo", alpha.run(GUIDE.get("lockstep guest migrate")));
        assertRunsOn(hosts.get("bravo"), 1);
        assertTrue(alpha.run(GUIDE.get("lockstep guest list")).matches("(?s).*vm1 +running +bravo +vm1"));
        // The later stages need not wait for the default.
        hosts.get("bravo").run("lockstep guest add vm1 --restart-after 5");
    }

    @Test
    @Order(104)
    void a_partitioned_instance_cannot_write_and_is_not_resumed() {
        Host deposed = guestHost();
        int boots = counters(deposed).boots();
        // Without its helper, the host cannot destroy the instance, which therefore reaches the storage again.
        deposed.run("systemctl stop lockstep-guest.socket");
        deposed.setConnected(false);
        Host heir = awaitRestart(deposed, boots + 1);
        assertEquals("running", deposed.run("virsh domstate vm1"));

        deposed.setConnected(true);
        deposed.eventually("journalctl -u lockstep@cluster | grep 'a write was rejected'");
        deposed.eventually("virsh domstate --reason vm1 | grep 'paused (I/O error)'");
        assertWrites(heir, boots + 1);

        deposed.run("systemctl start lockstep-guest.socket");
        deposed.eventually("! " + RUNS_GUEST);
        awaitHealthy(heir);
        assertRunsOn(heir, boots + 1);
        heir.run(GUIDE.get("lockstep volume verify"));
    }

    @Test
    @Order(105)
    void the_guest_keeps_running_through_a_rolling_reboot() {
        int boots = counters(guestHost()).boots();
        for (Host host : all()) {
            host.run(GUIDE.get("lockstep cluster drain").replace("alpha", host.name()) + "; ! " + RUNS_GUEST);
            host.reboot().run();
            host.run(GUIDE.get("lockstep cluster resume").replace("alpha", host.name()));
            awaitHealthy(host);
        }
        assertRunsOn(guestHost(), boots);
    }

    @Test
    @Order(108)
    void the_guest_starts_after_a_reboot_of_its_host_and_after_a_power_failure() throws Exception {
        Host host = guestHost();
        CounterGuest before = counters(host);
        host.run(GuestStateScenarios.NO_MIGRATION_AT_SHUTDOWN);
        host.reboot().run();
        host.eventually(booted(before.boots() + 1));
        assertEquals(before.shutdowns() + 1, counters(host).shutdowns());
        awaitHealthy(host);

        all().forEach(Host::cutPower);
        concurrently(all(), Host::powerOn);
        host.eventually(booted(before.boots() + 2));
        assertRunsOn(guestHost(), before.boots() + 2);
    }

    @Test
    @Order(111)
    void a_reinstalled_host_replaces_its_etcd_member() {
        Host alpha = hosts.get("alpha");
        Host charlie = hosts.get("charlie");
        charlie.run("""
            systemctl disable --now lockstep@cluster etcd
            rm -r /etc/lockstep/cluster.* /var/lib/lockstep/pool /var/lib/etcd/* /etc/systemd/system/etcd.service.d
            systemctl daemon-reload
            systemctl start etcd""");
        alpha.eventually(GUIDE.get("lockstep cluster remove charlie"));
        charlie.run(joinCommand(alpha.run(GUIDE.get("lockstep cluster invite"))));
        assertEquals("This host runs one of etcd's 3 members.", charlie.run(GUIDE.get("lockstep cluster add-etcd")));
        awaitHealthy(alpha);

        alpha.run("systemctl stop etcd");
        alpha.eventually("lockstep volume create later 1M");
    }

    /// Waits until the guest runs on another host, and returns that host.
    private Host awaitRestart(Host lost, int boots) {
        othersThan(lost).getFirst().eventually(booted(boots));
        Host heir = othersThan(lost).stream()
                .filter(ClusterGuestFaultsIT::runsGuest)
                .findFirst()
                .orElseThrow();
        assertWrites(heir, boots);
        return heir;
    }

    private static void awaitHealthy(Host host) {
        host.run(GUIDE.get("lockstep cluster status --wait"));
    }

    /// Checks that the guest runs on this host and on no other.
    private void assertRunsOn(Host host, int boots) {
        host.eventually(booted(boots));
        assertWrites(host, boots);
        assertEquals(host, guestHost());
    }

    /// Waits until the guest's writes reach a host's replica, and checks its counters.
    private static void assertWrites(Host host, int boots) {
        host.eventually("(( $(od -An -j516 -N4 -td4 %s) > %d ))"
                .formatted(REPLICA, counters(host).writes() + 1));
        CounterGuest now = counters(host);
        assertEquals(0, now.faults(), "failed requests, lost writes or writes of a second instance");
        assertEquals(boots, now.boots(), "boots of the guest");
    }

    private static String booted(int boots) {
        return "(( $(od -An -j512 -N4 -td4 %s) >= %d ))".formatted(REPLICA, boots);
    }

    private static CounterGuest counters(Host host) {
        return CounterGuest.read(host, REPLICA);
    }

    private Host guestHost() {
        List<Host> running =
                all().stream().filter(ClusterGuestFaultsIT::runsGuest).toList();
        assertEquals(1, running.size(), () -> "the guest runs on " + running);
        return running.getFirst();
    }

    private static boolean runsGuest(Host host) {
        return host.attempt(RUNS_GUEST).exit() == 0;
    }

    private List<Host> othersThan(Host host) {
        return all().stream().filter(other -> !other.equals(host)).toList();
    }
}
