package dev.lockstep.it.cluster;

import static dev.lockstep.it.cluster.TestCluster.assertWritten;
import static dev.lockstep.it.cluster.TestCluster.members;
import static dev.lockstep.it.cluster.TestCluster.write;
import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.Closer;
import dev.lockstep.block.NeedsRoot;
import dev.lockstep.cluster.ClusterClient;
import dev.lockstep.cluster.pool.DirectoryPool;
import dev.lockstep.cluster.report.VolumeStatus;
import dev.lockstep.colo.PairTls;
import dev.lockstep.it.Lockstep;
import dev.lockstep.it.Namespace;
import dev.lockstep.nbd.Address;
import dev.lockstep.nbd.NbdUri;
import dev.lockstep.nbd.client.RemoteDevice;
import dev.lockstep.nbd.client.RemoteOptions;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.attribute.PosixFilePermissions;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Objects;
import java.util.Set;
import java.util.concurrent.FutureTask;
import java.util.function.Predicate;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.api.extension.RegisterExtension;
import org.junit.jupiter.api.extension.TestExecutionExceptionHandler;
import org.junit.jupiter.api.io.TempDir;

/// Hosts in network namespaces, which all reach etcd but not always each other.
@NeedsRoot
class ClusterLinksIT {
    private static final Duration TIMEOUT = Duration.ofMinutes(2);
    private static final String ETCD = "10.78.0.1:2379";

    private record Host(String name, Namespace network, String address, Lockstep service, ClusterClient client) {}

    @TempDir
    Path directory;

    private final Closer resources = new Closer();
    private final List<Host> hosts = new ArrayList<>();

    @RegisterExtension
    final TestExecutionExceptionHandler attachLogs = (_, failure) -> {
        hosts.forEach(host -> failure.addSuppressed(new AssertionError(host.service.toString())));
        throw failure;
    };

    @AfterEach
    void stop() throws IOException {
        resources.close();
    }

    @Test
    @Timeout(300)
    void the_primary_avoids_a_broken_link_and_an_isolated_host_is_replaced() throws Exception {
        Namespace lan = startEtcd();
        for (String name : List.of("a", "b", "c")) {
            join(lan, name);
        }
        String first =
                hosts.getFirst().client.create("vm1", TestCluster.SIZE, 3).primary();
        Host primary = find(host -> host.name.equals(first));
        Host writer = find(host -> !host.equals(primary));
        Host third = find(host -> !host.equals(primary) && !host.equals(writer));
        TestCluster.setReplaceAfter(third.client, Duration.ofSeconds(1));
        RemoteDevice disk =
                resources.add(RemoteDevice.open(RemoteOptions.of(new NbdUri(socket(writer.name, "nbd"), "vm1"))));
        write(disk, 1);

        writer.network.cutFrom(primary.address);
        FutureTask<Boolean> stranded = new FutureTask<>(() -> {
            write(disk, 2);
            return true;
        });
        Thread.startVirtualThread(stranded);
        join(lan, "d");
        assertTrue(stranded.get());
        assertEquals(third.name, awaitVolume(third, VolumeStatus::settled).primary());
        List<String> attention = third.client.status().attention();
        assertTrue(
                attention.stream()
                        .anyMatch(it -> it.matches("the link between the hosts [%1$s%2$s] and [%1$s%2$s] is broken.*"
                                .formatted(primary.name, writer.name))),
                attention::toString);

        third.network.cutFrom(primary.address);
        hosts.getLast().network.cutFrom(primary.address);
        write(disk, 3);
        // A status query would wait for the isolated host.
        await().atMost(TIMEOUT).until(() -> third.service.errors().contains("(it has been removed)"));
        hosts.forEach(host -> host.network.restoreLinks());
        VolumeStatus healed = awaitVolume(third, VolumeStatus::settled);
        assertEquals(Set.of(writer.name, third.name, "d"), members(healed));
        assertWritten(disk, 1, 2, 3);
    }

    private Namespace startEtcd() throws IOException {
        Namespace lan = resources.add(new Namespace());
        lan.becomeSwitch();
        Process etcd = lan.enter(
                        "etcd",
                        "--data-dir=" + directory.resolve("etcd"),
                        "--listen-client-urls=http://" + ETCD,
                        "--advertise-client-urls=http://" + ETCD)
                .redirectErrorStream(true)
                .redirectOutput(directory.resolve("etcd.log").toFile())
                .start();
        resources.add(etcd::destroyForcibly);
        Files.createFile(
                directory.resolve("key"),
                PosixFilePermissions.asFileAttribute(PosixFilePermissions.fromString("rw-------")));
        Files.writeString(directory.resolve("key"), "qemu:" + "5a".repeat(32) + "\n");
        return lan;
    }

    private void join(Namespace lan, String name) throws Exception {
        Namespace network = resources.add(new Namespace());
        String address = lan.plug(network, hosts.size() + 2);
        new DirectoryPool(directory.resolve(name), name).initialize();
        Lockstep service = resources.add(Lockstep.start(
                network,
                ("cluster serve --name %1$s --pool %2$s/%1$s --export unix:%2$s/%1$s.nbd --control unix:%2$s/%1$s.control"
                                + " --listen %3$s:10900 --monitor %3$s:10901 --tls-psk %2$s/key --etcd etcd://%4$s")
                        .formatted(name, directory, address, ETCD)
                        .split(" ", -1)));
        ClusterClient client = resources.add(ClusterClient.connect(socket(name, "control"), PairTls.NONE));
        hosts.add(new Host(name, network, address, service, client));
        await().atMost(TIMEOUT).ignoreExceptions().until(() -> client.status().fault() == null);
    }

    private Address socket(String host, String kind) {
        return new Address.Unix(directory.resolve(host + "." + kind));
    }

    private Host find(Predicate<Host> condition) {
        return hosts.stream().filter(condition).findFirst().orElseThrow();
    }

    private static VolumeStatus awaitVolume(Host host, Predicate<VolumeStatus> condition) {
        return Objects.requireNonNull(await().atMost(TIMEOUT).until(() -> host.client.volume("vm1"), condition));
    }
}
