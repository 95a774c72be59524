package dev.lockstep.it;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertNotEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.NeedsRoot;
import dev.lockstep.block.SoakOnly;
import dev.lockstep.qmp.Json;
import java.io.IOException;
import java.nio.file.Files;
import java.util.List;
import org.junit.jupiter.api.Order;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.parallel.Isolated;

/// Carries out `docs/cluster.md` and `docs/guests.md` on three [Hosts] under systemd and libvirt.
///
/// The guest is a [UefiGuest] first, and from order 100 on a [CounterGuest], which boots faster.
@NeedsRoot
@Isolated("under the load of other tests, a host would count as lost")
class ClusterSystemIT extends ClusterGuestStages {
    private static final String DISK =
            GUIDE.get("<disk").replace("'data'", "'vm1'").replace("vdc", "vda");
    private static final String REPLICA = "/var/lib/lockstep/pool/vm1@*/disk.raw";
    private static final String RUNS_GUEST = "test -e /run/libvirt/qemu/vm1.pid";

    @Test
    @Order(2)
    void a_failover_keeps_changes_of_the_definition_and_the_firmware_state() throws IOException {
        state().failOverAfterChanges();
    }

    @Test
    @Order(4)
    void an_external_snapshot_is_reported_until_it_is_merged() {
        state().reportExternalSnapshot();
    }

    @Test
    @Order(30)
    void a_quiesced_snapshot_restores_the_disks_the_firmware_state_and_the_definition() {
        new GuestSnapshotScenarios(all(), uefi).revert();
    }

    @Test
    @Order(50)
    void guests_keep_apart_and_stop_and_start_in_order() throws IOException {
        operations().shortenReconnectDelay();
        operations().addRival();
        operations().shutDownAndStart();
    }

    @Test
    @Order(51)
    void the_guest_sees_a_resize_and_rides_out_a_stop_of_its_service() {
        operations().resize();
        operations().suspendAndResume();
        operations().stopLocalService();
    }

    @Test
    @Order(52)
    void a_poweroff_of_all_hosts_loses_no_write() {
        operations().powerOffAllHosts();
        operations().assertStartedInOrder();
    }

    @Test
    @SoakOnly
    @Order(54)
    void a_failover_avoids_the_host_of_a_rival() {
        operations().failOverBesideRival();
    }

    @Test
    @Order(60)
    void a_clone_has_the_disks_and_the_firmware_state_of_its_snapshot() {
        new GuestBackupScenarios(all(), uefi).startClone();
    }

    @Test
    @Order(61)
    void the_guest_is_backed_up_on_a_schedule() {
        new GuestBackupScenarios(all(), uefi).schedule();
    }

    @Test
    @SoakOnly
    @Order(62)
    void the_schedule_continues_after_a_failover() {
        new GuestBackupScenarios(all(), uefi).failOver();
    }

    @Test
    @Order(63)
    void a_backup_brings_the_guest_back_on_a_new_cluster() {
        GuestBackupScenarios backups = new GuestBackupScenarios(all(), uefi);
        backups.backUp();
        backups.restoreOnNewCluster();
    }

