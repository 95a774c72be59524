package dev.lockstep.cluster.guest.agent;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.cluster.call.Network;
import dev.lockstep.cluster.call.Peers;
import dev.lockstep.cluster.catalog.CatalogEdit;
import dev.lockstep.cluster.catalog.CatalogStore;
import dev.lockstep.cluster.catalog.ClusterSettings;
import dev.lockstep.cluster.catalog.HostRecord;
import dev.lockstep.cluster.catalog.Presence;
import dev.lockstep.cluster.catalog.VolumeRecord;
import dev.lockstep.cluster.guest.GuestCatalog;
import dev.lockstep.cluster.guest.GuestStatus;
import dev.lockstep.cluster.host.HostLease;
import dev.lockstep.cluster.simulation.Simulator;
import dev.lockstep.cluster.simulation.Topology;
import dev.lockstep.cluster.simulation.etcd.SimulatedEtcd;
import dev.lockstep.cluster.simulation.libvirt.Domains;
import dev.lockstep.cluster.simulation.libvirt.FakeInstance;
import dev.lockstep.cluster.simulation.libvirt.Hypervisors;
import dev.lockstep.cluster.volume.VolumeFence;
import dev.lockstep.colo.PairTls;
import dev.lockstep.colo.volume.FailureHold;
import dev.lockstep.nbd.Address;
import dev.lockstep.qmp.Json;
import dev.lockstep.runtime.Deadline;
import dev.lockstep.runtime.Time;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.file.Path;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;
import java.util.Set;
import java.util.TreeMap;
import org.junit.jupiter.api.Test;

/// The services of the hosts `a` and `b` on virtual time, with the guest `vm`. The host `b` is its volume's primary.
class GuestServiceTest {
    private static final Path SOCKET = Path.of("/run/test.sock");
    private static final List<String> HOSTS = List.of("a", "b");
    private static final Duration TIMEOUT = Duration.ofMinutes(1);

    private record Host(CatalogStore store, HostLease lease, GuestService service) {}

    private interface Scenario {
        void run(Hypervisors site) throws IOException, InterruptedException;
    }

    private final Map<String, Host> hosts = new TreeMap<>();
    private Set<String> writers = Set.of();
    private boolean writesLost;
    private boolean refusing;
    private int checks;

    private final class Volumes implements VolumeFence {
        private final boolean primary;

        Volumes(boolean primary) {
            this.primary = primary;
        }

        @Override
        public Optional<Set<String>> writers(String volume) {
            checks += primary ? 1 : 0;
            return primary ? Optional.of(writers) : Optional.empty();
        }

        @Override
        public void setWriters(String volume, Set<String> next) {
            writers = next;
        }

        @Override
        public void requireHistory(String volume, String history) {}

        @Override
        public void setSupervised(String volume, boolean supervised) {
            writesLost &= supervised;
        }

        @Override
        public Optional<FailureHold> failureHold(String volume) {
            return Optional.of(new FailureHold());
        }

        @Override
        public boolean hasLostWrites(String volume) {
            return writesLost;
        }

        @Override
        public Optional<String> history(String volume) {
            return Optional.empty();
        }

        @Override
        public boolean mayLackWrites(String volume, String history) {
            return false;
        }

        @Override
        public boolean serves(String volume, long minBytes) {
            return true;
        }

        @Override
        public void disconnectOutdated(String volume) {}

        @Override
        public int clients(String volume) {
            return 0;
        }
    }

    private static final class Disk implements BlockDevice {
        @Override
        public long size() {
            return 1 << 20;
        }

        @Override
        public void read(long offset, ByteBuffer target) {}

        @Override
        public void write(long offset, ByteBuffer source, Set<WriteFlag> flags) {}

        @Override
        public void close() {}
    }

    private void run(Scenario scenario) {
        Simulator.run(1, _ -> {}, () -> {
            Topology topology = new Topology();
            SimulatedEtcd etcd = new SimulatedEtcd(topology, List.of(SimulatedEtcd.EXTERNAL));
            Hypervisors site = new Hypervisors(topology, (_, _) -> new Disk(), (_, _) -> refusing);
            CatalogEdit records = new CatalogEdit()
                    .put(new ClusterSettings("0123456789abcdef", 600, 2))
                    .put(new VolumeRecord("vm", "01", 1 << 20, 2, HOSTS, Set.of(), null, "m"));
            HOSTS.forEach(it -> records.put(new HostRecord(it, "", it + ":1", it + ":2", 0, HostRecord.Mode.ACTIVE)));
            for (String name : HOSTS) {
                CatalogStore store = new CatalogStore(etcd.client(name), name);
                assertTrue(store.await(_ -> store.isConnected(), TIMEOUT));
                boolean _ = store.create(records);
                HostLease lease = new HostLease(store, name, Duration.ofHours(1));
                lease.renew(new Presence(0, null, Set.of(), 0));
                Peers peers = new Peers(name, store, (_, _, _) -> Json.object(), Network.of(PairTls.NONE));
                GuestService service = new GuestService(
                        new GuestHost(
                                name, new Address.Unix(SOCKET), new Volumes(name.equals("b")), peers, site.on(name)),
                        store);
                service.start();
                hosts.put(name, new Host(store, lease, service));
            }
            host("a")
                    .service()
                    .stored()
                    .add(Domains.of("vm", SOCKET, List.of("vm")).xml(), true, 5);
            awaitRunning(site, "a", 1);
            scenario.run(site);
        });
    }

    private Host host(String name) {
        return Objects.requireNonNull(hosts.get(name));
    }

    private GuestStatus status() {
        return host("b").service().status(host("b").store().view()).getFirst();
    }

    private void awaitRunning(Hypervisors site, String host, int boots) throws InterruptedException {
        Deadline deadline = Deadline.after(TIMEOUT);
        while (site.boots("vm") != boots
                || !writers.equals(Set.of(host))
                || !status().isRunning()
                || !status().host().equals(host)) {
            assertTrue(deadline.pause(Duration.ofMillis(100)), () -> status().toString());
        }
        assertTrue(site.instances().stream().map(FakeInstance::machine).anyMatch(host::equals));
    }

    @Test
    void an_idle_host_checks_rarely_and_still_notices_lost_writes() {
        run(site -> {
            checks = 0;
            Time.sleep(Duration.ofMinutes(1));
            assertTrue(checks < 50, checks + " checks");
            writesLost = true;
            awaitRunning(site, "a", 2);
        });
    }

    @Test
    void a_guest_migrates_without_a_boot() {
        run(site -> {
            new GuestCatalog(host("a").store()).change("vm", (guest, _) -> guest.migrationRequested("b"));
            awaitRunning(site, "b", 1);
        });
    }

    @Test
    void a_guest_outlasts_its_service_until_the_host_loses_power() {
        run(site -> {
            refusing = true;
            host("a").service().close();
            host("a").service().leaveGuestsRunning();
            host("a").lease().revoke();
            Time.sleep(Duration.ofMinutes(1));
            assertEquals(GuestStatus.PauseReason.SERVICE_STOPPED, status().pauseReason());
            assertEquals(1, site.boots("vm"));

            refusing = false;
            site.on("a").powerOff();
            awaitRunning(site, "b", 2);
        });
    }
}
