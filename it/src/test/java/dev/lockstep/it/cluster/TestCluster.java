package dev.lockstep.it.cluster;

import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.Ports;
import dev.lockstep.cluster.ClusterCalls;
import dev.lockstep.cluster.ClusterClient;
import dev.lockstep.cluster.guest.libvirt.GuestHelper;
import dev.lockstep.cluster.host.ClusterSetup;
import dev.lockstep.cluster.host.HostConfig;
import dev.lockstep.cluster.report.VolumeStatus;
import dev.lockstep.cluster.service.ClusterService;
import dev.lockstep.cluster.service.Environment;
import dev.lockstep.cluster.volume.VolumeCalls;
import dev.lockstep.colo.PairTls;
import dev.lockstep.colo.arbiter.ArbiterOptions;
import dev.lockstep.it.Etcd;
import dev.lockstep.nbd.Address;
import dev.lockstep.nbd.NbdUri;
import dev.lockstep.nbd.client.RemoteDevice;
import dev.lockstep.nbd.client.RemoteOptions;
import dev.lockstep.qmp.QmpServer;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.Arrays;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Set;
import java.util.TreeMap;
import java.util.TreeSet;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.function.Predicate;
import java.util.stream.Collectors;
import java.util.stream.Stream;
import org.junit.jupiter.api.function.Executable;

/// An etcd and the services of several hosts, which run in this JVM.
public final class TestCluster implements AutoCloseable {
    public static final long SIZE = 8 << 20;
    private static final Duration TIMEOUT = Duration.ofSeconds(90);
    private static final int BLOCK_BYTES = 4096;

    public final Etcd etcd;
    private final Path directory;
    private final Duration heartbeatTimeout;
    private final Map<String, HostConfig> configs = new TreeMap<>();
    private final Map<String, ClusterService> services = new TreeMap<>();

    /// Starts hosts with these names.
    public TestCluster(Path directory, String... hosts) throws Exception {
        this(directory, new Etcd(directory), hosts);
    }

    /// Starts hosts with a running etcd, of which it closes this member.
    TestCluster(Path directory, Etcd etcd, String... hosts) throws Exception {
        this(directory, etcd, Duration.ofSeconds(10), hosts);
    }

    private TestCluster(Path directory, Etcd etcd, Duration heartbeatTimeout, String... hosts) throws Exception {
        this.heartbeatTimeout = heartbeatTimeout;
        this.directory = directory;
        this.etcd = etcd;
        for (String host : hosts) {
            join(configure(host, 0, "key", etcd.arbiterOptions()));
        }
    }

    /// Starts hosts with a short heartbeat time-out, for a test that waits for it. An election takes one time-out, also
    /// after a restart of all members, and the lease of a crashed host lasts for three.
    public static TestCluster withFastFailover(Path directory, String... hosts) throws Exception {
        return new TestCluster(directory, new Etcd(directory), Duration.ofSeconds(2), hosts);
    }

    /// Returns the configuration of a host with new addresses.
    public HostConfig configure(String host, long capacityBytes, String credential, ArbiterOptions arbiter) {
        return new HostConfig(
                host,
                "",
                pool(host),
                capacityBytes,
                new Address.Unix(directory.resolve(fileName(host) + ".nbd")),
                new Address.Tcp("127.0.0.1", Ports.free()),
                new Address.Tcp("127.0.0.1", Ports.free()),
                List.of(),
                new Address.Unix(directory.resolve(fileName(host) + ".control")),
                arbiter,
                PairTls.NONE,
                false,
                credential,
                heartbeatTimeout,
                Duration.ofMinutes(10),
                null);
    }

    public void join(HostConfig config) throws Exception {
        start(config).awaitRegistered(TIMEOUT);
        services.keySet()
                .forEach(host -> await().atMost(TIMEOUT)
                        .until(() -> service(host).store().view().online().containsKey(config.name())));
    }

    /// Starts a new host, and does not wait until it has joined.
    ClusterService start(HostConfig config) throws Exception {
        ClusterSetup.prepare(config);
        configs.put(config.name(), config);
        return start(config.name());
    }

    public ClusterService start(String host) throws Exception {
        ClusterService service = startService(config(host));
        services.put(host, service);
        return service;
    }

    /// Starts a service that does not use this machine's libvirt. The caller closes it.
    public ClusterService startService(HostConfig config) throws Exception {
        GuestHelper absent = new GuestHelper(directory.resolve("no-libvirt"), config.toRecord(), config.tls());
        return ClusterService.start(config, Environment.open(config, absent));
    }

    /// Kills hosts at the same time.
    public void crash(String... hosts) {
        try (ExecutorService killing = Executors.newVirtualThreadPerTaskExecutor()) {
            for (String host : hosts) {
                killing.execute(Objects.requireNonNull(services.remove(host))::crash);
            }
        }
    }