    @Test
    @SoakOnly
    @Order(64)
    void a_forced_restore_replaces_the_guest() {
        new GuestBackupScenarios(all(), uefi).restoreOverGuest();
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
    @Order(102)
    void the_guest_is_restarted_after_a_crash_and_stays_off_after_a_shutdown() {
        Host host = guestHost();
        int boots = counters(host).boots();
        host.run("kill -KILL $(cat /run/libvirt/qemu/vm1.pid)");
        assertRunsOn(host, boots + 1);

        host.run("kill -TERM $(cat /run/libvirt/qemu/vm1.pid)");
        assertRunsOn(host, boots + 2);
        host.eventually("lockstep guest list | grep 'restarted because QEMU was terminated by a signal'");
        host.eventually("lockstep cluster events --guest vm1 | grep 'because QEMU was terminated by a signal'");

        host.run(GUIDE.get("virsh shutdown") + " vm1");
        host.eventually("lockstep guest list --json | grep '\"state\" *: *\"stopped\"'");
        host.run("! " + RUNS_GUEST);
        othersThan(host).getFirst().run(GUIDE.get("lockstep guest start"));
        assertRunsOn(host, boots + 3);
    }

    @Test
    @Order(103)
    void a_dead_hosts_guest_is_restarted_and_its_replica_is_rebuilt() throws IOException {
        Host dead = guestHost();
        Host survivor = othersThan(dead).getFirst();
        int boots = counters(dead).boots();
        List<String> members = Json.parse(
                        dead.run("lockstep volume create data 1M --replicas 2 --from guest.qcow2 --json"))
                .path("members")
                .findValuesAsText("host");
        if (!members.contains(dead.name())) {
            dead.run("lockstep volume move data %s %s".formatted(members.getFirst(), dead.name()));
        }
        dead.run(GUIDE.get("lockstep cluster set --replace-after").replace("1800", "5"));

        dead.cutPower();
        Host heir = awaitRestart(dead, boots + 1);
        othersThan(dead).forEach(host -> host.eventually("cmp /share/guest.raw " + REPLICA.replace("vm1", "data")));
        survivor.eventually("lockstep volume status data --json | grep '\"health\" *: *\"healthy\"'");

        survivor.run(GUIDE.get("lockstep cluster set --replace-after"));
        dead.powerOn();
        awaitHealthy(survivor);
        assertRunsOn(heir, boots + 1);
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
    @SoakOnly
    @Order(106)
    void an_incomplete_shutdown_of_the_cluster_is_reported_and_cancelled() {
        Host host = guestHost();
        CounterGuest before = counters(host);
        host.run("systemctl stop lockstep-guest.socket");
        Peer.Result late = host.attempt("lockstep cluster shutdown --timeout 0");
        assertEquals(1, late.exit());
        assertTrue(late.errors().contains("vm1 is still running"), late.errors());
        GuestRejections.assertRejected(host, "start vm1", "the cluster is shutting down");
        host.run("systemctl start lockstep-guest.socket");
        host.eventually("lockstep guest list | grep -E '^vm1 +stopped'");
        host.run("lockstep cluster shutdown --cancel");
        assertRunsOn(host, before.boots() + 1);
        assertEquals(before.shutdowns() + 1, counters(host).shutdowns());
    }

    @Test
    @SoakOnly
    @Order(107)
    void the_guest_is_restarted_if_writes_were_discarded_while_its_service_was_stopped() {
        Host host = guestHost();
        Host outdated = othersThan(host).getFirst();
        int boots = counters(host).boots();
        outdated.run("systemctl stop lockstep@cluster");
        assertWrites(host, boots);
        List<Host> current = List.of(host, othersThan(host).getLast());
        current.forEach(each -> each.run("systemctl stop lockstep@cluster"));
        outdated.run("systemctl start lockstep@cluster");
        outdated.eventually("lockstep volume recover vm1 --force --from " + outdated.name());
        current.forEach(each -> each.run("systemctl start lockstep@cluster"));
        host.eventually("lockstep guest list | grep 'restarted because a volume had lost some of its writes'");
        awaitHealthy(host);
        assertRunsOn(guestHost(), boots + 1);
    }

    @Test
    @Order(108)
    void the_guest_starts_after_a_reboot_of_its_host_and_after_a_power_failure() throws Exception {
        Host host = guestHost();
        CounterGuest before = counters(host);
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
    @Order(109)
    void bad_requests_are_rejected() throws IOException {
        GuestRejections.assertAll(guestHost(), DISK);
    }

    @Test
    @Order(110)
    void a_removed_guest_releases_its_volume() {
        Host host = guestHost();
        Host other = othersThan(host).getFirst();
        String write = "lockstep io -f raw -c 'write 64k 4k' '%s'".formatted(GUIDE.get("nbd+unix"));
        assertEquals("vm1: stopped", other.run(GUIDE.get("lockstep guest stop")));
        other.run("{ %s 2>&1 || :; } | grep -i 'not permitted\\|fenced'".formatted(write));
        assertNotEquals(0, other.attempt(GUIDE.get("lockstep volume delete")).exit());
        assertEquals("vm1: removed", other.run(GUIDE.get("lockstep guest remove")));
        other.run(write);
    }

    @Test
    @SoakOnly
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

    static String joinCommand(String output) {
        return output.lines()
                .filter(line -> line.strip().startsWith("lockstep cluster join "))
                .findFirst()
                .orElseThrow();
    }

    /// Waits until the guest runs on another host, and returns that host.
    private Host awaitRestart(Host lost, int boots) {
        othersThan(lost).getFirst().eventually(booted(boots));
        Host heir = othersThan(lost).stream()
                .filter(ClusterSystemIT::runsGuest)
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
        List<Host> running = all().stream().filter(ClusterSystemIT::runsGuest).toList();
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
