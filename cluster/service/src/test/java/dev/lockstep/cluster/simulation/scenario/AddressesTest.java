package dev.lockstep.cluster.simulation.scenario;

import static dev.lockstep.cluster.simulation.scenario.VolumeSite.assertRejected;
import static dev.lockstep.cluster.simulation.scenario.VolumeSite.assertWritten;
import static dev.lockstep.cluster.simulation.scenario.VolumeSite.await;
import static dev.lockstep.cluster.simulation.scenario.VolumeSite.write;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.Seeds;
import dev.lockstep.block.Slow;
import dev.lockstep.cluster.access.KeyRecord;
import dev.lockstep.cluster.claim.ClaimedDisk;
import dev.lockstep.cluster.procedure.RotationProcedure;
import dev.lockstep.cluster.setup.AddressChange;
import dev.lockstep.cluster.simulation.SimulatedHost;
import dev.lockstep.cluster.simulation.Site;
import dev.lockstep.cluster.simulation.Topology;
import dev.lockstep.nbd.Address;
import dev.lockstep.runtime.Task;
import java.io.IOException;
import java.util.List;
import java.util.Optional;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.function.BooleanSupplier;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;
import org.junit.jupiter.params.provider.ValueSource;

/// `cluster set-address`.
class AddressesTest {
    private static void run(int hosts, boolean runsEtcd, VolumeSite.Scenario scenario) throws IOException {
        Site.run(Seeds.get(), hosts, runsEtcd, site -> scenario.run(new VolumeSite(site)));
    }

    private static void change(VolumeSite cluster, String ip) throws IOException, InterruptedException {
        String host = Topology.machineAt(ip);
        cluster.site().host(host).addresses().change(ip + ":10900", false);
        awaitHealthy(cluster);
        assertEquals(
                List.of(ip + ":10901"),
                cluster.on(host).status().hosts().stream()
                        .filter(it -> it.name().equals(host))
                        .map(it -> it.monitor())
                        .toList());
        assertEquals(List.of(), cluster.site().keys().addresses(host).former());
    }

    private static void awaitHealthy(VolumeSite cluster) throws IOException, InterruptedException {
        for (SimulatedHost host : cluster.site().hosts()) {
            var _ = await(() -> host.client().status().attention(), List::isEmpty);
        }
    }

    @Slow
    @ParameterizedTest
    @CsvSource({"4,true,3", "3,true,1", "3,false,2", "2,true,2", "1,true,1", "1,false,1"})
    void all_hosts_are_renumbered_in_turn_and_restarted(int hosts, boolean runsEtcd, int replicas) throws IOException {
        run(hosts, runsEtcd, cluster -> {
            var _ = cluster.create(replicas);
            List<SimulatedHost> all = cluster.site().hosts();
            for (SimulatedHost host : all.reversed()) {
                change(cluster, host.name() + ".2");
            }
            all.forEach(SimulatedHost::powerOff);
            cluster.start(all.stream().map(SimulatedHost::name).toArray(String[]::new));
            awaitHealthy(cluster);
            cluster.on("alpha")
                    .etcdMembers()
                    .forEach(it -> assertEquals(Topology.machineAt(it.host()) + ".2", it.host()));
            try (BlockDevice disk = cluster.open(all.getLast().name())) {
                write(disk, 2);
                assertWritten(disk, 1, 2);
            }
        });
    }

    /// The steps are those of the command, and each write to etcd of the host's service.
    @Slow
    @ParameterizedTest
    @CsvSource({"bravo.2", "bravo", "bravo.3"})
    void an_interrupted_change_is_completed_reversed_or_replaced(String next) throws IOException {
        run(3, true, cluster -> {
            var _ = cluster.create(3);
            SimulatedHost bravo = cluster.site().host("bravo");
            AtomicInteger left = new AtomicInteger();
            for (int steps = 1; left.get() <= 0; steps++) {
                left.set(steps);
                cluster.site().setInterceptor((host, point, _) -> {
                    if (host.equals(bravo)
                            && (point == Site.Point.WRITE || point == Site.Point.WRITTEN)
                            && left.decrementAndGet() == 0) {
                        bravo.kill();
                    }
                });
                try {
                    bravo.addresses().change("bravo.2:10900", false, () -> {
                        if (left.decrementAndGet() == 0) {
                            throw new IOException("interrupted");
                        }
                    });
                } catch (IOException e) {
                    if (left.get() > 0) {
                        throw e;
                    }
                }
                cluster.site().setInterceptor((_, _, _) -> {});
                change(cluster, next);
                assertEquals(next, cluster.on("alpha").etcdMembers().get(1).host());
                change(cluster, "bravo");
            }
            try (BlockDevice disk = cluster.open("bravo")) {
                assertWritten(disk, 1);
            }
        });
    }