    public void stop(String host) throws IOException {
        Objects.requireNonNull(services.remove(host)).close();
    }

    /// Removes the presence of a host that cannot reach etcd, as the expiry of its lease would.
    public void endLease(String host) {
        String _ = etcd.control("del lockstep/cluster/online/" + host);
        services.forEach((other, service) -> await().atMost(TIMEOUT)
                .until(() ->
                        other.equals(host) || !service.store().view().online().containsKey(host)));
    }

    public HostConfig config(String host) {
        return Objects.requireNonNull(configs.get(host));
    }

    public ClusterService service(String host) {
        return Objects.requireNonNull(services.get(host));
    }

    public ClusterClient on(String host) {
        return service(host).client();
    }

    public Path pool(String host) {
        return directory.resolve("pool-" + fileName(host));
    }

    /// Returns a host's name without its domain.
    static String fileName(String host) {
        return host.replaceFirst("\\..*", "");
    }

    /// Returns the hosts whose pools have a replica of a volume.
    public Set<String> stored(String volume) throws IOException {
        Set<String> found = new TreeSet<>();
        for (String host : configs.keySet()) {
            try (Stream<Path> files = Files.list(pool(host))) {
                files.filter(file -> file.getFileName().toString().startsWith(volume + "@"))
                        .forEach(_ -> found.add(host));
            }
        }
        return found;
    }

    public static Set<String> members(VolumeStatus status) {
        return status.members().stream().map(VolumeStatus.Replica::host).collect(Collectors.toSet());
    }

    public VolumeStatus awaitVolume(String host, String volume, Predicate<VolumeStatus> condition) {
        return await().atMost(TIMEOUT).until(() -> on(host).volume(volume), condition);
    }

    public void awaitStored(String volume, Set<String> hosts) {
        await().atMost(TIMEOUT).untilAsserted(() -> assertEquals(hosts, stored(volume)));
    }

    /// Waits until a host's status has a message that contains a text.
    public void awaitAttention(String host, String text) {
        await().atMost(TIMEOUT)
                .until(() -> on(host).status().attention(), all -> all.stream().anyMatch(it -> it.contains(text)));
    }

    /// Waits until nothing needs attention. A failure is not a time-out, because the status may report wrong data.
    public void awaitHealthy(String host) {
        await().atMost(TIMEOUT)
                .untilAsserted(() -> assertEquals(List.of(), on(host).status().attention()));
    }

    public RemoteDevice open(String host, String volume) throws Exception {
        await().atMost(TIMEOUT).until(() -> service(host).nodes().awaitServing(volume, Duration.ZERO));
        return RemoteDevice.open(RemoteOptions.of(new NbdUri(config(host).export(), volume)));
    }

    /// Fills the block with a number with that number, and flushes it.
    public static void write(BlockDevice disk, int block) throws IOException {
        disk.write((long) block * BLOCK_BYTES, content(block), Set.of());
        disk.flush();
    }

    public static void assertWritten(BlockDevice disk, int... blocks) throws IOException {
        for (int block : blocks) {
            ByteBuffer found = ByteBuffer.allocate(BLOCK_BYTES);
            disk.read((long) block * BLOCK_BYTES, found);
            assertEquals(content(block), found.clear());
        }
    }

    private static ByteBuffer content(int block) {
        byte[] bytes = new byte[BLOCK_BYTES];
        Arrays.fill(bytes, (byte) block);
        return ByteBuffer.wrap(bytes);
    }

    /// Asserts that a command is rejected with a message that contains a text.
    public static void assertRejected(String text, Executable command) {
        String message = String.valueOf(assertThrows(IOException.class, command).getMessage());
        assertTrue(message.contains(text), message);
    }

    @Override
    public void close() {
        try (etcd) {
            services.values().forEach(ClusterService::crash);
        }
    }

    /// Sets how long a host may be away before its replicas are rebuilt.
    public static void setReplaceAfter(ClusterClient client, Duration delay) throws IOException, InterruptedException {
        var _ = client.call(
                ClusterCalls.SET, new ClusterCalls.Settings(delay.toSeconds(), null, null, null, null, null));
    }

    /// Requests another number of replicas.
    public static VolumeStatus setReplicas(ClusterClient client, String name, int replicas)
            throws IOException, InterruptedException {
        return client.call(VolumeCalls.SET, new VolumeCalls.Settings(name, (long) replicas, null, null));
    }

    /// Compares the replicas from an offset on, for about a second.
    public static VolumeCalls.Compared verify(ClusterClient client, String name, long offset, boolean repair)
            throws IOException, InterruptedException {
        return client.call(VolumeCalls.VERIFY, new VolumeCalls.Verify(name, offset, repair, null));
    }

    /// Returns the monitor of a host, which runs commands by their names.
    public QmpServer monitor(String host) {
        return service(host).nodes().monitor();
    }
}
