package dev.lockstep.cluster.simulation.libvirt;

import static dev.lockstep.cluster.simulation.libvirt.GuestSite.VM;
import static dev.lockstep.cluster.simulation.libvirt.GuestSite.assertRejected;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.Slow;
import dev.lockstep.cluster.ClusterClient;
import dev.lockstep.cluster.guest.GuestCalls;
import dev.lockstep.cluster.guest.GuestHandover;
import dev.lockstep.cluster.simulation.SimulatedHost;
import dev.lockstep.cluster.simulation.Site;
import dev.lockstep.runtime.Time;
import java.io.IOException;
import java.time.Duration;
import java.util.List;
import org.junit.jupiter.api.Test;

/// Guests that only some hosts can or may run.
@Slow
class GuestPlacementTest {
    private static final String ALONE = "no other host can start it";
    private static final String SLOT = "0000:03:00.1";
    private static final String CARD =
            "<hostdev type='pci'><source><address domain='0x0000' bus='0x03' slot='0x00' function='0x1'/></source></hostdev>";

    /// Longer than a failover to the host of last resort.
    private static final Duration FAILOVER_TIME = Duration.ofMinutes(1);

    private static Domains domain(GuestSite site) throws IOException, InterruptedException {
        site.createVolume(VM);
        return Domains.of(VM, Site.SOCKET, List.of(VM));
    }

    private static void add(GuestSite site, String xml) throws IOException, InterruptedException {
        site.alpha.libvirt().define(xml);
        assertTrue(site.admit(VM).isRunning());
    }

    private static void setHosts(GuestSite site, String... hosts) throws IOException, InterruptedException {
        site.call(GuestCalls.SET, new GuestCalls.Change(VM, null, null, null, List.of(hosts)));
    }

    private static void awaitOn(GuestSite site, SimulatedHost host, int boots) throws InterruptedException {
        site.awaitStatus(VM, it -> it.isRunning() && it.host().equals(host.name()));
        assertEquals(boots, site.site.hypervisors().boots(VM));
    }

    private static void awaitWarning(GuestSite site, String text) throws InterruptedException {
        GuestSite.await(
                () -> site.ask(ClusterClient::status).attention().toString().contains(text));
    }

    @Test
    void a_guest_leaves_a_witness_and_never_fails_over_to_it() throws IOException {
        GuestSite.runEmpty(site -> {
            site.site.setWitness("alpha", true);
            site.awaitHealthy();
            var _ = site.ask(client -> client.create(VM, GuestSite.VOLUME_BYTES, 0));
            site.alpha.libvirt().define(Domains.of(VM, Site.SOCKET, List.of(VM)).xml());
            var _ = site.admit(VM);
            site.awaitStatus(VM, it -> it.isRunning() && !it.host().equals("alpha"));
            assertRejected("alpha is a witness", () -> site.migrate(VM, "alpha"));
            assertRejected("alpha is a witness", () -> setHosts(site, "alpha", "bravo"));

            for (int boots = 2; boots <= 3; boots++) {
                site.awaitHealthy();
                SimulatedHost lost = site.hostOf(VM);
                lost.powerOff();
                awaitOn(site, lost.equals(site.bravo) ? site.charlie : site.bravo, boots);
                lost.start();
            }
        });
    }

    @Test
    void a_guest_continues_when_the_link_between_two_storage_hosts_is_cut() throws IOException {
        GuestSite.runEmpty(site -> {
            site.site.setWitness("charlie", true);
            site.charlie.libvirt().setAvailable(false);
            site.awaitHealthy();
            List<String> disks = List.of("vda", "vdb", "vdc", "vdd");
            for (String disk : disks) {
                var _ = site.ask(client -> client.create(disk, GuestSite.VOLUME_BYTES, 0));
            }
            add(site, Domains.of(VM, Site.SOCKET, disks).xml());
            Time.sleep(FAILOVER_TIME);
            site.site.topology().setCut("alpha", "bravo", true);
            Time.sleep(FAILOVER_TIME);
            var _ = site.awaitBoot(VM, 1);
            site.site.topology().repairLinks();
        });
    }