    @Test
    void a_change_is_checked_first_and_advised_for_an_edited_address() throws IOException {
        run(3, true, cluster -> {
            var _ = cluster.create(3);
            SimulatedHost bravo = cluster.site().host("bravo");
            BooleanSupplier untouched = bravo.sameProcess();
            assertRejected("does not have that address", () -> bravo.addresses().change("alpha:10900", true));
            cluster.site().topology().setCut("bravo", "charlie", true);
            assertRejected(
                    "charlie cannot connect to bravo.2:",
                    () -> bravo.addresses().change("bravo.2:10900", true));
            cluster.site().topology().repairLinks();
            cluster.site().host("charlie").powerOff();
            for (String risk :
                    List.of("charlie does not respond", "etcd has no majority without", "vm1 cannot serve without")) {
                assertRejected(risk, () -> change(cluster, "bravo.2"));
            }
            assertTrue(untouched.getAsBoolean());

            bravo.kill();
            cluster.site()
                    .keys()
                    .setAddresses(
                            "bravo",
                            new AddressChange.Settings(new Address.Tcp("bravo.2", 10900), List.of(), null, null));
            cluster.start("charlie", "bravo");
            cluster.awaitAttention("bravo", "run `lockstep cluster set-address bravo.2:10900`");
            change(cluster, "bravo.2");
        });
    }

    /// The fourth host has no member of etcd.
    @Slow
    @ParameterizedTest
    @ValueSource(booleans = {false, true})
    void no_host_leaves_its_address_without_a_majority_of_etcd(boolean servicesRun) throws IOException {
        run(4, true, cluster -> {
            var _ = cluster.create(3);
            List<SimulatedHost> all = cluster.site().hosts();
            for (SimulatedHost host : all) {
                all.stream()
                        .filter(it -> !it.equals(host))
                        .forEach(it -> cluster.site().topology().setCut(host.name(), it.name(), true));
                if (!servicesRun) {
                    host.kill();
                }
            }
            for (SimulatedHost host : all) {
                for (boolean force : List.of(false, true)) {
                    String message = assertThrows(
                                    IOException.class, () -> host.addresses().change(host.name() + ".2:10900", force))
                            .toString();
                    assertTrue(message.contains("add the old ones again") && !message.contains("--force"), message);
                }
            }

            cluster.site().topology().repairLinks();
            all.forEach(SimulatedHost::powerOff);
            cluster.start(all.stream().map(SimulatedHost::name).toArray(String[]::new));
            awaitHealthy(cluster);
            for (SimulatedHost host : all) {
                change(cluster, host.name() + ".2");
            }
            try (BlockDevice disk = cluster.open("delta")) {
                assertWritten(disk, 1);
            }
        });
    }

    @Slow
    @ParameterizedTest
    @ValueSource(ints = {1, 2, 3})
    void with_an_existing_etcd_all_hosts_are_renumbered_by_force_while_none_runs(int replicas) throws IOException {
        run(3, false, cluster -> {
            var _ = cluster.create(replicas);
            List<SimulatedHost> all = cluster.site().hosts();
            all.forEach(SimulatedHost::kill);
            assertRejected("with --force on each host", () -> change(cluster, "alpha.2"));
            var _ = Task.map(all, host -> {
                host.addresses().change(host.name() + ".2:10900", true);
                return host;
            });
            awaitHealthy(cluster);
            try (BlockDevice disk = cluster.open("charlie")) {
                write(disk, 2);
                assertWritten(disk, 1, 2);
            }
        });
    }

    @Slow
    @ParameterizedTest
    @ValueSource(booleans = {false, true})
    void a_host_finds_etcd_although_it_has_saved_none_of_its_addresses(boolean losesPool) throws IOException {
        run(4, true, cluster -> {
            SimulatedHost delta = cluster.site().host("delta");
            delta.powerOff();
            for (String host : List.of("alpha", "bravo", "charlie")) {
                cluster.site().host(host).addresses().change(host + ".2:10900", true);
            }
            cluster.site().host("alpha").powerOff();
            if (losesPool) {
                delta.replaceDisk();
            }
            cluster.start("delta");
            var _ = await(cluster.on("delta")::status, it -> it.fault() == null);
            cluster.start("alpha");
            awaitHealthy(cluster);
        });
    }

    @Slow
    @Test
    void a_host_without_its_first_drive_is_renumbered() throws IOException {
        run(3, true, cluster -> {
            SimulatedHost bravo = cluster.site().host("bravo");
            var _ = cluster.on("bravo").addDrive(null, bravo.plugDrive().path().toString(), "", false);
            var _ = cluster.create(3);
            bravo.bootWithout(bravo.drives().getFirst());
            cluster.start("bravo");
            for (SimulatedHost host : cluster.site().hosts()) {
                host.addresses().change(host.name() + ".2:10900", true);
            }
            try (BlockDevice disk = cluster.open("bravo")) {
                assertWritten(disk, 1);
            }
        });
    }

    @Slow
    @Test
    void a_mount_and_a_rotation_prevent_a_change() throws IOException {
        run(3, true, cluster -> {
            var _ = cluster.create(3);
            SimulatedHost bravo = cluster.site().host("bravo");
            ClaimedDisk disk = bravo.mounts().map(VolumeSite.VOLUME, false);
            assertRejected("the mount of vm1 would wait", () -> change(cluster, "bravo.2"));
            bravo.addresses().change("bravo.2:10900", true);
            write(disk, 2);

            Task<?> rotation =
                    Task.start("rotation", () -> RotationProcedure.rotate(bravo.client(), bravo::client, _ -> {}));
            var _ = await(() -> KeyRecord.of(bravo.catalog()), Optional::isPresent);
            assertRejected("the key is being replaced", () -> bravo.addresses().change("bravo:10900", true));
            var _ = rotation.await();
        });
    }
}
