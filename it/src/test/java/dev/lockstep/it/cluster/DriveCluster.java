package dev.lockstep.it.cluster;

import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertEquals;

import dev.lockstep.block.Ports;
import dev.lockstep.cluster.ClusterClient;
import dev.lockstep.cluster.pool.DirectoryPool;
import dev.lockstep.colo.PairTls;
import dev.lockstep.it.Drives;
import dev.lockstep.it.Etcd;
import dev.lockstep.it.Lockstep;
import dev.lockstep.nbd.Address;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.attribute.PosixFilePermissions;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Random;
import java.util.TreeMap;
import java.util.concurrent.ConcurrentHashMap;
import java.util.function.Consumer;
import java.util.stream.Stream;
import org.junit.jupiter.api.extension.AfterEachCallback;
import org.junit.jupiter.api.extension.ExtensionContext;
import org.junit.jupiter.api.extension.TestExecutionExceptionHandler;

/// A cluster of three processes whose pools are on [Drives]. It ends with the test, and adds its logs to a failure.
@SuppressWarnings("NullAway.Init")
public final class DriveCluster implements AfterEachCallback, TestExecutionExceptionHandler {
    public static final List<String> HOSTS = List.of("a", "b", "c");
    public static final Duration TIMEOUT = Duration.ofMinutes(3);

    private final Map<String, Drives> drives = new TreeMap<>();
    private final Map<String, Lockstep> services = new ConcurrentHashMap<>();
    private final Map<String, String> earlierLogs = new TreeMap<>();
    private final List<ClusterClient> clients = new ArrayList<>();
    private final Map<String, List<String>> further;
    private Path directory;

    public DriveCluster() {
        this(Map.of());
    }

    /// @param further the drives that are mounted beside each host's pool, as [Drives] takes them
    public DriveCluster(Map<String, List<String>> further) {
        this.further = further;
    }

    /// Creates the hosts, and boots them.
    public void create(Path home, Etcd etcd, Random random) throws Exception {
        directory = home;
        for (String host : HOSTS) {
            configure(host, etcd, random.nextLong());
        }
        boot();
    }

    public Drives drives(String host) {
        return Objects.requireNonNull(drives.get(host));
    }

    /// Returns everything that a host has logged.
    public String log(String host) {
        Lockstep service = services.get(host);
        return earlierLogs.getOrDefault(host, "") + (service == null ? "" : service.errors());
    }

    private void configure(String host, Etcd etcd, long seed) throws IOException {
        Drives own = new Drives(
                directory.resolve(host),
                seed,
                Stream.concat(Stream.of("data=ext4"), further.getOrDefault(host, List.of()).stream())
                        .toArray(String[]::new));
        drives.put(host, own);
        new DirectoryPool(own.outside("data/pool"), host).initialize();
        Path key = Files.writeString(directory.resolve("psk"), "qemu:" + "5".repeat(64));
        Files.setPosixFilePermissions(key, PosixFilePermissions.fromString("rw-------"));
        Files.writeString(directory.resolve(host + ".host"), """
            name = %1$s
            pool = %2$s
            capacity = 1T
            export = unix:%3$s.sock
            control = unix:%3$s.mon
            listen = 127.0.0.1:%4$d
            monitor = 127.0.0.1:%5$d
            etcd = etcd://127.0.0.1:%6$d
            tls-psk = %7$s
            heartbeat-timeout = 3
            """.formatted(
                host, own.inside("data/pool"), directory.resolve(host), Ports.free(), Ports.free(), etcd.port(), key));
    }

    /// Starts the hosts that are down.
    public void start() {
        HOSTS.parallelStream()
                .filter(host -> !services.containsKey(host))
                .forEach(host -> services.put(
                        host,
                        drives(host).start(List.of(), "cluster serve --config " + directory.resolve(host + ".host"))));
    }

    /// Starts the hosts, and waits until nothing needs attention.
    public void boot() throws Exception {
        start();
        ClusterClient client = on("a").client();
        await().atMost(TIMEOUT).untilAsserted(() -> {
            var status = client.status();
            assertEquals(HOSTS.size(), status.hosts().size());
            assertEquals(List.of(), status.attention());
        });
    }

    /// Stops a host's service cleanly.
    void stop(String host) {
        assertEquals(0, Objects.requireNonNull(services.get(host)).terminate());
        end(host);
    }

    public void cutPower(List<String> hosts) {
        cutPower(hosts, _ -> {});
    }

    /// Cuts the power of hosts, and mounts their drives again.
    ///
    /// @param beforeCut receives each host when all have stopped executing
    public void cutPower(List<String> hosts, Consumer<String> beforeCut) {
        hosts.stream().map(services::get).filter(Objects::nonNull).forEach(it -> it.signal("STOP"));
        for (String host : hosts) {
            beforeCut.accept(host);
            drives(host).run("cut data");
            end(host);
            drives(host).run("boot data");
        }
    }

    private void end(String host) {
        earlierLogs.put(host, log(host) + "(ended)\n");
        Lockstep service = services.remove(host);
        if (service != null) {
            service.close();
        }
    }

    public TestSnapshots on(String host) throws IOException, InterruptedException {
        ClusterClient client = ClusterClient.connect(new Address.Unix(directory.resolve(host + ".mon")), PairTls.NONE);
        clients.add(client);
        return new TestSnapshots(client, new Address.Unix(directory.resolve(host + ".sock")));
    }

    @Override
    public void handleTestExecutionException(ExtensionContext context, Throwable failure) throws Throwable {
        HOSTS.forEach(host -> failure.addSuppressed(new AssertionError("%s:%n%s".formatted(host, log(host)))));
        throw failure;
    }

    @Override
    public void afterEach(ExtensionContext context) {
        clients.forEach(ClusterClient::close);
        drives.values().forEach(Drives::close);
        services.values().forEach(Lockstep::close);
    }
}