    @Test
    void obstacles_need_attention_until_one_host_is_prepared() throws IOException {
        GuestSite.runEmpty(site -> {
            site.alpha.libvirt().setHugePages(64 << 20);
            for (SimulatedHost host : List.of(site.bravo, site.charlie)) {
                host.libvirt().setMachineTypes("q35");
                host.libvirt().setLacking("address 10.0.0.11", true);
                host.libvirt().setLacking("CPUs 6-7", true);
            }
            add(
                    site,
                    domain(site)
                            .withDevice("<graphics type='vnc' listen='10.0.0.11'/>")
                            .xml()
                            .replace(
                                    "<os>",
                                    "<memoryBacking><hugepages/></memoryBacking><vcpu cpuset='6-7'>1</vcpu><os>"));
            awaitWarning(site, ALONE);
            awaitWarning(site, "lacks the address 10.0.0.11 and the CPUs 6-7 and 64 MiB of free huge pages");

            FakeLibvirt prepared = site.charlie.libvirt();
            prepared.setLacking("address 10.0.0.11", false);
            prepared.setLacking("CPUs 6-7", false);
            prepared.setHugePages(64 << 20);
            prepared.setMemory(1 << 20);
            awaitWarning(site, "charlie cannot start it, because its libvirt reports");
            assertRejected("machine type 'pc'", () -> site.migrate(VM, "charlie"));
            prepared.setMachineTypes("pc");
            site.awaitHealthy();
            site.awaitNote(VM, "bravo cannot start it");

            site.alpha.powerOff();
            awaitOn(site, site.charlie, 2);
            site.alpha.start();
        });
    }

    @Test
    void an_unchecked_part_binds_the_guest_until_its_hosts_are_named() throws IOException {
        GuestSite.runEmpty(site -> {
            add(site, domain(site).withDevice("<audio id='1' type='alsa'/>").xml());
            awaitWarning(site, ALONE + "; hosts cannot check its <audio type='alsa'>");
            assertRejected("cannot check", () -> site.migrate(VM, "bravo"));

            site.alpha.powerOff();
            Time.sleep(FAILOVER_TIME);
            assertEquals(1, site.site.hypervisors().boots(VM));
            setHosts(site, "alpha", "charlie");
            awaitOn(site, site.charlie, 2);
            site.alpha.start();
        });
    }

    @Test
    void a_rejection_that_the_running_host_shares_is_reported_but_prevents_no_attempt() throws IOException {
        GuestSite.runEmpty(site -> {
            add(site, domain(site).xml());
            site.site.hosts().forEach(it -> it.libvirt().setMachineTypes("q35"));
            for (SimulatedHost host : site.site.hosts()) {
                awaitWarning(site, host.name() + " cannot start it");
            }
            site.alpha.powerOff();
            site.awaitNote(VM, "cannot start on ");
            site.site.hosts().forEach(it -> it.libvirt().setMachineTypes("pc"));
            site.alpha.start();
        });
    }

    @Test
    void a_guest_stays_within_its_hosts() throws IOException {
        GuestSite.runEmpty(site -> {
            add(site, domain(site).xml());
            assertRejected("there is no host", () -> setHosts(site, "alpha", "zulu"));
            setHosts(site, "bravo");
            awaitOn(site, site.bravo, 1);
            site.awaitHealthy();
            site.awaitNote(VM, ALONE);
            assertRejected("may run only on bravo", () -> site.migrate(VM, "alpha"));

            site.stop(VM);
            setHosts(site, "alpha");
            site.start(VM);
            awaitOn(site, site.alpha, 2);

            site.alpha.powerOff();
            Time.sleep(FAILOVER_TIME);
            assertTrue(site.status(VM).isLost());
            setHosts(site, "alpha", "charlie");
            awaitOn(site, site.charlie, 3);
            site.alpha.start();
            setHosts(site);
            site.migrate(VM, "bravo");
        });
    }

    @Test
    void a_guest_takes_only_a_permitted_pci_device_of_the_same_model() throws IOException {
        GuestSite.runEmpty(site -> {
            site.site.hosts().forEach(it -> it.libvirt().setPciModel(SLOT, "8086:1521"));
            add(site, domain(site).withDevice(CARD).xml());
            awaitWarning(site, ALONE + "; it uses the PCI device 0000:03:00.1 of alpha");

            // A restore assigns the guest to the host that runs it.
            site.stop(VM);
            site.call(GuestHandover.TAKE, new GuestHandover.Request(VM));
            site.start(VM);
            awaitOn(site, site.alpha, 2);

            site.bravo.libvirt().setPciModel(SLOT, "144d:a808");
            site.alpha.powerOff();
            Time.sleep(FAILOVER_TIME);
            assertTrue(site.status(VM).isLost());
            setHosts(site, "alpha", "bravo");
            awaitWarning(site, "of the model 8086:1521 (the device at that address is 144d:a808)");
            setHosts(site, "charlie");
            awaitOn(site, site.charlie, 3);
            site.alpha.start();

            site.charlie.libvirt().setPciModel(SLOT, "15b3:1017");
            site.guest(VM).instance().crash();
            site.awaitNote(VM, "accept a new device");
            FakeInstance _ = site.charlie.libvirt().start(VM);
            awaitOn(site, site.charlie, 4);
        });
    }
}
