package dev.lockstep.cluster.simulation.scenario;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.Seeds;
import dev.lockstep.cluster.ClusterCalls;
import dev.lockstep.cluster.ClusterClient;
import dev.lockstep.cluster.call.Connection;
import dev.lockstep.cluster.report.VolumeStatus;
import dev.lockstep.cluster.simulation.SimulatedHost;
import dev.lockstep.cluster.simulation.Site;
import dev.lockstep.cluster.simulation.node.NodeFabric;
import dev.lockstep.nbd.NbdUri;
import dev.lockstep.nbd.client.RemoteOptions;
import dev.lockstep.runtime.Deadline;
import dev.lockstep.runtime.Task;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.time.Duration;
import java.util.Arrays;
import java.util.Comparator;
import java.util.List;
import java.util.Set;
import java.util.function.Predicate;
import java.util.stream.Collectors;
import org.junit.jupiter.api.function.Executable;

/// The commands and checks of the scenarios, for the volume [#VOLUME].
record VolumeSite(Site site) {
    static final String VOLUME = "vm1";
    static final long VOLUME_BYTES = 1 << 20;

    private static final Duration TIMEOUT = Duration.ofSeconds(90);
    private static final Duration POLL_INTERVAL = Duration.ofMillis(500);
    private static final int BLOCK_BYTES = 4096;

    interface Scenario {
        void run(VolumeSite cluster) throws IOException, InterruptedException;
    }

    static void run(int hostCount, Scenario scenario) throws IOException {
        Site.run(Seeds.get(), hostCount, site -> scenario.run(new VolumeSite(site)));
    }

    /// Returns a new connection to a host's service, which ends with the simulation.
    ClusterClient on(String host) throws IOException {
        return site.host(host).client();
    }

    /// Creates the volume with block 1 written, and returns its hosts, the primary first.
    List<String> create(int replicas) throws IOException, InterruptedException {
        VolumeStatus created = on("alpha").create(VOLUME, VOLUME_BYTES, replicas);
        try (BlockDevice disk = open("alpha")) {
            write(disk, 1);
        }
        return members(created).stream()
                .sorted(Comparator.<String, Boolean>comparing(host -> !host.equals(created.primary()))
                        .thenComparing(host -> host))
                .toList();
    }

    void setReplaceAfter(long seconds) throws IOException, InterruptedException {
        var _ = on("alpha").call(ClusterCalls.SET, new ClusterCalls.Settings(seconds, null, null, null, null, null));
    }

    void kill(String... hosts) {
        List.of(hosts).forEach(host -> site.host(host).kill());
    }

    void start(String... hosts) throws InterruptedException {
        for (String host : hosts) {
            site.host(host).start();
            site.host(host).awaitStart();
        }
    }

    /// Adds a host, and waits until it is online.
    void join(String host) throws IOException, InterruptedException {
        SimulatedHost inviter = site.hosts().stream()
                .filter(SimulatedHost::isServing)
                .findFirst()
                .orElseThrow();
        try (Connection connection = inviter.accept(inviter.name())) {
            site.keys().join(host, inviter.name(), connection);
        }
        site.add(host).awaitStart();
        var _ = await(
                () -> on(host).status().hosts(),
                hosts -> hosts.stream().anyMatch(it -> it.name().equals(host) && it.leased()));
    }

    /// Connects to the volume on a host. A service that has just started may not export it yet.
    BlockDevice open(String host) throws IOException, InterruptedException {
        RemoteOptions options =
                RemoteOptions.of(new NbdUri(Site.EXPORT, VOLUME)).withDeadlines(TIMEOUT, TIMEOUT);
        Deadline deadline = Deadline.after(TIMEOUT);
        while (true) {
            try {
                return site.host(host).network().open(options);
            } catch (IOException e) {
                if (!deadline.pause(POLL_INTERVAL)) {
                    throw e;
                }
            }
        }
    }

    /// Fills the block with a number with that number, and flushes it.
    static void write(BlockDevice disk, int block) throws IOException {
        disk.write((long) block * BLOCK_BYTES, content(block), Set.of());
        disk.flush();
    }

    static void assertWritten(BlockDevice disk, int... blocks) throws IOException {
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

    static Set<String> members(VolumeStatus status) {
        return status.members().stream().map(VolumeStatus.Replica::host).collect(Collectors.toSet());
    }

    /// Returns the hosts whose pools have a replica of the volume with an ID.
    Set<String> stored(String id) {
        return site.nodes().copies(id).stream().map(NodeFabric.Copy::host).collect(Collectors.toSet());
    }

    void awaitStored(String id, Set<String> hosts) throws IOException, InterruptedException {
        var _ = await(() -> stored(id), hosts::equals);
    }

    VolumeStatus awaitVolume(String host, Predicate<VolumeStatus> condition) throws IOException, InterruptedException {
        ClusterClient client = on(host);
        return await(() -> client.volume(VOLUME), condition);
    }

    /// Waits until a host's status has a message that contains a text.
    void awaitAttention(String host, String text) throws IOException, InterruptedException {
        ClusterClient client = on(host);
        var _ = await(() -> client.status().attention(), all -> all.stream().anyMatch(it -> it.contains(text)));
    }

    /// Repeats a query until its result meets a condition, and returns that result.
    static <T> T await(Task.Work<T> query, Predicate<T> condition) throws IOException, InterruptedException {
        Deadline deadline = Deadline.after(TIMEOUT);
        T result = query.run();
        while (!condition.test(result)) {
            assertTrue(deadline.pause(POLL_INTERVAL), result::toString);
            result = query.run();
        }
        return result;
    }

    static void assertRejected(String text, Executable command) {
        String message = String.valueOf(assertThrows(IOException.class, command).getMessage());
        assertTrue(message.contains(text), message);
    }
}
