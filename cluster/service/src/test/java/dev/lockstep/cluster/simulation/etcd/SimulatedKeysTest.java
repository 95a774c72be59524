package dev.lockstep.cluster.simulation.etcd;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.cluster.ClusterClient;
import dev.lockstep.cluster.advice.Action;
import dev.lockstep.cluster.advice.Advice;
import dev.lockstep.cluster.call.Connection;
import dev.lockstep.cluster.call.Network;
import dev.lockstep.cluster.catalog.CatalogEdit;
import dev.lockstep.cluster.etcd.EtcdMembers;
import dev.lockstep.cluster.host.HostConfig;
import dev.lockstep.cluster.host.LocalHost;
import dev.lockstep.cluster.keys.KeyRotation;
import dev.lockstep.cluster.keys.LocalKeys;
import dev.lockstep.cluster.keys.RotationProgress;
import dev.lockstep.cluster.pool.DirectoryPool;
import dev.lockstep.cluster.pool.Storage;
import dev.lockstep.cluster.procedure.RotationProcedure;
import dev.lockstep.cluster.report.Problem;
import dev.lockstep.cluster.simulation.Simulator;
import dev.lockstep.cluster.simulation.Topology;
import dev.lockstep.colo.node.Nodes;
import dev.lockstep.nbd.Address;
import dev.lockstep.nbd.client.RemoteOptions;
import dev.lockstep.qmp.BuildVersion;
import dev.lockstep.qmp.QmpServer;
import dev.lockstep.runtime.Time;
import java.io.IOException;
import java.lang.reflect.Proxy;
import java.nio.file.Path;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.TreeMap;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;

/// Rotates the key of hosts that run nothing but their catalog and their keys.
class SimulatedKeysTest {
    private static final List<String> NAMES = List.of("a", "b", "c");
    private static final Duration SETTLE = Duration.ofMinutes(1);

    /// A host without volumes needs only the monitor of its nodes.
    private static Nodes nodesWith(QmpServer monitor) {
        return (Nodes)
                Proxy.newProxyInstance(Nodes.class.getClassLoader(), new Class<?>[] {Nodes.class}, (_, method, _) -> {
                    assertEquals("monitor", method.getName());
                    return monitor;
                });
    }

    @TempDir
    Path directory;

    private final Topology topology = new Topology();
    private final Map<String, Host> hosts = new TreeMap<>();

    private final class Host implements Network {
        final SimulatedKeys keys;
        final LocalHost host;
        final LocalKeys local;
        final EtcdMembers members;
        final Connection monitor;

        Host(String name, SimulatedEtcd etcd, SimulatedKeys keys) throws IOException, InterruptedException {
            this.keys = keys;
            HostConfig config = keys.config(
                    name,
                    directory.resolve("pool-" + name),
                    0,
                    new Address.Tcp(name, 1),
                    Duration.ofSeconds(3),
                    SETTLE);
            DirectoryPool pool = new DirectoryPool(config.pool(), name);
            pool.initialize();
            QmpServer server = new QmpServer(BuildVersion.qmpVersion(), Time::now);
            monitor = Connection.to(server);
            host = new LocalHost(
                    config,
                    Storage.of(name, directory.resolve(name + ".drives")),
                    etcd.client(name),
                    nodesWith(server),
                    this,
                    _ -> new CatalogEdit());
            members = new EtcdMembers(host);
            local = new LocalKeys(host);
            local.commands().forEach(it -> it.register(server));
            new KeyRotation(host, local).commands().forEach(it -> it.register(server));
            host.confirmation().command().register(server);
            host.start(SETTLE);
            local.start();
        }

        @Override
        public Connection connect(Address address, Duration timeout) throws IOException {
            String server = ((Address.Tcp) address).host();
            if (!hosts.containsKey(server) || !topology.connects(host.name(), server)) {
                throw new IOException("no route to " + server);
            }
            if (!keys.accepts(server, host.name())) {
                throw SimulatedKeys.rejection(address);
            }
            return host(server).monitor;
        }

        @Override
        public BlockDevice open(RemoteOptions export) {
            throw new AssertionError(export);
        }

        @Override
        public boolean isFailing(Address address) {
            return false;
        }

        List<Problem> problems() {
            return local.problems(host.store().view());
        }
    }

    private Host host(String name) {
        return Objects.requireNonNull(hosts.get(name));
    }

    @ParameterizedTest
    @ValueSource(booleans = {false, true})
    void a_host_that_has_missed_a_rotation_returns_by_joining(boolean runsEtcd) {
        Simulator.run(1, _ -> {}, () -> {
            SimulatedEtcd etcd = new SimulatedEtcd(topology, runsEtcd ? NAMES : List.of(SimulatedEtcd.EXTERNAL));
            SimulatedKeys keys = new SimulatedKeys(etcd, directory, NAMES);
            for (String name : NAMES) {
                hosts.put(name, new Host(name, etcd, keys));
            }
            Time.sleep(SETTLE);
            Host first = host("a");
            topology.setOn("c", false);
            Time.sleep(SETTLE);

            ClusterClient client = new ClusterClient(first.monitor);
            long began = Time.nanos();
            RotationProgress result = RotationProcedure.rotate(
                    client, () -> client, it -> assertTrue(Time.since(began).toMinutes() < 10, it));
            assertEquals(List.of("c"), result.leftOut());
            assertTrue(keys.accepts("a", "b"));
            assertFalse(keys.accepts("a", "c"));

            topology.setOn("c", true);
            Time.sleep(SETTLE);
            Advice rejoin = Advice.to(Action.REJOIN_HOST).onHost("c");
            assertEquals(
                    List.of(new Problem.Choice(List.of(rejoin))),
                    first.problems().getFirst().advice());
            assertEquals(
                    List.of(rejoin),
                    Objects.requireNonNull(host("c").local.explain(null)).advice());

            keys.join("c", "a", first.monitor);
            Time.sleep(SETTLE);
            assertNull(host("c").local.explain(null));
            assertEquals(List.of(), first.problems());
            assertEquals(
                    List.of(),
                    first.members
                            .examine()
                            .await(first.host.newestView())
                            .health()
                            .warnings());
        });
    }
}
