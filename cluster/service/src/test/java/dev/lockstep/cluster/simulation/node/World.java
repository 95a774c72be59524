package dev.lockstep.cluster.simulation.node;

import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.journal.SpaceGuard;
import dev.lockstep.cluster.host.HostConfig;
import dev.lockstep.cluster.pool.Pool;
import dev.lockstep.cluster.pool.Reserve;
import dev.lockstep.cluster.simulation.SimulatedProcess;
import dev.lockstep.cluster.simulation.Simulator;
import dev.lockstep.cluster.simulation.Topology;
import dev.lockstep.cluster.simulation.etcd.SimulatedEtcd;
import dev.lockstep.colo.PairTls;
import dev.lockstep.colo.Side;
import dev.lockstep.colo.link.VolumeIdentity;
import dev.lockstep.colo.machine.FailoverTo;
import dev.lockstep.colo.machine.Member;
import dev.lockstep.colo.machine.MemberStatus;
import dev.lockstep.colo.machine.Membership;
import dev.lockstep.colo.machine.Role;
import dev.lockstep.colo.node.ImageLayer;
import dev.lockstep.colo.node.MemberNode;
import dev.lockstep.colo.node.Nodes;
import dev.lockstep.nbd.Address;
import dev.lockstep.nbd.NbdUri;
import dev.lockstep.nbd.client.RemoteOptions;
import dev.lockstep.runtime.Deadline;
import dev.lockstep.runtime.Time;
import java.io.IOException;
import java.io.RandomAccessFile;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.Comparator;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;
import java.util.TreeMap;
import java.util.function.BooleanSupplier;

/// Four hosts with nodes and an etcd, but without the cluster's service.
final class World {
    static final long SIZE = 1 << 20;
    static final Address EXPORT = Address.parse("unix:/run/export.sock");
    static final List<String> HOSTS = List.of("a", "b", "c", "d");

    final Topology topology = new Topology();
    final SimulatedEtcd etcd = new SimulatedEtcd(topology, List.of(SimulatedEtcd.EXTERNAL));
    final NodeFabric fabric = new NodeFabric(topology, (_, _) -> true);

    /// The layers of the replicas that start from now on, by host.
    final Map<String, ImageLayer> layers = new TreeMap<>();

    private final Path pools;
    private final Map<String, SimulatedProcess> processes = new TreeMap<>();
    private final Map<String, Nodes> nodes = new TreeMap<>();

    World(Path pools) throws InterruptedException {
        this.pools = pools;
        for (String host : HOSTS) {
            boot(host);
        }
    }

    void boot(String host) throws InterruptedException {
        topology.setOn(host, true);
        Duration heartbeat = Duration.ofSeconds(4);
        Member member = member(host);
        HostConfig config = new HostConfig(
                host,
                host,
                pools,
                0,
                EXPORT,
                Address.parse(member.listen()),
                Address.parse(member.monitor()),
                List.of(),
                null,
                etcd.options(),
                PairTls.NONE,
                true,
                "",
                heartbeat,
                Duration.ofHours(1),
                null);
        SimulatedProcess process = Simulator.current().process(host);
        processes.put(host, process);
        nodes.remove(host);
        process.start("main", () -> nodes.put(host, fabric.start(config, etcd.client(host))));
        await(() -> nodes.containsKey(host));
    }

    private SimulatedProcess process(String host) {
        return Objects.requireNonNull(processes.get(host));
    }

    void powerOff(String host) {
        topology.setOn(host, false);
        process(host).kill();
    }

    /// Causes a fault of a host with a replica of `v`, and repairs it after a time.
    void disturb(String host, int kind, Duration duration) throws IOException, InterruptedException {
        Simulator.current().log("fault %d of %s".formatted(kind, host));
        switch (kind) {
            case 0 -> powerOff(host);
            case 1 -> process(host).kill();
            case 2 -> nodes(host).close();
            case 3 -> process(host).setSuspended(true);
            case 4 -> HOSTS.stream().filter(it -> !it.equals(host)).forEach(it -> topology.setCut(host, it, true));
            case 5 -> fabric.setDiskFailing(host, true);
            default -> fabric.setDiskFull(host, true);
        }
        Time.sleep(duration);
        process(host).setSuspended(false);
        topology.repairLinks();
        fabric.setDiskFailing(host, false);
        fabric.setDiskFull(host, false);
        if (kind <= 2) {
            boot(host);
            startReplica(host, "v");
        }
    }

    Nodes nodes(String host) {
        return Objects.requireNonNull(nodes.get(host));
    }

    MemberNode replica(String host, String volume) {
        return nodes(host).replica(volume).orElseThrow();
    }

    private Optional<MemberNode> findPrimary(String volume) {
        return nodes.values().stream()
                .flatMap(it -> it.replica(volume).stream())
                .filter(it -> it.status().role() == Role.PRIMARY)
                .max(Comparator.comparingLong(
                        it -> it.membership().map(Membership::version).orElse(0L)));
    }

    MemberNode primary(String volume) {
        return findPrimary(volume).orElseThrow();
    }

    Path state(String host, String volume) {
        return pools.resolve(host + "-" + volume).resolve("state");
    }

    private void attach(String host, String volume) {
        nodes(host)
                .attach(
                        volume,
                        new VolumeIdentity("id-" + volume, _ -> true, false),
                        HOSTS.stream().map(World::member).toList());
    }

    void startReplica(String host, String volume) throws IOException, InterruptedException {
        startReplica(host, volume, List.of("a", "b", "c"));
    }

    private void startReplica(String host, String volume, List<String> members)
            throws IOException, InterruptedException {
        Path state = state(host, volume);
        Path image = Files.createDirectories(state.resolveSibling("")).resolve("disk.raw");
        try (RandomAccessFile file = new RandomAccessFile(image.toFile(), "rw")) {
            file.setLength(Math.max(SIZE, file.length()));
        }
        attach(host, volume);
        nodes(host)
                .startReplica(new Nodes.Setup(
                        volume,
                        members.stream().map(World::member).toList(),
                        image,
                        "raw",
                        state,
                        layers.getOrDefault(host, ImageLayer.NONE),
                        SpaceGuard.NONE,
                        new Reserve(() -> Pool.Space.of(image), () -> Reserve.Purpose.CLIENTS)::guard,
                        Duration.ofSeconds(4)));
    }

    /// Creates a volume whose primary is the first of the members.
    void create(String volume, String... members) throws IOException, InterruptedException {
        HOSTS.forEach(host -> attach(host, volume));
        for (String host : members) {
            startReplica(host, volume, List.of(members));
        }
        Side.FailoverOutcome _ = replica(members[0], volume).failover(FailoverTo.LATEST, false);
        awaitInSync(volume, members.length);
    }

    void awaitInSync(String volume, int count) throws InterruptedException {
        await(() -> findPrimary(volume)
                .filter(it -> !it.status().holdsWrites())
                .filter(it -> it.members().stream()
                                .filter(member ->
                                        member.condition() == MemberStatus.Condition.IN_SYNC && member.promotable())
                                .count()
                        == count)
                .isPresent());
    }

    BlockDevice open(String host, String export) throws IOException {
        return fabric.open(host, RemoteOptions.of(new NbdUri(EXPORT, export)));
    }

    static void await(BooleanSupplier condition) throws InterruptedException {
        Deadline deadline = Deadline.after(Duration.ofMinutes(2));
        while (!condition.getAsBoolean()) {
            assertTrue(deadline.pause(Duration.ofMillis(100)), "the condition does not hold");
        }
    }

    static Member member(String host) {
        return new Member(host, host + ":1", host + ":2");
    }
}
